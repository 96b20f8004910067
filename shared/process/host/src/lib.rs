//! The clock, sockets and threads of the machine, which a [`Simulation`] can replace.
//!
//! Services that use these functions, and Tokio's clock for durations, can run unchanged in a simulated installation. Only tests install a
//! simulation.

pub mod hedge;
mod net;
mod pool;
mod threads;

pub use net::{Listener, Stream, connect, has_route};
pub use threads::{blocking, compute, spawn_blocking, wait};

use futures::future::BoxFuture;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;
use std::task::{Context, Poll};
use std::time::SystemTime;
use tokio::io::DuplexStream;
use tokio::sync::mpsc::UnboundedReceiver;

/// Replaces the machine for all services in the process.
pub trait Simulation: Sync {
    /// Returns the time of day.
    fn now(&self) -> SystemTime;
    /// Returns a number that looks random.
    fn seed(&self) -> u64;
    /// Returns the addresses of a DNS name.
    fn resolve(&self, name: &str) -> Vec<IpAddr>;
    /// Returns the connections to an address.
    fn listen(&self, address: SocketAddr) -> UnboundedReceiver<DuplexStream>;
    /// Opens a connection.
    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<DuplexStream>>;
    /// Returns a future that runs `work` in a thread.
    fn run_thread(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()>;
    /// Blocks a thread of [`Simulation::run_thread`] until `poll` is ready.
    fn wait(&self, poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>);
}

static SIMULATION: OnceLock<&'static dyn Simulation> = OnceLock::new();

/// Replaces the machine for the rest of the process. Only the first call has an effect.
pub fn simulate(simulation: &'static dyn Simulation) {
    SIMULATION.get_or_init(|| simulation);
}

fn simulation() -> Option<&'static dyn Simulation> {
    SIMULATION.get().copied()
}

/// Returns the time of day.
pub fn now() -> SystemTime {
    simulation().map_or_else(SystemTime::now, Simulation::now)
}

/// Returns a random seed for delays and for the choice among replicas. It is not suitable for IDs, because a simulation may repeat it.
pub fn seed() -> u64 {
    simulation().map_or_else(rand::random, Simulation::seed)
}

/// Returns the addresses of a DNS name, or `None` outside of a simulation.
pub fn simulated_addresses(name: &str) -> Option<Vec<IpAddr>> {
    simulation().map(|simulation| simulation.resolve(name))
}
