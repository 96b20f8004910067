//! Asks the name servers in their order, until one of them answers (resolv.conf(5), RFC 1034 5.3.3).

use std::net::SocketAddr;
use std::time::Duration;

use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use hickory_resolver::{Resolver, TokioResolver};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{Answer, Gap, Unavailable};

/// Time for which a silent server is asked last. Otherwise, each question would wait for its timeout.
const AVOID_FOR: Duration = Duration::from_secs(60);

/// The reply to one question.
pub(super) enum Reply<T> {
    /// NXDOMAIN: the name has no records of any type.
    NoName,
    Answer(Answer<Vec<T>>),
}

impl<T> From<Reply<T>> for Answer<Vec<T>> {
    fn from(reply: Reply<T>) -> Self {
        match reply {
            Reply::NoName => Self::Absent,
            Reply::Answer(answer) => answer,
        }
    }
}

/// The name servers, in their configured order.
pub(super) struct NameServers(Vec<NameServer>);

struct NameServer {
    resolver: TokioResolver,
    timeout: Duration,
    activity: Mutex<Activity>,
}

#[derive(Default)]
struct Activity {
    last_response: Option<Instant>,
    /// The end of the last question during which the server did not respond to any question.
    last_silence: Option<Instant>,
}

impl NameServers {
    /// `timeout` applies to each question and server. Lost packets are sent again within this time.
    pub(super) fn new(addresses: &[SocketAddr], timeout: Duration, only_tcp: bool) -> Result<Self, NetError> {
        let server = |address: &SocketAddr| {
            let mut config = NameServerConfig::udp_and_tcp(address.ip());
            config.connections = vec![ConnectionConfig::udp(), ConnectionConfig::tcp()].split_off(only_tcp.into());
            config.connections.iter_mut().for_each(|connection| connection.port = address.port());
            let config = ResolverConfig::from_parts(None, Vec::new(), vec![config]);
            let mut builder = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
            let options = builder.options_mut();
            options.cache_size = 0;
            options.edns0 = true;
            // Packets of 1,232 bytes are not fragmented on any common path (dnsflagday.net/2020).
            options.edns_payload_len = 1232;
            options.timeout = timeout;
            options.attempts = 1;
            options.use_hosts_file = ResolveHosts::Never;
            options.case_randomization = false;
            Ok(NameServer { resolver: builder.build()?, timeout, activity: Mutex::default() })
        };
        addresses.iter().map(server).collect::<Result<_, _>>().map(Self)
    }

    /// Asks for the records of an absolute name. `take` converts those that are wanted. If all servers fail, the first failure is returned.
    pub(super) async fn ask<T: Ord>(
        &self,
        name: &str,
        kind: RecordType,
        deadline: Instant,
        take: fn(&RData) -> Option<T>,
    ) -> Reply<T> {
        // A name with a search domain may be too long, and then cannot exist.
        let Ok(name) = Name::from_ascii(name) else { return Reply::NoName };
        let mut servers: Vec<&NameServer> = self.0.iter().collect();
        servers.sort_by_cached_key(|server| server.is_avoided());
        let mut failure = None;
        for server in servers {
            match server.ask(name.clone(), kind, deadline, take).await {
                Reply::Answer(Answer::Unavailable(why)) => failure = failure.or(Some(why)),
                reply => return reply,
            }
        }
        failed(failure.unwrap_or(Unavailable::Timeout))
    }
}

impl NameServer {
    fn is_avoided(&self) -> bool {
        let activity = self.activity.lock();
        activity.last_silence > activity.last_response
            && activity.last_silence.is_some_and(|time| time.elapsed() < AVOID_FOR)
    }

    async fn ask<T: Ord>(
        &self,
        name: Name,
        kind: RecordType,
        deadline: Instant,
        take: fn(&RData) -> Option<T>,
    ) -> Reply<T> {
        let asked = Instant::now();
        let lookup =
            tokio::time::timeout_at(deadline.min(asked + self.timeout), self.resolver.lookup(name, kind)).await;
        let lookup = lookup.unwrap_or(Err(NetError::Timeout));
        let mut activity = self.activity.lock();
        match &lookup {
            Err(NetError::Timeout) if activity.last_response < Some(asked) => {
                activity.last_silence = Some(Instant::now())
            }
            Err(NetError::Timeout) => {}
            _ => activity.last_response = Some(Instant::now()),
        }
        drop(activity);
        let lookup = match lookup {
            Ok(lookup) if lookup.message().metadata.truncation => return failed(Unavailable::Truncated),
            Ok(lookup) => lookup,
            Err(error) => return classify_error(&error),
        };
        let ttl = lookup.answers().iter().map(|record| record.ttl).min().unwrap_or_default();
        let mut records: Vec<T> = lookup.answers().iter().filter_map(|record| take(&record.data)).collect();
        records.sort_unstable();
        records.dedup();
        Reply::Answer(match records.is_empty() {
            true => Answer::Absent,
            false => Answer::Found { records, ttl: Duration::from_secs(ttl.into()), gap: Gap::None },
        })
    }
}

fn failed<T>(why: Unavailable) -> Reply<T> {
    Reply::Answer(Answer::Unavailable(why))
}

/// Converts an error of hickory-resolver. Only NXDOMAIN and a successful answer without records mean that there are no records.
fn classify_error<T>(error: &NetError) -> Reply<T> {
    let why = match error {
        NetError::Dns(DnsError::NoRecordsFound(none)) => match none.response_code {
            ResponseCode::NXDomain => return Reply::NoName,
            ResponseCode::NoError => return Reply::Answer(Answer::Absent),
            code => classify_response_code(code),
        },
        NetError::Dns(DnsError::ResponseCode(code)) => classify_response_code(*code),
        NetError::Timeout => Unavailable::Timeout,
        NetError::Truncated => Unavailable::Truncated,
        NetError::Proto(_) => Unavailable::Garbage,
        other => Unavailable::Other(other.to_string()),
    };
    failed(why)
}

fn classify_response_code(code: ResponseCode) -> Unavailable {
    match code {
        ResponseCode::ServFail => Unavailable::ServFail,
        ResponseCode::Refused => Unavailable::Refused,
        code => Unavailable::Other(format!("the DNS server answered {code}")),
    }
}
