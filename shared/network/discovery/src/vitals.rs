//! The health of addresses, reported by the code that connects to them.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::watch;

use crate::Address;

/// Shared health status of addresses. Clients of the addresses update it and [`crate::HeldSet`] uses it. When an
/// address becomes unhealthy, an early DNS lookup is requested.
///
/// Clones share the same status.
#[derive(Debug, Clone)]
pub struct Vitals {
    alive: Arc<Mutex<HashMap<Address, bool>>>,
    failures: watch::Sender<u64>,
}

impl Default for Vitals {
    fn default() -> Self {
        Self { alive: Arc::default(), failures: watch::Sender::new(0) }
    }
}

impl Vitals {
    /// Records whether an address passes its health checks.
    pub fn set(&self, address: &Address, alive: bool) {
        let before = self.alive.lock().insert(address.clone(), alive);
        if before == Some(true) && !alive {
            self.failures.send_modify(|n| *n += 1);
        }
    }

    /// Records that exactly these addresses are alive.
    pub(crate) fn replace<'a>(&self, alive: impl Iterator<Item = &'a Address>) {
        *self.alive.lock() = alive.map(|address| (address.clone(), true)).collect();
    }

    /// Removes an address that is no longer used.
    pub fn forget(&self, address: &Address) {
        self.alive.lock().remove(address);
    }

    /// Returns whether an address passed its last health check. Unknown addresses are not alive.
    pub fn is_alive(&self, address: &Address) -> bool {
        self.alive.lock().get(address).copied().unwrap_or(false)
    }

    pub(crate) fn failures(&self) -> watch::Receiver<u64> {
        self.failures.subscribe()
    }
}
