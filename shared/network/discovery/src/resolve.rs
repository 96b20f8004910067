//! Resolves a target to addresses.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::time::Instant;

use crate::lookup::Service;
use crate::{Address, Answer, Gap, Lookup, Scheme, Target, Unavailable};

/// Maximum number of concurrent address lookups for the targets of SRV records.
const MAX_CONCURRENT_SRV_TARGETS: usize = 16;

/// Timeout for the address lookups of all targets of SRV records. Those without an answer by then count as failed.
const SRV_TARGETS_DEADLINE: Duration = Duration::from_secs(15);

/// An address, with the DNS name that has led to it. Servers see this name in `:authority` and in the TLS handshake.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Record {
    pub(crate) address: Address,
    pub(crate) name: Option<Arc<str>>,
}

/// Resolves a target, and leaves out the address family for which this machine has no network. `dnsdualstack+` keeps both.
pub(crate) async fn resolve_routable(lookup: &dyn Lookup, target: &Target) -> Answer<Vec<Record>> {
    match records(lookup, target).await {
        Answer::Found { records, ttl, gap } if matches!(target.scheme(), Scheme::Dns | Scheme::Srv) => {
            match routable(records, gap, farview_host::has_route) {
                Some(records) => Answer::Found { records, ttl, gap },
                None => {
                    Answer::Unavailable(Unavailable::Other("only addresses without a route were returned".to_owned()))
                }
            }
        }
        answer => answer,
    }
}

/// Removes the addresses of a family without routes if the other family has one, as `AI_ADDRCONFIG` does (RFC 3493, 6.1). Returns `None` if no
/// address has a route, and the lookup for the other family has failed. A name without any route keeps its addresses, so that errors name them.
fn routable(mut records: Vec<Record>, gap: Gap, has_route: impl Fn(SocketAddr) -> bool) -> Option<Vec<Record>> {
    let sockets = || records.iter().filter_map(|record| record.address.socket());
    let has_v4 = sockets().filter(SocketAddr::is_ipv4).any(&has_route);
    let has_v6 = sockets().filter(SocketAddr::is_ipv6).any(&has_route);
    if !has_v4 && !has_v6 {
        return (gap != Gap::V4).then_some(records);
    }
    records.retain(|record| record.address.socket().is_none_or(|addr| if addr.is_ipv4() { has_v4 } else { has_v6 }));
    Some(records)
}

/// Resolves a target once. A static target resolves to itself.
///
/// If the address lookup for the target of an SRV record fails, the answer has a [`Gap::Any`], so that no address is
/// treated as removed because of it.
pub async fn resolve(lookup: &dyn Lookup, target: &Target) -> Answer<Vec<Address>> {
    records(lookup, target).await.map(|mut records| {
        records.retain(|record| target.scheme() != Scheme::Srv || record.address.socket().is_some());
        let mut addresses: Vec<Address> = records.into_iter().map(|record| record.address).collect();
        addresses.dedup();
        addresses
    })
}

async fn records(lookup: &dyn Lookup, target: &Target) -> Answer<Vec<Record>> {
    let host = target.host();
    let port = target.port();
    if target.scheme() == Scheme::Static || host.parse::<IpAddr>().is_ok() {
        let record = Record { address: Address::new(host, port.unwrap_or_default()), name: None };
        return Answer::Found { records: vec![record], ttl: Duration::MAX, gap: Gap::None };
    }
    match target.scheme() {
        Scheme::SrvNoA => {
            let record = |service: Service| by_name(&service, port);
            lookup.services(host).await.map(|services| sorted(services.into_iter().map(record).collect()))
        }
        Scheme::Srv => match lookup.services(host).await {
            Answer::Found { records, ttl, gap } => services(lookup, records, port, ttl, gap).await,
            other => other.map(|_| Vec::new()),
        },
        _ => lookup.addresses(host).await.map(|ips| with_port(host, &ips, port.unwrap_or_default())),
    }
}

/// Returns the host of an SRV record as an address.
fn by_name(service: &Service, port: Option<u16>) -> Record {
    Record {
        address: Address::new(service.target.trim_end_matches('.'), port.unwrap_or(service.port)),
        // The name keeps its final dot, so that no search domain is tried for it.
        name: Some(service.target.as_str().into()),
    }
}

/// Looks up the hosts of SRV records. A host without addresses is returned by its name, so that it is reported as a missing endpoint.
async fn services(
    lookup: &dyn Lookup,
    services: Vec<Service>,
    port: Option<u16>,
    mut ttl: Duration,
    mut gap: Gap,
) -> Answer<Vec<Record>> {
    let mut addresses = Vec::new();
    let mut failure = None;
    let mut unresolved = Vec::from_iter(services.iter().map(|service| by_name(service, port)));
    let mut answers = futures::stream::iter(services)
        .map(|service| async move {
            let answer = lookup.addresses(&service.target).await;
            answer.map(|ips| with_port(&service.target, &ips, port.unwrap_or(service.port)))
        })
        .buffer_unordered(MAX_CONCURRENT_SRV_TARGETS);
    let deadline = Instant::now() + SRV_TARGETS_DEADLINE;
    loop {
        let answer = match tokio::time::timeout_at(deadline, answers.next()).await {
            Ok(Some(answer)) => answer,
            Ok(None) => break,
            Err(_) => {
                (gap, failure) = (Gap::Any, Some(Unavailable::Timeout));
                break;
            }
        };
        match answer {
            Answer::Found { records, ttl: other, gap: open } => {
                addresses.extend(records);
                ttl = ttl.min(other);
                gap = match (gap, open) {
                    (Gap::None, open) => open,
                    (gap, open) if gap == open || open == Gap::None => gap,
                    _ => Gap::Any,
                };
            }
            Answer::Absent => {}
            Answer::Unavailable(why) => {
                gap = Gap::Any;
                failure = Some(why);
            }
        }
    }
    let resolved: HashSet<_> = addresses.iter().map(|record| &record.name).collect();
    unresolved.retain(|record| !resolved.contains(&record.name));
    match (addresses.is_empty(), failure) {
        (true, Some(why)) => Answer::Unavailable(why),
        (true, None) => Answer::Absent,
        (false, _) => Answer::Found { records: sorted([addresses, unresolved].concat()), ttl, gap },
    }
}

fn with_port(name: &str, ips: &[IpAddr], port: u16) -> Vec<Record> {
    let name: Arc<str> = name.into();
    let record = |ip: &IpAddr| Record { address: Address::Socket((*ip, port).into()), name: Some(Arc::clone(&name)) };
    sorted(ips.iter().map(record).collect())
}

fn sorted(mut records: Vec<Record>) -> Vec<Record> {
    records.sort_unstable();
    records.dedup();
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_family_without_routes_is_left_out_if_the_other_one_has_some() {
        let both = with_port("a.test.", &["10.0.0.1".parse().unwrap(), "2001:db8::1".parse().unwrap()], 1);
        let only_v4 = |addr: SocketAddr| addr.is_ipv4();
        assert_eq!(routable(both.clone(), Gap::None, |_| true).unwrap(), both);
        assert_eq!(routable(both.clone(), Gap::None, |_| false).unwrap(), both);
        assert_eq!(routable(both.clone(), Gap::None, only_v4).unwrap(), both[..1]);
        assert_eq!(routable(both.clone(), Gap::None, |addr| addr.is_ipv6()).unwrap(), both[1..]);
        assert_eq!(routable(both[1..].to_vec(), Gap::None, only_v4).unwrap(), both[1..]);
        assert_eq!(routable(both[1..].to_vec(), Gap::V4, only_v4), None, "the answer with the A records was lost");
    }

    /// A DNS server that returns a thousand SRV records but answers address lookups only for the first.
    struct MostlySilent;

    #[async_trait::async_trait]
    impl Lookup for MostlySilent {
        async fn addresses(&self, name: &str) -> Answer<Vec<IpAddr>> {
            if name != "s0." {
                std::future::pending::<()>().await;
            }
            Answer::Found { records: vec!["10.0.0.1".parse().unwrap()], ttl: Duration::from_secs(5), gap: Gap::None }
        }

        async fn services(&self, _: &str) -> Answer<Vec<Service>> {
            let records = (0..1000).map(|i| Service { target: format!("s{i}."), port: 1 }).collect();
            Answer::Found { records, ttl: Duration::from_secs(5), gap: Gap::None }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn srv_targets_without_an_answer_become_a_gap_at_the_deadline() {
        let started = Instant::now();
        let answer = resolve(&MostlySilent, &"dnssrv+_grpc._tcp.stores.test.".parse().unwrap()).await;
        assert_eq!(started.elapsed(), SRV_TARGETS_DEADLINE);
        let records = vec!["10.0.0.1:1".parse().unwrap()];
        assert_eq!(answer, Answer::Found { records, ttl: Duration::from_secs(5), gap: Gap::Any });
    }
}
