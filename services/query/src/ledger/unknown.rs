//! Finds the sources that are configured and have not announced their data. Every answer may lack them.

use super::coverage::Announcements;
use super::record::{Record, State};
use super::{Api, Configured, EndpointCriteria, Ledger, Member, Missing, ROLLOUT, elapsed};
use farview_model::{Labels, Slots};
use farview_storeapi::Component;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

/// Time for the first answer of an endpoint that is added to a running service. Until then, it is not reported.
const FIRST_ANSWER: Duration = Duration::from_secs(1);

pub(super) fn unknown(address: &str, component: &str, since: SystemTime, problem: &str) -> Missing {
    Missing {
        address: address.to_owned(),
        component: component.to_owned(),
        labels: Labels::empty(),
        since,
        problem: if problem.is_empty() { "the first attempt is in progress" } else { problem }.to_owned(),
        replica_answers: false,
        unknown: true,
        is_journal: false,
        gaps: Vec::new(),
        last_scrape: None,
    }
}

/// The addresses of a name that have never answered.
#[derive(Default)]
struct Silent<'a> {
    /// Those of servers that are missing.
    servers: Vec<&'a Member>,
    /// Those that the servers seem to have in addition to an address of the other IP version.
    second_addresses: Vec<&'a Member>,
}

impl<'a> Silent<'a> {
    /// Divides the `silent` addresses of a name. `all` are its members.
    ///
    /// DNS does not tell which A and AAAA records belong to the same server. The IP version with more silent addresses is taken for the second
    /// one. Its addresses count as servers only as far as they outnumber those of the first.
    fn divide(silent: Vec<&'a Member>, all: &[Member]) -> Self {
        if silent.is_empty() {
            return Self::default();
        }
        let is_v6 = |member: &Member| Some(member.address.rsplit('@').next()?.parse::<SocketAddr>().ok()?.is_ipv6());
        let count_silent = |v6| silent.iter().filter(|member| is_v6(member) == Some(v6)).count();
        let count_all = |v6| all.iter().filter(|member| is_v6(member) == Some(v6)).count();
        let second = count_silent(true) >= count_silent(false);
        let mut spare = count_all(!second).saturating_sub(count_all(second) - count_silent(second));
        let (second_addresses, servers) = silent.into_iter().partition(|member| {
            let is_spare = spare > 0 && is_v6(member) == Some(second);
            spare -= usize::from(is_spare);
            is_spare
        });
        Self { servers, second_addresses }
    }
}

impl Ledger {
    /// Returns the names without addresses, the members that have never answered, and the slots that no store has loaded.
    pub(super) fn unknown(
        &self,
        live: &Announcements<'_>,
        criteria: &EndpointCriteria<'_>,
        now: SystemTime,
    ) -> Vec<Missing> {
        let mut absent: HashMap<&str, Vec<&Record>> = HashMap::new();
        for record in &self.absent {
            record.names.iter().for_each(|name| absent.entry(name).or_default().push(record));
        }
        let mut all = Vec::new();
        for (name, configured) in &self.names {
            let absent = absent.get(name.as_str()).map(Vec::as_slice).unwrap_or_default();
            let members = self.unknown_members(configured, absent, live, now);
            if members.iter().all(|member| member.replica_answers) {
                all.extend(self.unknown_name(configured, absent, live, now));
            }
            all.extend(members);
        }
        all.retain(|missing| criteria.matches_address(&missing.address));
        if criteria.api == Api::Store {
            all.extend(self.unloaded(live, criteria, now));
        }
        all.iter_mut().for_each(|missing| missing.gaps.push(criteria.range));
        all
    }

    /// Returns the addresses that have failed from the start, and are taken for second addresses of other members.
    pub fn second_addresses(&self, criteria: &EndpointCriteria<'_>) -> Vec<String> {
        let mut all = Vec::new();
        for Configured { name, .. } in self.names.values().filter(|configured| !configured.name.group) {
            let has_failed = |member: &&Member| member.info.is_none() && !member.problem.is_empty();
            let has_answered = |member: &Member| self.addresses().any(|address| address == member.address);
            let silent = name.members.iter().filter(has_failed).filter(|member| !has_answered(member)).collect();
            let found = Silent::divide(silent, &name.members).second_addresses;
            all.extend(found.into_iter().map(|member| member.address.clone()));
        }
        all.retain(|address| criteria.matches_address(address));
        all
    }

    /// Reports whether a name has just been added to a file.
    fn is_just_added(&self, configured: &Configured, now: SystemTime) -> bool {
        configured.since > self.started && elapsed(configured.since, now) < FIRST_ANSWER && !configured.name.strict
    }

    /// Reports a name without available members, unless the records of its `absent` members describe its data.
    fn unknown_name(
        &self,
        configured: &Configured,
        absent: &[&Record],
        live: &Announcements<'_>,
        now: SystemTime,
    ) -> Option<Missing> {
        let name = &configured.name;
        // A store whose bucket was empty may have got blocks with any labels.
        let describes = |record: &&Record| match record.state {
            State::Expected => !record.data.is_empty() || elapsed(record.last_seen, now) <= ROLLOUT,
            state => state == State::Replaced,
        };
        let problem = name.members.first().map_or(&name.last_answer, |member| &member.problem);
        let is_known = configured.is_available()
            || name.members.iter().any(|member| live.at(&member.address).is_some())
            || absent.iter().any(describes)
            || problem.is_empty() && self.is_just_added(configured, now);
        let since = absent.first().map_or(configured.since, |record| record.last_seen);
        (!is_known && self.expects(name))
            .then(|| unknown(&name.name, if name.group { "group" } else { "" }, since, problem))
    }

    /// Returns the members of a name that have never answered.
    fn unknown_members(
        &self,
        configured: &Configured,
        absent: &[&Record],
        live: &Announcements<'_>,
        now: SystemTime,
    ) -> Vec<Missing> {
        let name = &configured.name;
        let recorded: HashSet<&str> = absent.iter().map(|record| record.address.as_str()).collect();
        let down = name.members.iter().filter(|member| member.info.is_none() && live.at(&member.address).is_none());
        let silent = down.filter(|member| !recorded.contains(member.address.as_str())).collect();
        let silent = Silent::divide(silent, &name.members).servers;
        let mut others = name.members.iter().filter_map(|member| live.at(&member.address)).peekable();
        let others_have_all = others.peek().is_some()
            && others
                .all(|info| name.group || info.shards.as_ref().is_some_and(|own| live.serves(&own.group, Slots::ALL)));
        if others_have_all {
            return Vec::new();
        }
        // A new address in the place of an absent member is probably its successor. The record of that member decides
        // which data are missing.
        let has_left = |record: &Record| !self.listed.contains_key(&record.address);
        let mut vacancies = absent.iter().filter(|record| record.is_vacancy() && has_left(record)).count();
        let mut all = Vec::new();
        for member in silent {
            let listing = &self.listed[&member.address];
            let waited = elapsed(listing.since, now);
            let is_new = listing.is_newcomer && waited < FIRST_ANSWER || self.is_just_added(configured, now);
            if is_new && member.problem.is_empty() {
                continue;
            }
            let replica_answers = listing.is_newcomer && (vacancies > 0 || waited <= ROLLOUT);
            vacancies = vacancies.saturating_sub(usize::from(replica_answers));
            all.push(Missing { replica_answers, ..unknown(&member.address, "", listing.since, &member.problem) });
        }
        all
    }

    /// Reports slots that no store has announced yet, with the address of a store that should do so. Stores announce a
    /// slot when they have loaded its blocks. Slots that were announced before are reported with their labels.
    fn unloaded(&self, live: &Announcements<'_>, criteria: &EndpointCriteria<'_>, now: SystemTime) -> Vec<Missing> {
        let mut groups: BTreeMap<&str, (Slots, &str, u32)> = BTreeMap::new();
        for (address, info) in live.all.iter().filter(|(address, _)| criteria.matches_address(address)) {
            let Some(shards) = &info.shards else { continue };
            let count = shards.slots.len();
            let (all, slowest, least) = groups.entry(&shards.group).or_insert((Slots::NONE, address, count));
            *all = all.union(shards.slots);
            if count < *least {
                (*slowest, *least) = (address, count);
            }
        }
        let mut unloaded = Vec::new();
        for (group, (announced, slowest, _)) in groups.into_iter().filter(|(_, (all, ..))| *all != Slots::ALL) {
            let expected = self.records().filter(|record| self.is_expected(record, now));
            let recorded = expected.filter_map(|record| record.shards.as_ref());
            let known = recorded.filter(|(other, _)| other == group).map(|(_, slots)| *slots);
            let slots = Slots::ALL.difference(known.fold(announced, Slots::union));
            if !slots.is_empty() {
                let problem = format!("{} of {} parts of its bucket are not loaded yet", slots.len(), Slots::COUNT);
                let since = self.listed.get(slowest).map_or(now, |listing| listing.since);
                let component = live.at(slowest).map_or(Component::STORE, |info| &info.component);
                unloaded.push(unknown(slowest, component, since, &problem));
            }
        }
        unloaded
    }
}
