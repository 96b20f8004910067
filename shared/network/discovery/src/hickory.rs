//! DNS lookups with hickory-resolver.
//!
//! Some of its defaults are changed, because discovery must be able to distinguish missing records from failed lookups:
//!
//! - The cache is disabled because discovery polls for current answers.
//! - A and AAAA records are looked up separately and merged here. hickory-resolver itself reports "no records" if the A
//!   lookup fails and there are no AAAA records.
//! - EDNS is enabled and large answers are requested over TCP. A truncated answer without TCP counts as a failure.
//! - resolv.conf and the hosts file are reloaded when they change. hickory-resolver reads them once.
//! - Name servers are asked in their order here (`servers`). hickory-resolver asks two at once, and takes the first error as the answer.
//! - Search domains are tried here, so that a failed lookup is not mistaken for a missing name.
//! - The case of names is not randomized. CoreDNS repeats it in the hosts of SRV records, and other servers change it.

mod expand;
mod resolv_conf;
mod servers;
mod system;

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use hickory_resolver::proto::rr::{RData, RecordType};
use tokio::time::Instant;

use crate::lookup::join;
use crate::{Answer, Error, Gap, Lookup, Service, Unavailable};
use servers::Reply;
use system::{ReloadingSystem, System};

/// Maximum length of a chain of CNAME records that is followed from a name to its SRV records.
const MAX_CNAME_CHAIN: usize = 8;

/// A name with this first label has records only if they come from a wildcard (RFC 4592).
const WILDCARD_PROBE: &str = "farview-wildcard-probe";

/// Time for which later search domains are not tried after a name has vanished.
const VANISHED_FOR: Duration = Duration::from_secs(300);

/// Settings for DNS lookups.
#[derive(Debug, Clone)]
pub struct HickoryConfig {
    /// Name servers that replace those in `resolv_conf`. Its search domains and options still apply.
    pub name_servers: Vec<SocketAddr>,
    /// The port of the name servers in `resolv_conf`. Default 53.
    pub port: u16,
    /// The resolver's configuration file. It is optional and reloaded when it changes.
    pub resolv_conf: PathBuf,
    /// The hosts file. It is optional and reloaded when it changes.
    pub hosts: PathBuf,
    /// Timeout of a question to one name server. By default, it is the option `timeout` of resolv.conf, or 5 s.
    pub attempt: Option<Duration>,
    /// Timeout for all lookups of a name, including search domains, name servers and both address families. Default 30 s.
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
            port: 53,
            resolv_conf: "/etc/resolv.conf".into(),
            hosts: "/etc/hosts".into(),
            attempt: None,
            deadline: Duration::from_secs(30),
            aaaa_delay: Duration::from_millis(250),
            aaaa_pause: Duration::from_secs(60),
            follow: Duration::from_secs(5),
        }
    }
}

/// The best result that any lookup has had so far. Names in the hosts file do not count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Contact {
    /// No name server has been asked.
    #[default]
    Unasked,
    /// No name server has responded.
    Silent,
    /// Name servers have responded with errors only.
    Failed,
    /// A name server has returned records, or said that there are none.
    Answered,
}

/// Looks up names on the name servers of the system or of the configuration.
pub struct HickoryLookup {
    config: HickoryConfig,
    reloading: ReloadingSystem,
    /// The absolute name that had records last and the time of that, by relative name.
    resolved_names: Mutex<HashMap<String, (String, Instant)>>,
    /// Names for which AAAA lookups are paused, with the end of the pause.
    paused: Mutex<HashMap<String, Instant>>,
    contact: Mutex<Contact>,
}

impl HickoryLookup {
    /// Reads the resolver's configuration files.
    ///
    /// # Errors
    /// [`Error::Resolver`] if no resolver can be built from them. If that happens after a later change, it is logged and the
    /// previous configuration stays in use.
    pub fn new(config: HickoryConfig) -> Result<Self, Error> {
        let reloading = ReloadingSystem::new(&config)?;
        Ok(Self {
            config,
            reloading,
            resolved_names: Mutex::default(),
            paused: Mutex::default(),
            contact: Mutex::default(),
        })
    }

    /// Returns whether name servers have answered since the start.
    pub fn contact(&self) -> Contact {
        *self.contact.lock()
    }

    fn record_contact(&self, contact: Contact) {
        let mut best = self.contact.lock();
        *best = contact.max(*best);
    }

    /// Returns the absolute name that has the records of a relative `name`, and the number of names that are looked up before it. `None` if no
    /// records have been found.
    pub async fn expansion(&self, name: &str) -> Option<(String, usize)> {
        let system = self.system().await;
        let (absolute, _) = self.resolved_names.lock().get(name).cloned()?;
        let position =
            expand::candidates(name, &system.search, system.ndots).iter().position(|one| *one == absolute)?;
        Some((absolute, position))
    }

    async fn system(&self) -> Arc<System> {
        self.reloading.current(&self.config).await
    }

    /// Like [`HickoryLookup::first_with_records`], and records the contact.
    async fn search<'a, T>(
        &self,
        system: &System,
        name: &str,
        ask: impl Fn(String) -> BoxFuture<'a, Answer<T>>,
    ) -> Answer<T> {
        self.record_contact(Contact::Silent);
        let answer = self.first_with_records(system, name, ask).await;
        self.record_contact(match &answer {
            Answer::Found { .. } | Answer::Absent => Contact::Answered,
            Answer::Unavailable(Unavailable::ServFail | Unavailable::Refused) => Contact::Failed,
            Answer::Unavailable(_) => Contact::Silent,
        });
        answer
    }

    /// Looks up the absolute names that `name` can stand for, in order, until one has records.
    ///
    /// If one of them fails, the search continues, because the search domain of a node can be permanently broken
    /// although the name itself works. After a failure, however, the result is never [`Answer::Absent`].
    ///
    /// A later search domain may have a wildcard record, which must not replace the known addresses. So the search ends if the name that had records
    /// fails, or has just vanished, as a headless service without ready pods does. A wildcard is not used in place of a name that fails either.
    async fn first_with_records<'a, T>(
        &self,
        system: &System,
        name: &str,
        ask: impl Fn(String) -> BoxFuture<'a, Answer<T>>,
    ) -> Answer<T> {
        let previous = self.resolved_names.lock().get(name).cloned();
        let mut failure = None;
        for candidate in expand::candidates(name, &system.search, system.ndots) {
            let last_found = previous.as_ref().filter(|(absolute, _)| *absolute == candidate).map(|(_, time)| time);
            match ask(candidate.clone()).await {
                Answer::Absent if last_found.is_some_and(|time| time.elapsed() < VANISHED_FOR) => break,
                Answer::Absent => {}
                Answer::Unavailable(why) if last_found.is_some() => return Answer::Unavailable(why),
                Answer::Unavailable(why) => failure = failure.or(Some(why)),
                found => {
                    let is_in_search_domain = candidate.trim_end_matches('.') != name;
                    let is_substitute = failure.is_some() && is_in_search_domain && last_found.is_none();
                    if is_substitute && !matches!(ask(format!("{WILDCARD_PROBE}.{candidate}")).await, Answer::Absent) {
                        continue;
                    }
                    if candidate != name {
                        self.resolved_names.lock().insert(name.to_owned(), (candidate, Instant::now()));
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
        let v4 = system.servers.ask(&name, RecordType::A, deadline, ip);
        let v6 = system.servers.ask(&name, RecordType::AAAA, deadline, ip);
        tokio::pin!(v4, v6);
        let is_paused = self.is_paused(&name);
        let v4 = tokio::select! {
            v4 = &mut v4 => v4,
            v6 = &mut v6, if !is_paused => return join(v4.await.into(), v6.into()),
        };
        // A name that exists without A records may have only AAAA records. All other names do not wait long for these.
        let without_v6 = match v4 {
            Reply::NoName => Answer::Absent,
            Reply::Answer(Answer::Found { .. }) => Answer::Unavailable(Unavailable::Timeout),
            Reply::Answer(v4) => return join(v4, v6.await.into()),
        };
        if is_paused {
            return join(v4.into(), without_v6);
        }
        let v6 = tokio::time::timeout(self.config.aaaa_delay, v6).await.map(Answer::from).unwrap_or_else(|_| {
            self.pause(&name);
            without_v6
        });
        join(v4.into(), v6)
    }

    /// Looks up the SRV records of a name, following CNAME records. hickory-resolver follows them only for address lookups.
    async fn aliased_services(&self, system: &System, mut name: String, deadline: Instant) -> Answer<Vec<Service>> {
        for _ in 0..MAX_CNAME_CHAIN {
            match system.servers.ask(&name, RecordType::SRV, deadline, service).await {
                Reply::Answer(Answer::Absent) => {}
                reply => return reply.into(),
            }
            match system.servers.ask(&name, RecordType::CNAME, deadline, alias).await.into() {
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
        // The hosts file comes before DNS and its search domains.
        if let Some(ips) = system.host(&format!("{}.", name.trim_end_matches('.'))) {
            return Answer::Found { records: ips, ttl: Duration::MAX, gap: Gap::None };
        }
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

/// The target "." means that the service is not available (RFC 2782). Names that differ only in case are equal (RFC 4343).
fn service(data: &RData) -> Option<Service> {
    match data {
        RData::SRV(srv) if !srv.target.is_root() => {
            Some(Service { target: srv.target.to_lowercase().to_ascii(), port: srv.port })
        }
        _ => None,
    }
}
