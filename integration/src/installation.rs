//! The reference installation: all services together, with the flags of the shipped manifests and the data of the reference workload.
//!
//! | overlay in `integration/kubernetes/reference` | content |
//! |---|---|
//! | `east`, `west` | a pair of Prometheus servers with sidecars, which scrape a mesh and have its history |
//! | `edge` | three receivers. Two tenants push a mesh each |
//! | `global` | two rulers |
//!
//! Each overlay also has a bucket, and two stores, compactors and query services. Those of `global` have all clusters as endpoints.
//! [`crate::kubernetes::pods`] runs the overlays as processes.

pub mod check;
mod history;
mod target;

use crate::alerts::{Inbox, start_alertmanager};
use crate::kubernetes::pods::{Clusters, Surroundings};
use crate::kubernetes::repository;
use crate::process::Farview;
use farview_model::TimeRange;
use farview_model::time::unix_millis;
use farview_testkit::link::Link;
use farview_testkit::ports;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::s3::S3Server;
use farview_workload::{DAY, MINUTE, Mesh};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
pub use target::Target;

const MESH: Mesh = Mesh { workloads: 4, release_interval: DAY / 3, interval: MINUTE, ..Mesh::SMALL };

/// The clusters with Prometheus servers, and their meshes.
pub const SCRAPED: [(&str, Mesh); 2] = [("east", Mesh { seed: 1, ..MESH }), ("west", Mesh { seed: 2, ..MESH })];

/// The tenants of the cluster `edge`, and their meshes. The pods of the second one are replaced every minute.
pub const TENANTS: [(&str, Mesh); 2] = [
    ("shop", Mesh { seed: 3, workloads: 2, ..MESH }),
    ("ci", Mesh { seed: 4, workloads: 2, release_interval: MINUTE, ..MESH }),
];

/// Interval of scrapes and rules, in seconds.
const INTERVAL: u32 = 5;
const OVERLAYS: [&str; 4] = ["east", "west", "edge", "global"];

/// A running reference installation. Dropping it ends all processes.
pub struct Installation {
    /// The pods of all overlays.
    pub clusters: Clusters,
    /// The base URL of the global query services.
    pub url: String,
    /// The URL to which the tenants push.
    pub write_url: String,
    /// The times that are in blocks from the start, in ms.
    pub history: TimeRange,
    /// The alerts that Prometheus servers and rulers have sent.
    pub inbox: Inbox,
    /// The Alertmanager behind the inbox, or the reason why none runs. Debian's build needs a mount namespace, which some containers forbid.
    pub alertmanager: anyhow::Result<Farview>,
    binary: PathBuf,
    server: S3Server,
    /// The network between the agents of `edge` and the receivers.
    uplink: Link,
    _senders: (Vec<Target>, Vec<Prometheus>),
}

impl Installation {
    /// Writes `days` of history, starts all processes, and waits until they are ready. Data and logs are in `dir`. The global query
    /// services listen at `http`.
    ///
    /// # Errors
    /// If a process does not become ready. The error includes its log.
    pub async fn start(binary: &Path, dir: &Path, days: u32, http: SocketAddr) -> anyhow::Result<Self> {
        let buckets = dir.join("s3");
        OVERLAYS.iter().try_for_each(|name| std::fs::create_dir_all(buckets.join(name)))?;
        let server = S3Server::start(&buckets).await?;
        server.create_atomically();
        let archived = history::archived(unix_millis(SystemTime::now()), days);
        let archives = SCRAPED.map(|(name, mesh)| history::archive(binary, &server, name, mesh, archived));
        futures::future::try_join_all(archives).await?;
        let recent = TimeRange::new(archived.maxt + 1, unix_millis(SystemTime::now()));
        SCRAPED.iter().try_for_each(|(name, mesh)| history::fill_prometheus(&dir.join(name), *mesh, recent))?;

        let alertmanager = start_alertmanager(dir).await;
        let inbox = Inbox::start(alertmanager.as_ref().ok().map(|process| process.http)).await?;
        let mut around = Surroundings {
            alertmanager: Some(inbox.url["http://".len()..].parse()?),
            interval: Some(INTERVAL),
            ..Default::default()
        };
        for name in OVERLAYS {
            let files = BTreeMap::from([("objstore.yaml".to_owned(), server.yaml(name))]);
            around.secrets.insert(name.to_owned(), BTreeMap::from([("objstore".to_owned(), files)]));
        }
        let mut targets = Vec::new();
        for (name, mesh) in SCRAPED {
            let target = Target::start(mesh).await?;
            around.target_urls.insert(name.to_owned(), target.discovery_url());
            around.targets.insert(name.to_owned(), vec![target.pod_that_is_down()]);
            targets.push(target);
        }
        let overlays = OVERLAYS.map(|name| repository().join("integration/kubernetes/reference").join(name));
        let mut clusters = Clusters::start(binary, dir, &overlays, around).await?;
        let write = ports::free()?;
        clusters.expose("global", "query", http).await?;
        clusters.expose("edge", "receive-write", write).await?;
        clusters.ready().await?;

        let uplink = Link::to(write)?;
        let write_url = format!("http://{write}/api/v1/receive");
        let mut agents = Vec::new();
        for (tenant, mesh) in TENANTS {
            let target = Target::start(mesh).await?;
            let agent = Prometheus::builder()
                .version(Version::Three)
                .agent()
                .arg("--enable-feature=native-histograms")
                .external_label("cluster", "edge")
                .scrape_configs(&target.scrape_config(Duration::from_secs(INTERVAL.into())))
                .remote_write(
                    &format!("http://{}/api/v1/receive", uplink.address),
                    &format!("send_native_histograms: true, headers: {{THANOS-TENANT: {tenant}}}"),
                );
            agents.push(agent.start().await?);
            targets.push(target);
        }
        Ok(Self {
            clusters,
            url: format!("http://{http}"),
            write_url,
            history: archived.union(recent),
            inbox,
            alertmanager,
            binary: binary.to_owned(),
            server,
            uplink,
            _senders: (targets, agents),
        })
    }

    /// Returns the first global query service.
    ///
    /// # Panics
    /// If the overlay `global` has none.
    pub fn global(&self) -> &Farview {
        self.clusters.containers("global", "query").next().expect("the overlay has a query service")
    }
}
