//! Tells the doctor about each step between the rule files and Alertmanager.

use crate::clock::now;
use crate::group::Shared;
use crate::results::probe::{Probe, Sighting};
use crate::status::{Board, Files};
use farview_facts::ruler::{NAME_HEADER, Ruler, UNSEEN_HEADER, VISIBILITY_INTERVAL};
use farview_facts::{Inquiry, Reporter};
use farview_model::Labels;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::sleep;
use xxhash_rust::xxh64::xxh64;

/// Maximum number of alerting rules in a report.
const MAX_HASHES: usize = 256;

pub(crate) struct Facts {
    pub(crate) shared: Arc<Shared>,
    pub(crate) board: watch::Receiver<Arc<Board>>,
    pub(crate) files: watch::Receiver<Files>,
    pub(crate) name: String,
    /// The time since which queries do not return the stored results, in ms.
    pub(crate) unseen_since: Mutex<Option<i64>>,
}

impl Facts {
    pub(crate) fn report_to(self: &Arc<Self>, reporter: &Reporter) {
        let this = Arc::clone(self);
        reporter.add("the query services and Alertmanagers", move |inquiry| Arc::clone(&this).report(inquiry));
    }

    async fn report(self: Arc<Self>, inquiry: Arc<Inquiry>) {
        let shared = &self.shared;
        let board = Arc::clone(&self.board.borrow());
        let files = self.files.borrow().clone();
        let own = board
            .book
            .rules
            .iter()
            .zip(&board.rules)
            .filter(|(entry, status)| status.is_some() && entry.rule.alerting.is_some());
        let text = own.map(|(entry, _)| format!("{} {} {:?}", entry.rule.name, entry.rule.query, entry.rule.labels));
        let mut alerting_rules: Vec<u32> = text.map(|text| xxh64(text.as_bytes(), 0) as u32).collect();
        alerting_rules.sort_unstable();
        alerting_rules.truncate(MAX_HASHES);
        inquiry.own(|own| {
            own.failed_rules = board.failed_rules();
            own.invalid.extend(files.error.iter().flat_map(|error| error.lines()).map(str::to_owned));
        });
        let (query_services, alertmanagers) = tokio::join!(shared.client.try_all(), shared.notifier.try_all());
        let ruler = Ruler {
            name: self.name.clone(),
            unmatched: files.unmatched,
            rules: board.book.rules.len(),
            alerting_rules,
            alert_labels: shared.notifier.labels(&Labels::empty()).unwrap_or_default().to_map(),
            query_services,
            stalled_groups: board.stalled_groups(now()),
            failing_destinations: shared.output.problems(),
            unseen_since: *self.unseen_since.lock(),
            alertmanagers,
        };
        inquiry.own(|own| own.ruler = Some(ruler));
    }

    /// Looks for the progress of the groups in the query services, also if no rule reads results. Does not return.
    pub(crate) async fn watch_results(&self) {
        let shared = &self.shared;
        let mut absent_since = None;
        loop {
            let progress = shared.last_progress.lock().clone();
            let probe =
                progress.as_ref().and_then(|(_, sample)| Probe::of(std::slice::from_ref(sample), &shared.output));
            if let Some((ticket, _)) = progress {
                shared.output.stored(ticket).await;
            }
            sleep(VISIBILITY_INTERVAL).await;
            let Some((probe, (_, sample))) = probe.zip(progress) else { continue };
            let header = if self.unseen_since.lock().is_some() { UNSEEN_HEADER } else { NAME_HEADER };
            let sighting = probe.ask(&shared.client, false, Some((header, &self.name))).await;
            shared.output.note_probe(sample.t, matches!(sighting, Sighting::Found | Sighting::Relabelled));
            match sighting {
                // A query service may need some time to discover a new ruler.
                Sighting::Absent if absent_since.is_none() => absent_since = Some(now()),
                Sighting::Absent => *self.unseen_since.lock() = absent_since,
                Sighting::Found | Sighting::Relabelled => (absent_since, *self.unseen_since.lock()) = (None, None),
                Sighting::Unknown => {}
            }
        }
    }
}
