//! Remembers the senders of which answers say that one agent is silent. Rules share their queries, so not each rule sees that info.

use super::missing_input::MissingInput;
use farview_rules::Pattern;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A silence is over if no answer has mentioned it for this time.
const REMEMBERED_FOR: Duration = Duration::from_secs(30);

struct Silence {
    /// The time up to which all agents have delivered, in ms.
    since: i64,
    /// The time at which the series have gone on without their backlog, in ms. Only an answer for later times names it.
    until: Option<i64>,
    /// The time of the last answer about it.
    mentioned: Instant,
}

#[derive(Default)]
pub(crate) struct SilentAgents(Mutex<BTreeMap<Pattern, Silence>>);

impl SilentAgents {
    pub(super) fn add(&self, infos: Vec<(MissingInput, i64)>) {
        let mut all = self.0.lock();
        for (info, until) in infos {
            let Some(since) = info.complete_until else { continue };
            let known = all.get(&info.pattern);
            let end = Some(until).filter(|until| *until < i64::MAX);
            // A sender can have a gap beside series that have stopped. The search needs the time of these.
            let since = known.filter(|_| end.is_some()).map_or(since, |silence| silence.since);
            let until = end.max(known.and_then(|silence| silence.until));
            all.insert(info.pattern, Silence { since, until, mentioned: Instant::now() });
        }
    }

    /// Returns the end of the gap that the series of a sender have, in ms. A gap is filled if no answer has mentioned it since a query for
    /// these series was `sent`.
    pub(crate) fn end_of_gap(&self, sender: &Pattern, sent: Option<Instant>) -> Option<i64> {
        self.0.lock().get(sender).filter(|silence| Some(silence.mentioned) >= sent)?.until
    }

    /// Returns the senders, each with the time up to which all of its agents have delivered, in ms.
    pub(crate) fn senders(&self) -> Vec<(Pattern, i64)> {
        let mut all = self.0.lock();
        all.retain(|_, silence| silence.mentioned.elapsed() < REMEMBERED_FOR);
        all.iter().map(|(sender, silence)| (sender.clone(), silence.since)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_gap_does_not_count_for_a_later_query_whose_answer_has_not_mentioned_it() {
        let agents = SilentAgents::default();
        let info = MissingInput { complete_until: Some(1_000), ..MissingInput::of("west", "gap") };
        let before = Instant::now();
        agents.add(vec![(info.clone(), 9_000)]);
        tokio::time::advance(Duration::from_secs(1)).await;
        let ends = [None, Some(before), Some(Instant::now())].map(|sent| agents.end_of_gap(&info.pattern, sent));
        assert_eq!(ends, [Some(9_000), Some(9_000), None]);
    }
}
