//! Finds out when queries have the results of a rule, so that the rules that read them can go on. While the destination
//! fails, nobody waits: the readers then send the [kept](crate::status::kept) results along with their queries.

use super::scope::Shared;
use crate::results::old_series::OldSeries;
use crate::results::output::Ticket;
use crate::results::probe::{Probe, Sighting};
use farview_rules::Sample;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Maximum time to wait for results. Afterwards, each pass asks once.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// Time after which rules no longer wait for stored results that queries do not return.
const MAX_UNSEEN: Duration = Duration::from_secs(20);
/// Time for which a successful probe shows that the query service reads the destination.
const TRUSTED_FOR: Duration = Duration::from_mins(5);
/// Time for which the same results are looked for while nobody waits for them.
const RENEW_AFTER: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct Visibility {
    pending: Option<Box<Pending>>,
    /// The time of the last probe that found the results.
    seen_at: Option<Instant>,
    is_relabelled: bool,
    /// The time since which stored results are not found, and a probe for some of them.
    unseen: Option<Box<(Instant, Probe)>>,
}

struct Pending {
    ticket: Ticket,
    /// That for the last results. If these are only stale markers, that for the samples before them comes first.
    probes: Vec<Probe>,
    /// Whether they fill a gap. Other results of their metric may already be stored for these times.
    is_past: bool,
    queued: Instant,
    /// Whether a rule reads the results at once. Otherwise it does so an interval later.
    is_urgent: bool,
    /// Whether they end series with earlier labels. The kept results cannot hide these.
    ends_old_series: bool,
}

impl Visibility {
    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    pub(super) fn is_unseen(&self) -> bool {
        self.unseen.as_ref().is_some_and(|unseen| unseen.0.elapsed() > MAX_UNSEEN)
    }

    /// Queues samples of one time.
    pub(super) fn store(
        &mut self,
        shared: &Shared,
        samples: Vec<Sample>,
        ended: Option<OldSeries>,
        is_past: bool,
        is_urgent: bool,
    ) {
        let is_urgent = is_urgent || self.pending.as_ref().is_some_and(|before| before.is_urgent);
        // A search that was interrupted has to go on, or its results would count as unseen.
        let is_trusted = self.unseen.is_none() && self.seen_at.is_some_and(|time| time.elapsed() < TRUSTED_FOR);
        // The members of a journal tell when they have the samples. A probe would reach only one of the two owners of each series.
        let needs_probe = !is_trusted || is_urgent && shared.history.recent.is_none();
        let probe = needs_probe.then(|| Probe::of(&samples, &shared.output)).flatten();
        let waiting = self.pending.as_ref().filter(|before| before.ends_old_series);
        let ends_old_series = waiting.is_some() || ended.as_ref().is_some_and(|old| !old.markers.is_empty());
        // During an outage, each evaluation would wait for the same markers again.
        let queued = waiting.map_or_else(Instant::now, |before| before.queued);
        if let Some(ticket) = shared.output.replace(samples, ended, is_past) {
            let earlier = self.pending.take().into_iter().flat_map(|before| before.probes).find(Probe::has_samples);
            // A series is absent too while none of its samples has arrived.
            let earlier = earlier.filter(|_| probe.as_ref().is_some_and(|probe| !probe.has_samples()));
            let probes = earlier.into_iter().chain(probe).collect();
            self.pending = Some(Box::new(Pending { ticket, probes, is_past, queued, is_urgent, ends_old_series }));
        }
    }

    /// Waits a limited time until queries have the queued samples.
    pub(super) async fn wait(&mut self, shared: &Shared) {
        let Some(pending) = self.pending.as_deref() else { return };
        let deadline = pending.queued + MAX_WAIT;
        let probes = pending.probes.clone();
        let is_past = pending.is_past;
        let is_behind = || shared.output.is_behind() && !pending.ends_old_series;
        if !is_behind() && timeout_at(deadline, shared.output.stored(pending.ticket)).await.is_err() && !is_behind() {
            return;
        }
        if is_behind() {
            self.pending = None;
            return;
        }
        match &shared.history.recent {
            Some(recent) if pending.is_urgent => recent.catch_up(pending.ticket, &shared.output).await,
            Some(recent) if !recent.is_divided => recent.journal.read_soon(),
            _ => {}
        }
        for probe in probes {
            // The name of the metric alone would find the other results at once.
            self.is_relabelled &= !is_past;
            if !self.look_for(probe, deadline, shared).await {
                return;
            }
        }
        self.pending = None;
    }

    /// Returns whether the readers can go on.
    async fn look_for(&mut self, probe: Probe, deadline: Instant, shared: &Shared) -> bool {
        loop {
            // New results would never be found in a destination that is merely slow.
            let overdue = self.unseen.as_ref().filter(|_| self.is_unseen()).map(|unseen| &unseen.1);
            let is_renewed = overdue.is_some_and(|overdue| overdue.created.elapsed() > RENEW_AFTER);
            let is_relabelled = self.is_relabelled && self.seen_at.is_some_and(|time| time.elapsed() < TRUSTED_FOR);
            match overdue.unwrap_or(&probe).ask(&shared.client, is_relabelled, None).await {
                sighting @ (Sighting::Found | Sighting::Relabelled) => {
                    (self.seen_at, self.is_relabelled) = (Some(Instant::now()), sighting == Sighting::Relabelled);
                    if self.unseen.take().is_none_or(|unseen| unseen.0.elapsed() <= MAX_UNSEEN) {
                        return true;
                    }
                    continue;
                }
                Sighting::Absent | Sighting::Unknown => {}
            }
            let unseen = self.unseen.get_or_insert_with(|| Box::new((Instant::now(), probe.clone())));
            if is_renewed {
                unseen.1 = probe.clone();
            }
            if self.is_unseen() || Instant::now() >= deadline {
                return self.is_unseen();
            }
            sleep((probe.created.elapsed() / 2).clamp(Duration::from_millis(30), Duration::from_millis(300))).await;
        }
    }
}
