//! Remembers the senders of which answers say that one agent is silent. Rules share their queries, so not each rule sees that info.

use super::missing_input::MissingInput;
use farview_rules::Pattern;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A silence is over if no answer has mentioned it for this time.
const REMEMBERED_FOR: Duration = Duration::from_secs(30);

/// For each sender, the time up to which all of its agents have delivered in ms, and the time of the last answer about it.
#[derive(Default)]
pub(crate) struct SilentAgents(Mutex<BTreeMap<Pattern, (i64, Instant)>>);

impl SilentAgents {
    pub(super) fn add(&self, infos: Vec<MissingInput>) {
        let entry = |info: MissingInput| Some((info.pattern, (info.complete_until?, Instant::now())));
        self.0.lock().extend(infos.into_iter().filter_map(entry));
    }

    /// Returns the senders, each with the time up to which all of its agents have delivered, in ms.
    pub(crate) fn senders(&self) -> Vec<(Pattern, i64)> {
        let mut all = self.0.lock();
        all.retain(|_, (_, mentioned)| mentioned.elapsed() < REMEMBERED_FOR);
        all.iter().map(|(sender, (since, _))| (sender.clone(), *since)).collect()
    }
}
