//! Decides whether a query service can know that the data which a warning names are complete. If it can, the warning is a failure.

use crate::notices::{Notice, Subject};
use crate::service::Service;
use crate::world::World;
use farview_model::TimeRange;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Time in which the services have to notice the end of a fault, ms. Jumps of the clock do not count.
const RECOVERY: i64 = 30_000;

/// The faults that a query service may still know of.
#[derive(Default)]
pub(crate) struct RecentFaults {
    /// The uptime at which each subject last had a fault.
    subjects: BTreeMap<Subject, i64>,
    /// The uptime at which each store, receiver or query service was last starting, stopping, slow or cut off.
    machines: BTreeMap<IpAddr, (Subject, i64)>,
    /// Addresses that have left while their subject had a fault. A query service cannot know that others have their data.
    pub(crate) undeclared: Vec<(Subject, String)>,
}

impl RecentFaults {
    /// Records that a service is impaired at present.
    pub(crate) fn add(&mut self, subject: Subject, service: &Service, uptime: i64) {
        self.machines.insert(service.ip, (subject, uptime));
    }

    /// Records a change of external labels. Until its next probe, a query service refuses the series of that sidecar.
    pub(crate) fn add_relabelled(&mut self, replica: &str, uptime: i64) {
        self.subjects.insert(Subject::Sidecar(replica.to_owned()), uptime);
    }

    pub(crate) fn has(&self, subject: &Subject, uptime: i64) -> bool {
        self.subjects.get(subject).is_some_and(|last| uptime - last <= RECOVERY)
    }

    /// Returns whether another member of the same kind is impaired.
    pub(crate) fn has_other(&self, subject: &Subject, member: &Service, uptime: i64) -> bool {
        self.machines.iter().any(|(ip, (of, last))| *ip != member.ip && of == subject && uptime - last <= RECOVERY)
    }

    /// Returns whether any store, receiver or query service is impaired.
    fn has_machines(&self, uptime: i64) -> bool {
        self.machines.values().any(|(_, last)| uptime - last <= RECOVERY)
    }
}

impl World {
    /// Records the present faults.
    pub(crate) fn note_faults(&mut self) {
        let uptime = self.site.clock.uptime();
        let recent_faults = &mut self.recent_faults;
        let services = &self.services;
        for server in self.servers.iter().filter(|server| server.has_recent_fault()) {
            recent_faults.subjects.insert(Subject::Sidecar(server.record.replica.clone()), uptime);
        }
        let groups = [Subject::Stores, Subject::Receivers, Subject::Queries];
        for (subject, members) in groups.into_iter().zip([&services.stores, &services.receivers, &services.queries]) {
            members.iter().filter(|it| it.is_impaired()).for_each(|it| recent_faults.add(subject.clone(), it, uptime));
            let impaired =
                recent_faults.machines.values().filter(|(of, last)| *of == subject && uptime - last <= RECOVERY);
            // All data are in two members. After both were impaired, the fault counts until both are back.
            let enough =
                if recent_faults.has(&subject, uptime) && members.iter().any(Service::is_impaired) { 1 } else { 2 };
            if impaired.count() >= members.len().min(enough)
                || members.iter().any(|member| member.line.fault().is_some())
                || recent_faults.undeclared.iter().any(|(of, _)| *of == subject)
            {
                recent_faults.subjects.insert(subject, uptime);
            }
        }
    }

    /// Returns whether a query service cannot know that it has all data that a warning names in the requested range.
    pub(crate) fn may_be_missing(&self, warning: &Notice<'_>, requested: TimeRange) -> bool {
        let uptime = self.site.clock.uptime();
        let has = |subject: &Subject| self.recent_faults.has(subject, uptime);
        match &warning.subject {
            Subject::Unknown => self.recent_faults.has_machines(uptime) || self.recent_faults.subjects.keys().any(has),
            // Retention and a loss look the same.
            Subject::Stores if warning.text.contains("no longer announces") => self.compactors.kept_from(2) > 0,
            Subject::Sidecar(replica) if !has(&Subject::Stores) && warning.text.contains(" is missing for ") => {
                let server = self.servers.iter().find(|server| server.record.replica == *replica).unwrap();
                let known = self.compactors.recognizable(server.uploaded_completely());
                let mut named = warning.data.iter().map(|(labels, range)| (labels, range.intersect(requested)));
                has(&warning.subject)
                    && named.any(|(labels, range)| *labels != server.labels() || range.intersect(known) != range)
            }
            subject => has(subject),
        }
    }
}
