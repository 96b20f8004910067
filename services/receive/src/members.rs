//! Finds the other members with the flags of Thanos, and notices those with other values of `--label`.

use crate::config::Config;
use crate::intake::Rules;
use crate::tenants;
use farview_bootstrap::{ListenAddress, host_name};
use farview_journal::Journal;
use farview_model::Labels;
use farview_shards::Members;
use farview_storeapi::{Notice, SelectRequest, notice};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

/// Returns the names and addresses of all members.
///
/// # Errors
/// If the hashrings are invalid.
pub(crate) fn services(config: &Config) -> anyhow::Result<Vec<String>> {
    let flags = &config.members;
    let endpoints = tenants::endpoints(&config.tenants)?;
    if !config.journal.objstore.is_set() {
        return Ok(Vec::new());
    }
    if !flags.services.is_empty() {
        return Ok(flags.services.clone());
    }
    Ok(flags
        .local_endpoint
        .as_deref()
        .and_then(tenants::stateful_set)
        .map_or_else(|| endpoints.into_iter().collect(), |name| vec![name]))
}

/// Returns the number of members that hold each series. If each receiver of Thanos had all series, a query service may ask only one of them.
///
/// # Errors
/// If the hashrings are invalid.
pub(crate) fn owners(config: &Config) -> anyhow::Result<usize> {
    let count = tenants::endpoints(&config.tenants)?.len();
    let have_all = config.members.services.is_empty() && count <= config.members.replication_factor;
    Ok(if have_all { count.max(farview_member::OWNERS) } else { farview_member::OWNERS })
}

/// Returns whether the flags are those of a router of Thanos: it has the endpoints of a hashring, and is not among them.
pub(crate) async fn is_router(config: &Config) -> anyhow::Result<bool> {
    let endpoints = tenants::endpoints(&config.tenants)?;
    if config.members.local_endpoint.is_some() || !config.members.services.is_empty() {
        return Ok(false);
    }
    if endpoints.is_empty() {
        // A controller may not have filled in the endpoints yet. A receiver would have a place for its samples.
        let path = &config.journal.path;
        let has_storage =
            config.journal.objstore.is_set() || path.as_os_str() != "./data" || path.join("bucket").exists();
        return Ok(config.tenants.hashrings.is_set() && !has_storage);
    }
    for endpoint in endpoints.iter().filter(|_| config.journal.objstore.is_set()) {
        if may_be_own(endpoint, &config.as_ref().grpc.address).await {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn may_be_own(endpoint: &str, listen: &ListenAddress) -> bool {
    let first_label = |name: &str| name.split(['.', ':']).next().map(str::to_owned);
    // Thanos has no prefixes such as `dns+` here. The name of a pod may not resolve before it is ready.
    let has_name = host_name().is_ok_and(|own| first_label(&own) == first_label(endpoint));
    if endpoint.contains('+') || has_name && endpoint.ends_with(&format!(":{}", listen.port())) {
        return true;
    }
    let bound = listen.to_string().parse::<SocketAddr>().ok().filter(|own| !own.ip().is_unspecified());
    let is_own = |address: SocketAddr| match bound {
        Some(own) => own == address,
        None => address.port() == listen.port() && UdpSocket::bind((address.ip(), 0)).is_ok(),
    };
    tokio::net::lookup_host(endpoint).await.is_ok_and(|mut addresses| addresses.any(is_own))
}

/// The external labels of this member, and the other members. Each member gives its own labels to the samples that it accepts.
#[derive(Clone)]
pub(crate) struct CommonLabels {
    pub(crate) own: Labels,
    pub(crate) members: Arc<Members>,
    pub(crate) journal: Arc<Journal>,
    pub(crate) rules: Arc<Rules>,
    /// The name of this member, unless `--farview.receive-service` says who belongs to it.
    pub(crate) pod: Option<String>,
}

/// Returns the name of the StatefulSet in the default name of a member, such as `receive-0:10901`.
fn set_of_member(name: &str) -> Option<&str> {
    let (set, number) = name.rsplit_once(':')?.0.rsplit_once('-')?;
    number.parse::<u16>().ok().map(|_| set)
}

impl CommonLabels {
    /// Returns the name of a label whose value differs in another member.
    fn difference(&self) -> Option<String> {
        let differing = |other: Labels| {
            let mut names = self.own.iter().chain(other.iter()).map(|(name, _)| name);
            names.find(|name| self.own.get(name) != other.get(name)).map(str::to_owned)
        };
        self.members.siblings().into_iter().filter_map(|sibling| sibling.shards.common_labels).find_map(differing)
    }

    /// Describes the problem if receivers with other labels, or those of another hashring or StatefulSet, write to the journal.
    pub(crate) fn shared_journal(&self) -> Option<String> {
        const FLAG: &str = "--farview.journal-name";
        let tenants = &self.rules.tenants;
        let label = &tenants.flags.label_name;
        let of_other_hashring = || {
            let problem = |external: &Labels| {
                tenants.is_of_others(external.get(label)?).then(|| notice::shared_journal(label, FLAG))
            };
            tenants.own_endpoint.as_ref().and_then(|_| self.journal.find_in_recent(problem))
        };
        let with_other_labels = self.journal.other_writers(&self.own, FLAG).filter(|_| self.difference().is_none());
        with_other_labels.or_else(of_other_hashring).or_else(|| self.of_other_set())
    }

    /// Behind a router, a receiver may not have the hashrings. The names of the pods then tell the groups apart.
    fn of_other_set(&self) -> Option<String> {
        let own = set_of_member(self.pod.as_ref()?)?;
        let siblings = self.members.siblings();
        let is_other =
            |set: &str| set != own && siblings.iter().all(|sibling| set_of_member(&sibling.name) != Some(set));
        let writer = self.journal.writers().into_iter().find(|name| set_of_member(name).is_some_and(is_other))?;
        Some(notice::journal_of_other_pods(&writer))
    }

    pub(crate) fn problem(&self) -> Option<String> {
        self.difference().map(|label| describe(&label)).or_else(|| self.shared_journal())
    }

    /// As a replica label, the label hides samples. Otherwise, the answer shows all parts of each series.
    pub(crate) fn notice(&self, request: &SelectRequest) -> Option<Notice> {
        let label = self.difference()?;
        Some(Notice { is_info: !request.without_replica_labels.contains(&label), ..Notice::warning(describe(&label)) })
    }
}

fn describe(label: &str) -> String {
    format!(
        "the receivers have different values for the label {label:?}, so each series is split between them, and deduplication hides \
         samples; start them with --farview.member-labels={label}"
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_flags_of_thanos_name_the_members() {
        let services = |flags: &[&str]| {
            let ring = r#"--receive.hashrings=[{"endpoints": ["a:1", {"address": "b:1", "az": "x"}]}]"#;
            super::services(&farview_config::parse([&[ring], flags].concat()).unwrap())
                .map_err(|error| error.to_string())
        };
        let bucket = "--objstore.config=x";
        let pod = "--receive.local-endpoint=r-0.r.ns.svc.cluster.local:1";
        assert_eq!(services(&[bucket, pod]).unwrap(), ["dns+r.ns.svc.cluster.local:1"]);
        assert_eq!(services(&[bucket, "--receive.local-endpoint=host-1.example.org:1"]).unwrap(), ["a:1", "b:1"]);
    }

    #[tokio::test]
    async fn a_router_is_not_among_its_endpoints() {
        assert!(super::is_router(&farview_config::parse(["--receive.hashrings=[]"]).unwrap()).await.unwrap());
        for (flag, expected) in [
            ("--grpc-address=0.0.0.0:1", false),
            ("--grpc-address=0.0.0.0:2", true),
            ("--grpc-address=127.0.0.2:1", true),
            ("--receive.local-endpoint=a:1", false),
        ] {
            let flags = [r#"--receive.hashrings=[{"endpoints": ["127.0.0.1:1"]}]"#, "--objstore.config=x", flag];
            assert_eq!(super::is_router(&farview_config::parse(flags).unwrap()).await.unwrap(), expected, "{flag}");
        }
    }
}
