//! Follows the backlog that a sender has kept after a refused request, whether it sends `up` or not.
//!
//! Some series of the refused requests show how far the sender has come. The bucket may be away, so it cannot keep these backlogs across a
//! restart. They are in a file instead. If the disk is lost too, a query service hands them to the next members. These choose the series again.
//!
//! For example, the bucket fails at 12:00, and the receiver is restarted at 12:05. The bucket returns at 12:10. Answers have a warning until
//! the sender has delivered the ten minutes.
//!
//! The invariant: a backlog ends only if its sender has caught up, or has made no progress while this member could accept it.

use super::is_rule_result;
use super::times::{DROPPED_AFTER, MIN_PAUSE};
use super::{Deliveries, MAX_FOLLOWED, MAX_SENDERS, Sampled};
use farview_head::record::{self, RecordWriter, SeriesId};
use farview_head::{Head, SeriesRef};
use farview_model::{Labels, Matcher, Slots, TimeRange};
use farview_storeapi::{RefusedSamples, SenderInfo};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// A sender has caught up if its samples are at most this much older than they were before the refusal, in ms.
const CAUGHT_UP_WITHIN: i64 = 5_000;
/// Time without progress after which a backlog is over if the refused samples have arrived, in ms.
const IDLE_FOR: i64 = 20_000;
/// The name of the [`BacklogFile`] in `--tsdb.path`.
const FILE_NAME: &str = "farview-backlogs.json";

/// Some series of a sender, with their external labels.
type Followed = BTreeSet<(Labels, SeriesId)>;

/// The samples that a sender has kept after a refusal. Times are in ms.
pub(super) struct Backlog {
    series: Followed,
    pub(super) refused: RefusedSamples,
    pub(super) arrived_until: i64,
    /// The time of the last refusal or progress. It is `None` until this member can follow a backlog of another process.
    active: Option<i64>,
}

impl Backlog {
    /// Reads the progress. Returns whether samples are still outstanding.
    fn update(&mut self, head: &Head, slots: Slots, now: i64) -> bool {
        let Some(active) = &mut self.active else {
            self.active = (!slots.is_empty()).then_some(now);
            return true;
        };
        let last = self.series.iter().filter_map(|(external, id)| head.stream(external)?.last_sample(id)).max();
        if let Some(last) = last.filter(|last| *last > self.arrived_until) {
            self.arrived_until = last;
            *active = now;
        }
        let is_behind = now - self.arrived_until > self.refused.usual_delay + CAUGHT_UP_WITHIN;
        match self.arrived_until >= self.refused.until {
            true => is_behind && now - *active < IDLE_FOR,
            false => now - *active < DROPPED_AFTER,
        }
    }
}

impl Deliveries {
    /// Records a request that arrived at a time and was refused or held up. This member holds the series of `slots`.
    pub(crate) fn note_backlog(&self, series: Vec<Sampled>, slots: Slots, arrived: i64, now: i64) {
        let mut backlogs = self.backlogs.lock();
        for Sampled { external, key, times } in series.into_iter().filter(|_| self.sender_labels.is_some()) {
            let sender = self.sender(&external, record::labels(&key).unwrap_or_default().iter());
            let has_room = backlogs.len() < MAX_SENDERS || backlogs.contains_key(&sender);
            if !has_room || !slots.contains(RecordWriter::new(&external).slot(&key)) {
                continue;
            }
            let backlog = backlogs.entry(sender).or_insert(Backlog {
                series: BTreeSet::new(),
                refused: RefusedSamples { began: now, until: times.maxt, usual_delay: (arrived - times.maxt).max(0) },
                arrived_until: times.mint - 1,
                active: Some(now),
            });
            backlog.active = backlog.active.map(|_| now);
            if backlog.series.len() < MAX_FOLLOWED {
                backlog.refused.until = backlog.refused.until.max(times.maxt);
                backlog.series.insert((external, record::id(&key)));
            }
        }
    }

    /// Continues a backlog that another process has announced. Returns whether it is new to this one.
    pub(crate) fn resume_backlog(&self, sender: &SenderInfo) -> bool {
        let Some((refused, arrived_until)) = sender.refused.zip(sender.backlog_after) else { return false };
        let mut backlogs = self.backlogs.lock();
        let is_valid = [refused.began, refused.until, refused.usual_delay, arrived_until]
            .iter()
            .all(|time| time.unsigned_abs() < 1 << 62);
        let has_room = self.sender_labels.is_some() && backlogs.len() < MAX_SENDERS;
        let is_new = is_valid && has_room && !backlogs.contains_key(&sender.labels);
        if is_new {
            let backlog = Backlog { series: BTreeSet::new(), refused, arrived_until, active: None };
            backlogs.insert(sender.labels.clone(), backlog);
        }
        is_new
    }

    /// Reads the progress of the backlogs from the series in `slots`, and removes those that are over.
    pub(super) fn update_backlogs(&self, head: &Head, slots: Slots, now: i64) {
        let mut backlogs = self.backlogs.lock();
        for (sender, backlog) in backlogs.iter_mut().filter(|(_, backlog)| backlog.series.is_empty()) {
            backlog.series = self.running_series(sender, head, slots, backlog.arrived_until - MIN_PAUSE);
        }
        backlogs.retain(|_, backlog| backlog.update(head, slots, now));
    }

    /// Returns some series of a sender that have a sample from a time on, in ms, and no stale marker.
    fn running_series(&self, sender: &Labels, head: &Head, slots: Slots, since: i64) -> Followed {
        let mut found = Followed::new();
        for stream in head.streams() {
            let external = stream.external();
            if !sender.includes(&self.sender(external, std::iter::empty())) {
                continue;
            }
            let own = self.sender_labels.iter().flatten().filter(|name| external.get(name).is_none());
            let matchers = Vec::from_iter(own.map(|name| Matcher::equal(name, sender.get(name).unwrap_or_default())));
            let selection = stream.select(&matchers, TimeRange::new(since, i64::MAX), slots);
            let is_running = |series: &SeriesRef<'_>| !series.has_ended() && !is_rule_result(series.metric_name());
            let running = selection.iter().filter(is_running).take(MAX_FOLLOWED - found.len());
            found.extend(running.map(|series| (external.clone(), series.id())));
        }
        found
    }
}

/// An entry of the [`BacklogFile`].
#[derive(PartialEq, Serialize, Deserialize)]
struct Entry {
    labels: BTreeMap<String, String>,
    refused: RefusedSamples,
    arrived_until: i64,
}

/// The file with the backlogs of a member. It exists only while there are any.
pub(crate) struct BacklogFile {
    path: PathBuf,
    /// The entries that it was last given.
    entries: Vec<Entry>,
}

impl BacklogFile {
    /// Reads the file in a folder, and lets `deliveries` continue its backlogs.
    pub(crate) fn read(folder: &Path, deliveries: &Deliveries) -> Self {
        let path = folder.join(FILE_NAME);
        let read = std::fs::read(&path).and_then(|text| Ok(serde_json::from_slice::<Vec<Entry>>(&text)?));
        if let Some(error) = read.as_ref().err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(path = %path.display(), %error, "cannot read which senders have a backlog, so answers may not mention them");
            drop(std::fs::remove_file(&path));
        }
        let entries = read.unwrap_or_default();
        for entry in &entries {
            deliveries.resume_backlog(&SenderInfo {
                labels: Labels::from_pairs(&entry.labels),
                refused: Some(entry.refused),
                backlog_after: Some(entry.arrived_until),
                ..SenderInfo::default()
            });
        }
        Self { path, entries }
    }

    /// Writes the backlogs if they have changed. It blocks the thread.
    pub(crate) fn update(&mut self, deliveries: &Deliveries) {
        let entry = |(labels, backlog): (&Labels, &Backlog)| Entry {
            labels: labels.to_map(),
            refused: backlog.refused,
            arrived_until: backlog.arrived_until,
        };
        let entries = Vec::from_iter(deliveries.backlogs.lock().iter().map(entry));
        if entries == self.entries {
            return;
        }
        let is_first = self.entries.is_empty();
        self.entries = entries;
        let written = match self.entries.is_empty() {
            true => std::fs::remove_file(&self.path),
            false => farview_mapped::replace(&self.path, &serde_json::to_vec(&self.entries).unwrap_or_default()),
        };
        // A full disk would otherwise be logged every second.
        if let Some(error) = written.err().filter(|_| is_first) {
            tracing::warn!(path = %self.path.display(), %error, "cannot write which senders have a backlog");
        }
    }
}
