//! The stores, receivers and query services, with their flags.

use crate::sender;
use crate::service::{GRPC, REMOTE_WRITE, Service};
use crate::site::Site;
use crate::world::CLUSTERS;
use std::sync::Arc;

pub(crate) struct Services {
    pub(crate) stores: Vec<Service>,
    pub(crate) receivers: Vec<Service>,
    /// The query services over all sidecars, stores and receivers. They are siblings.
    pub(crate) queries: Vec<Service>,
    /// The query service above `queries`.
    pub(crate) global: Service,
    /// Whether the stores divide the blocks.
    pub(crate) has_shards: bool,
    site: Arc<Site>,
}

pub(crate) async fn start_query(
    site: &Arc<Site>,
    name: &'static str,
    endpoints: &[&str],
    more: Option<String>,
) -> Service {
    let endpoints = endpoints.iter().map(|name| format!("--endpoint=dns+{name}:{GRPC}"));
    let own = ["--query.replica-label=replica", "--query.workers=1"].map(str::to_owned);
    let flags: Vec<String> = endpoints.chain(own).chain(more).collect();
    Service::machine(site, name).start::<farview_query::App>("query", &flags).await
}

impl Services {
    pub(crate) async fn start(site: &Arc<Site>, has_shards: bool) -> Self {
        let global = start_query(site, "global", &["query"], None).await;
        let (stores, receivers, queries) = Default::default();
        let mut services = Self { stores, receivers, queries, global, has_shards, site: Arc::clone(site) };
        for _ in 0..if has_shards { 3 } else { 1 } {
            services.add_store(None).await;
        }
        for _ in 0..2 {
            services.add_receiver(None).await;
        }
        services.add_query().await;
        services
    }

    /// Starts a store. It gets the name and the disk of `earlier`, which is killed.
    pub(crate) async fn add_store(&mut self, earlier: Option<Service>) {
        let (store, mut flags) = self.member("store", earlier);
        flags.extend([format!("--data-dir={}", store.disk.path().display()), "--sync-block-duration=1m".to_owned()]);
        flags.extend(self.has_shards.then(|| "--store.shards=auto".to_owned()));
        self.stores.push(store.start::<farview_store::App>("store", &flags).await);
    }

    /// Starts a receiver. It gets the name and the disk of `earlier`, which is killed.
    pub(crate) async fn add_receiver(&mut self, earlier: Option<Service>) {
        let (receiver, mut flags) = self.member("receive", earlier);
        flags.extend([
            format!("--tsdb.path={}", receiver.disk.path().display()),
            format!("--remote-write.address={}:{REMOTE_WRITE}", receiver.ip),
            format!("--label=cluster=\"{}\"", sender::CLUSTER),
            format!("--tsdb.out-of-order.time-window={}ms", sender::MAX_AGE + crate::DAY),
            "--farview.journal-timeout=3s".to_owned(),
        ]);
        self.receivers.push(receiver.start::<farview_receive::App>("receive", &flags).await);
    }

    fn member(&self, name: &'static str, earlier: Option<Service>) -> (Service, Vec<String>) {
        let mut service = Service::machine(&self.site, name);
        if let Some(earlier) = earlier {
            (service.member, service.disk) = (earlier.member.clone(), Arc::clone(&earlier.disk));
        }
        let flags = vec![
            self.site.bucket_flag(service.disk.path(), &service.line),
            format!("--farview.{name}-service=dns+{name}:{GRPC}"),
            format!("--farview.{name}-name={}", service.member),
        ];
        (service, flags)
    }

    pub(crate) async fn add_query(&mut self) {
        let siblings = Some(format!("--farview.query-service=dns+query:{GRPC}"));
        let endpoints = ["store", "receive", CLUSTERS[0], CLUSTERS[1]];
        self.queries.push(start_query(&self.site, "query", &endpoints, siblings).await);
    }

    pub(crate) fn all(&mut self) -> impl Iterator<Item = &mut Service> {
        self.stores.iter_mut().chain(&mut self.receivers).chain(&mut self.queries).chain([&mut self.global])
    }
}
