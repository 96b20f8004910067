//! DNS lookups with hickory-resolver.
//!
//! Some of its defaults are changed, because discovery must be able to distinguish missing records from failed lookups:
//!
//! - The cache is disabled because discovery polls for current answers.
//! - A and AAAA records are looked up separately and merged here. hickory-resolver itself reports "no records" if the A
//!   lookup fails and there are no AAAA records.
//! - EDNS is enabled and large answers are requested over TCP. A truncated answer without TCP counts as a failure.
//! - resolv.conf and the hosts file are reloaded when they change. hickory-resolver reads them once.
//! - Search domains are tried once per name. After that, only the absolute name that had records is looked up.

mod expand;
mod system;

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use tokio::time::Instant;

use crate::lookup::join;
use crate::{Answer, Error, Gap, Lookup, Service, Unavailable};
use system::{ReloadingSystem, System};

/// Maximum length of a chain of CNAME records that is followed from a name to its SRV records.
const MAX_CNAME_CHAIN: usize = 8;

/// Settings for DNS lookups.
#[derive(Debug, Clone)]
pub struct HickoryConfig {
    /// Name servers that replace those in `resolv_conf`. The file is then optional; its search domains still apply.
    pub name_servers: Vec<SocketAddr>,
    /// The resolver's configuration file. It is reloaded when it changes.
    pub resolv_conf: PathBuf,
    /// The hosts file. It is optional and reloaded when it changes.
    pub hosts: PathBuf,
    /// Timeout of one attempt. Default 2 s.
    pub attempt: Duration,
    /// Timeout for all lookups of a name, including retries, search domains and both address families. Default 5 s.
    pub deadline: Duration,
    /// Maximum time to wait for the AAAA answer after the A answer has arrived. Default 250 ms.
    pub aaaa_delay: Duration,
    /// Time without AAAA lookups for a name after its AAAA answer was late. Default 60 s.
    pub aaaa_pause: Duration,
    /// Minimum interval between checks of the two files for changes. Default 5 s.
    pub follow: Duration,
}

impl Default for HickoryConfig {
    fn default() -> Self {
        Self {
            name_servers: Vec::new(),
            resolv_conf: "/etc/resolv.conf".into(),
            hosts: "/etc/hosts".into(),
            attempt: Duration::from_secs(2),
            deadline: Duration::from_secs(5),
            aaaa_delay: Duration::from_millis(250),
            aaaa_pause: Duration::from_secs(60),
            follow: Duration::from_secs(5),
        }
    }
}

/// Looks up names on the name servers of the system or of the configuration.
pub struct HickoryLookup {
    config: HickoryConfig,
    reloading: ReloadingSystem,
    /// The absolute name that had records, by relative name.
    resolved_names: Mutex<HashMap<String, String>>,
    /// Names for which AAAA lookups are paused, with the end of the pause.
    paused: Mutex<HashMap<String, Instant>>,
}

impl HickoryLookup {
    /// Reads the resolver's configuration files.
    ///
    /// # Errors
    /// [`Error::Resolver`] if there is no valid name server. If a later change is invalid, it is logged and the
    /// previous configuration stays in use.
    pub fn new(config: HickoryConfig) -> Result<Self, Error> {
        let reloading = ReloadingSystem::new(&config)?;
        Ok(Self { config, reloading, resolved_names: Mutex::default(), paused: Mutex::default() })
    }

    /// Returns the absolute name that has the records of a relative `name`, and the number of names that were looked up before it. `None` if no
    /// records have been found.
    pub async fn expansion(&self, name: &str) -> Option<(String, usize)> {
        let system = self.system().await;
        let absolute = self.resolved_names.lock().get(name).cloned()?;
        let position =
            expand::candidates(name, &system.search, system.ndots).iter().position(|one| *one == absolute)?;
        Some((absolute, position))
    }

    async fn system(&self) -> Arc<System> {
        let (system, changed) = self.reloading.current(&self.config).await;
        if changed {
            self.resolved_names.lock().clear();
        }
        system
    }

    /// Looks up the absolute names that `name` can stand for, in order, until one has records.
    ///
    /// If one of them fails, the search continues, because the search domain of a node can be permanently broken
    /// although the name itself works. After a failure, however, the result is never [`Answer::Absent`], and the name
    /// that had records is not remembered.
    async fn search<'a, T>(
        &self,
        system: &System,
        name: &str,
        ask: impl Fn(String) -> BoxFuture<'a, Answer<T>>,
    ) -> Answer<T> {
        let resolved_names = self.resolved_names.lock().get(name).cloned();
        if let Some(absolute) = resolved_names {
            return ask(absolute).await;
        }
        let mut failure = None;
        for candidate in expand::candidates(name, &system.search, system.ndots) {
            match ask(candidate.clone()).await {
                Answer::Absent => {}
                Answer::Unavailable(why) => failure = failure.or(Some(why)),
                found => {
                    if failure.is_none() {
                        let mut resolved_names = self.resolved_names.lock();
                        resolved_names.insert(name.to_owned(), candidate);
                    }
                    return found;
                }
            }
        }
        failure.map_or(Answer::Absent, Answer::Unavailable)
    }

    async fn lookup_both_families(&self, system: &System, name: String, deadline: Instant) -> Answer<Vec<IpAddr>> {
        if let Some(ips) = system.host(&name) {
            return Answer::Found { records: ips, ttl: Duration::MAX, gap: Gap::None };
        }
        let v4 = self.ask(system, &name, RecordType::A, deadline, ip);
        if self.is_paused(&name) {
            return match v4.await {
                found @ Answer::Found { .. } => join(found, Answer::Unavailable(Unavailable::Timeout)),
                other => join(other, self.ask(system, &name, RecordType::AAAA, deadline, ip).await),
            };
        }
        let v6 = self.ask(system, &name, RecordType::AAAA, deadline, ip);
        tokio::pin!(v4, v6);
        tokio::select! {
            v4 = &mut v4 => {
                if !matches!(v4, Answer::Found { .. }) {
                    return join(v4, v6.await);
                }
                let v6 = tokio::time::timeout(self.config.aaaa_delay, v6).await.unwrap_or_else(|_| {
                    self.pause(&name);
                    Answer::Unavailable(Unavailable::Timeout)
                });
                join(v4, v6)
            }
            v6 = &mut v6 => join(v4.await, v6),
        }
    }

    async fn ask<T: Ord>(
        &self,
        system: &System,
        name: &str,
        kind: RecordType,
        deadline: Instant,
        take: fn(&RData) -> Option<T>,
    ) -> Answer<Vec<T>> {
        let Ok(absolute) = Name::from_ascii(name) else {
            return Answer::Unavailable(Unavailable::Other(format!("{name:?} is not a DNS name")));
        };
        let lookup = match tokio::time::timeout_at(deadline, system.resolver.lookup(absolute, kind)).await {
            Ok(Ok(lookup)) => lookup,
            Ok(Err(error)) => return classify_error(&error),
            Err(_) => return Answer::Unavailable(Unavailable::Timeout),
        };
        if lookup.message().metadata.truncation {
            return Answer::Unavailable(Unavailable::Truncated);
        }
        let ttl = lookup.answers().iter().map(|record| record.ttl).min().unwrap_or_default();
        let mut records: Vec<T> = lookup.answers().iter().filter_map(|record| take(&record.data)).collect();
        records.sort_unstable();
        records.dedup();
        match records.is_empty() {
            true => Answer::Absent,
            false => Answer::Found { records, ttl: Duration::from_secs(ttl.into()), gap: Gap::None },
        }
    }

    /// Looks up the SRV records of a name, following CNAME records. hickory-resolver follows them only for address lookups.
    async fn aliased_services(&self, system: &System, mut name: String, deadline: Instant) -> Answer<Vec<Service>> {
        for _ in 0..MAX_CNAME_CHAIN {
            match self.ask(system, &name, RecordType::SRV, deadline, service).await {
                Answer::Absent => {}
                answer => return answer,
            }
            match self.ask(system, &name, RecordType::CNAME, deadline, alias).await {
                Answer::Found { records, .. } => name = records.into_iter().next().unwrap_or_default(),
                Answer::Absent => return Answer::Absent,
                Answer::Unavailable(why) => return Answer::Unavailable(why),
            }
        }
        Answer::Unavailable(Unavailable::Other(format!("too many CNAME records at {name}, possibly a loop")))
    }

    fn is_paused(&self, name: &str) -> bool {
        let mut paused = self.paused.lock();
        match paused.get(name) {
            Some(until) if Instant::now() < *until => true,
            Some(_) => {
                paused.remove(name);
                false
            }
            None => false,
        }
    }

    fn pause(&self, name: &str) {
        let until = Instant::now() + self.config.aaaa_pause;
        self.paused.lock().insert(name.to_owned(), until);
    }
}

#[async_trait::async_trait]
impl Lookup for HickoryLookup {
    async fn addresses(&self, name: &str) -> Answer<Vec<IpAddr>> {
        match farview_host::simulated_addresses(name) {
            Some(records) if records.is_empty() => return Answer::Absent,
            Some(records) => return Answer::Found { records, ttl: Duration::MAX, gap: Gap::None },
            None => {}
        }
        let deadline = Instant::now() + self.config.deadline;
        let system = self.system().await;
        self.search(&system, name, |candidate| self.lookup_both_families(&system, candidate, deadline).boxed()).await
    }

    async fn services(&self, name: &str) -> Answer<Vec<Service>> {
        let deadline = Instant::now() + self.config.deadline;
        let system = self.system().await;
        let system = &system;
        let ask = move |candidate: String| self.aliased_services(system, candidate, deadline).boxed();
        self.search(system, name, ask).await
    }
}

fn alias(data: &RData) -> Option<String> {
    match data {
        RData::CNAME(name) => Some(name.0.to_ascii()),
        _ => None,
    }
}

fn ip(data: &RData) -> Option<IpAddr> {
    data.ip_addr()
}

/// The target "." means that the service is not available (RFC 2782).
fn service(data: &RData) -> Option<Service> {
    match data {
        RData::SRV(srv) if !srv.target.is_root() => Some(Service { target: srv.target.to_ascii(), port: srv.port }),
        _ => None,
    }
}

/// Converts an error of hickory-resolver. Only NXDOMAIN and a successful answer without records mean that there are no records.
fn classify_error<T>(error: &NetError) -> Answer<T> {
    let why = match error {
        NetError::Dns(DnsError::NoRecordsFound(none)) => match none.response_code {
            ResponseCode::NXDomain | ResponseCode::NoError => return Answer::Absent,
            code => classify_response_code(code),
        },
        NetError::Dns(DnsError::ResponseCode(code)) => classify_response_code(*code),
        NetError::Timeout => Unavailable::Timeout,
        NetError::Truncated => Unavailable::Truncated,
        NetError::Proto(_) => Unavailable::Garbage,
        other => Unavailable::Other(other.to_string()),
    };
    Answer::Unavailable(why)
}

fn classify_response_code(code: ResponseCode) -> Unavailable {
    match code {
        ResponseCode::ServFail => Unavailable::ServFail,
        ResponseCode::Refused => Unavailable::Refused,
        code => Unavailable::Other(format!("the DNS server answered {code}")),
    }
}
