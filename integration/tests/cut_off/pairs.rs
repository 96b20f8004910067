//! Two members of each service. The second one reaches everything over links of its own, which can be cut.

use farview_integration::alerts::Inbox;
use farview_integration::{Farview, binary};
use farview_testkit::dns::{DnsServer, Fault};
use farview_testkit::link::{Cut, Link};
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, ScrapeTarget, Version};
use farview_testkit::s3::S3Server;
use serde_json::json;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

pub(super) const SERVICES: [&str; 6] = ["sidecar", "store", "compact", "receive", "query", "rule"];
pub(super) const GROUPS: usize = 8;
const HOST: &str = "host.test.";
const BUCKET: &str = "blocks";

/// Something from which the second members are cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Dns,
    Bucket,
    Disk,
    /// The calls of the second members to the first ones.
    Siblings,
    /// The calls in the other direction.
    Callers,
    Prometheus,
    Endpoints,
    QueryServices,
    Alertmanager,
}

pub(super) struct Pairs {
    /// The two members of each service.
    pub(super) members: BTreeMap<&'static str, Vec<Farview>>,
    /// The URLs for remote write of the two receivers.
    pub(super) write_urls: Vec<String>,
    pub(super) inbox: Inbox,
    pub(super) bucket: PathBuf,
    dir: PathBuf,
    /// The name servers of the first and of the second members.
    dns: [DnsServer; 2],
    links: Vec<(Need, Link)>,
    s3: S3Server,
    prometheus: Vec<Prometheus>,
    _target: ScrapeTarget,
}

/// The HTTP and gRPC addresses of the two members of each service.
type Addresses = BTreeMap<&'static str, [(SocketAddr, SocketAddr); 2]>;

fn srv(name: &str) -> String {
    format!("_grpc._tcp.{name}.test.")
}

/// Each group has an alert that always fires, and one for each pushed series, which also needs the data of Prometheus.
fn rules() -> String {
    let group = |n: usize| {
        json!({"name": format!("group-{n}"), "labels": {"group": n.to_string()}, "rules": [
            {"alert": "Always", "expr": "sum(scraped)"},
            {"alert": "Pushed", "expr": "sum by (round) (last_over_time(pushed[1h])) and on () sum(scraped)"},
        ]})
    };
    json!({"groups": Vec::from_iter((0..GROUPS).map(group))}).to_string()
}

impl Pairs {
    pub(super) async fn start(dir: &Path) -> Self {
        let bucket = dir.join("s3").join(BUCKET);
        std::fs::create_dir_all(&bucket).unwrap();
        std::fs::write(dir.join("rules.json"), rules()).unwrap();
        let s3 = S3Server::start(&dir.join("s3")).await.unwrap();
        s3.create_atomically();
        let target = ScrapeTarget::saying("scraped 1\n").await.unwrap();
        let mut prometheus = Vec::new();
        for replica in ["a", "b"] {
            let builder = Prometheus::builder().version(Version::Three).job("app", [target.addr()]);
            let builder = builder.external_label("cluster", "east").external_label("replica", replica);
            let builder =
                builder.arg("--storage.tsdb.min-block-duration=2h").arg("--storage.tsdb.max-block-duration=2h");
            prometheus.push(builder.interval(std::time::Duration::from_secs(2)).start().await.unwrap());
        }
        let mut this = Self {
            members: BTreeMap::new(),
            write_urls: Vec::new(),
            inbox: Inbox::start(None).await.unwrap(),
            bucket,
            dir: dir.to_owned(),
            dns: [DnsServer::start().await.unwrap(), DnsServer::start().await.unwrap()],
            links: Vec::new(),
            s3,
            prometheus,
            _target: target,
        };
        let pair = || [(); 2].map(|()| (free().unwrap(), free().unwrap()));
        let addresses: Addresses = SERVICES.into_iter().map(|service| (service, pair())).collect();
        for member in 0..2 {
            this.publish(member, &addresses);
            for service in SERVICES {
                let args = this.arguments(service, member, &addresses);
                let name = format!("{service}-{member}");
                let process =
                    Farview::start(&binary().unwrap(), dir, &name, service, addresses[service][member], &args);
                this.members.entry(service).or_default().push(process.unwrap());
            }
        }
        for member in this.members.values_mut().flatten() {
            member.ready().await.unwrap();
        }
        this
    }

    /// Returns the address at which a member reaches a server.
    fn way(&mut self, is_linked: bool, need: Need, server: SocketAddr) -> SocketAddr {
        if !is_linked {
            return server;
        }
        self.links.push((need, Link::to(server).unwrap()));
        self.links.last().unwrap().1.address
    }

    /// Fills the name server of a member. The ways between siblings are links in both directions.
    fn publish(&mut self, member: usize, addresses: &Addresses) {
        let direction = [Need::Callers, Need::Siblings][member];
        self.dns[member].set_a(HOST, [Ipv4Addr::LOCALHOST]);
        for (service, pair) in addresses {
            let siblings = [0, 1].map(|other| (HOST, self.way(other != member, direction, pair[other].1).port()));
            self.dns[member].set_srv(&srv(service), siblings);
            let endpoints = pair.map(|(_, grpc)| (HOST, self.way(member == 1, Need::Endpoints, grpc).port()));
            self.dns[member].set_srv(&srv(&format!("all-{service}")), endpoints);
        }
    }

    fn data_dir(&self, service: &str, member: usize) -> PathBuf {
        self.dir.join(format!("{service}-{member}"))
    }

    fn arguments(&mut self, service: &str, member: usize, addresses: &Addresses) -> Vec<String> {
        let is_linked = member == 1;
        let mut args = vec![
            format!("--farview.dns-server={}", self.dns[member].addr()),
            format!("--farview.{service}-service=dnssrv+{}", srv(service)),
        ];
        if service != "query" {
            let way = self.way(is_linked, Need::Bucket, self.s3.address());
            let yaml = self.s3.yaml(BUCKET).replace(&self.s3.address().to_string(), &way.to_string());
            args.push(format!("--objstore.config={yaml}"));
        }
        if !["query", "sidecar"].contains(&service) {
            let flag = if service == "receive" { "tsdb.path" } else { "data-dir" };
            args.push(format!("--{flag}={}", self.data_dir(service, member).display()));
            args.push(format!("--farview.{service}-name={service}-{member}"));
        }
        match service {
            "sidecar" => {
                let way = self.way(is_linked, Need::Prometheus, self.prometheus[member].addr());
                args.push(format!("--prometheus.url=http://{way}"));
                args.push(format!("--tsdb.path={}/data", self.prometheus[member].dir().display()));
            }
            "store" => args.extend(["--store.shards=auto", "--sync-block-duration=3s"].map(str::to_owned)),
            "compact" => {
                let flags = ["--wait", "--wait-interval=3s", "--consistency-delay=0s", "--farview.claim-timeout=20s"];
                args.extend(flags.map(str::to_owned));
            }
            "receive" => {
                let address = free().unwrap();
                self.write_urls.push(format!("http://{address}/api/v1/receive"));
                args.extend([format!("--remote-write.address={address}"), "--label=receive=\"edge\"".to_owned()]);
            }
            "query" => {
                let endpoint = |name| format!("--endpoint=dnssrv+{}", srv(&format!("all-{name}")));
                args.extend(["sidecar", "store", "receive", "rule"].map(endpoint));
                args.push("--query.replica-label=replica".to_owned());
            }
            _ => {
                let alertmanager = self.inbox.url.trim_start_matches("http://").parse().unwrap();
                let way = self.way(is_linked, Need::Alertmanager, alertmanager);
                args.push(format!("--alertmanagers.url=http://{HOST}:{}", way.port()));
                for (http, _) in addresses["query"] {
                    args.push(format!("--query={}", self.way(is_linked, Need::QueryServices, http)));
                }
                args.push(format!("--rule-file={}/rules.json", self.dir.display()));
                // An alert then lasts for 80 s, which is a third of the default.
                args.extend(
                    ["--label=ruler=\"global\"", "--eval-interval=3s", "--resend-delay=20s"].map(str::to_owned),
                );
            }
        }
        args
    }

    fn names() -> impl Iterator<Item = String> {
        SERVICES.into_iter().flat_map(|service| [srv(service), srv(&format!("all-{service}"))]).chain([HOST.to_owned()])
    }

    /// Returns the data folders of the second members.
    fn disks(&self) -> [PathBuf; 4] {
        ["store", "compact", "receive", "rule"].map(|service| self.data_dir(service, 1))
    }

    /// Cuts the second members off. A disk is replaced by a file, so that every access fails.
    pub(super) async fn cut(&self, need: Need, cut: Cut) {
        for (_, link) in self.links.iter().filter(|(own, _)| *own == need) {
            link.cut(cut).await;
        }
        let fault = if cut == Cut::Refusal { Fault::Refused } else { Fault::Drop };
        Self::names().filter(|_| need == Need::Dns).for_each(|name| self.dns[1].fault(&name, fault));
        for disk in self.disks().into_iter().filter(|_| need == Need::Disk) {
            std::fs::rename(&disk, disk.with_extension("away")).unwrap();
            // A service may create its folder again at this moment.
            while std::fs::write(&disk, "").is_err() {
                let _ = std::fs::remove_dir_all(&disk);
            }
        }
    }

    pub(super) fn heal(&self) {
        self.links.iter().for_each(|(_, link)| link.heal().unwrap());
        Self::names().for_each(|name| self.dns[1].heal(&name));
        for disk in self.disks().into_iter().filter(|disk| disk.is_file()) {
            std::fs::remove_file(&disk).unwrap();
            std::fs::create_dir_all(&disk).unwrap();
        }
    }

    /// Returns the warnings and errors of all members.
    pub(super) fn logs(&self) -> String {
        let of = |member: &Farview| {
            let log = member.log();
            let lines = log.lines().filter(|line| !line.contains("level=info"));
            let lines = Vec::from_iter(lines.map(|line| &line[..line.floor_char_boundary(250)]));
            format!("{}:\n{}\n", member.name(), lines[lines.len().saturating_sub(6)..].join("\n"))
        };
        self.members.values().flatten().map(of).collect()
    }
}
