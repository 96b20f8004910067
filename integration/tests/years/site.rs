//! The surroundings of an installation. They replace the machine and the bucket for the services.

use crate::bucket::{Line, Storage};
use crate::clock::Clock;
use crate::network::Network;
use crate::samples::Pods;
use crate::threads;
use farview_objstore::BucketConfig;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::SystemTime;
use tokio::io::DuplexStream;
use tokio::sync::mpsc::UnboundedReceiver;

pub(crate) struct Site {
    pub(crate) clock: Arc<Clock>,
    pub(crate) network: Arc<Network>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) pods: Arc<Pods>,
    /// The lines of the services, by the folder that their flags name as the bucket.
    lines: Mutex<BTreeMap<PathBuf, Line>>,
}

static CURRENT: Mutex<Option<Arc<Site>>> = Mutex::new(None);

fn current() -> Arc<Site> {
    CURRENT.lock().clone().unwrap()
}

impl Site {
    /// Creates the surroundings of all services that run in this process from now on.
    pub(crate) fn install(now: i64, pods: Pods) -> Arc<Self> {
        let clock = Arc::new(Clock::new(now));
        let network = Arc::new(Network::new(&clock));
        let storage = Arc::new(Storage::new(&clock));
        let site = Arc::new(Self { clock, network, storage, pods: Arc::new(pods), lines: Mutex::default() });
        *CURRENT.lock() = Some(Arc::clone(&site));
        farview_host::simulate(&Host);
        BucketConfig::simulate(|folder| current().lines.lock()[folder].bucket());
        site
    }

    /// Returns the flag with which a service reaches the bucket over `line`.
    pub(crate) fn bucket_flag(&self, folder: &Path, line: &Line) -> String {
        self.lines.lock().insert(folder.to_owned(), line.clone());
        format!("--objstore.config={}", farview_integration::blocks::folder_bucket(folder))
    }
}

struct Host;

impl farview_host::Simulation for Host {
    fn now(&self) -> SystemTime {
        current().clock.time()
    }

    // A sequence of numbers would depend on the order in which tasks ask at the same time.
    fn seed(&self) -> u64 {
        current().clock.now() as u64 / 1_000
    }

    fn resolve(&self, name: &str) -> Vec<IpAddr> {
        current().network.resolve(name)
    }

    fn listen(&self, address: SocketAddr) -> UnboundedReceiver<DuplexStream> {
        current().network.listen(address)
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<DuplexStream>> {
        Box::pin(Arc::clone(&current().network).connect(address))
    }

    fn run_thread(&self, work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        threads::run(work)
    }

    fn wait(&self, poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) {
        threads::wait(poll);
    }
}
