//! The memory allocator of the executable. Large responses are built from many small allocations, whose memory the system's allocator returns
//! too late.

use std::time::Duration;

pub use mimalloc::MiMalloc as Allocator;

/// Interval at which unused memory is returned to the system.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);

// SAFETY: this is the declaration in `mimalloc.h`, and any thread may call the function at any time.
#[allow(unsafe_code, reason = "see SAFETY")]
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// Keeps the resident memory of the process close to the memory that it uses.
pub fn limit_resident_memory() {
    // The allocator returns memory only while it frees other memory, so that an idle process would stay at its peak.
    let purge = || {
        loop {
            std::thread::sleep(PURGE_INTERVAL);
            // The function does nothing in a thread that has not allocated anything.
            drop(std::hint::black_box(Box::new(0_u8)));
            mi_collect(false);
        }
    };
    drop(std::thread::Builder::new().name("purge".to_owned()).spawn(purge));
}
