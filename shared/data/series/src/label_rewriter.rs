//! Adds external labels to series and removes replica labels, keeps the series sorted, and buffers as little as
//! possible.
//!
//! Prometheus and block indexes return series sorted by their own labels. Adding the same labels to all series changes
//! that order only if one label set is a prefix of another: `{a}` sorts before `{a,b}`, but `{a,z}` sorts after
//! `{a,b,z}`. Such a prefix has to wait until the longer label sets have been sent ([`Order::Added`]). If series have
//! own labels that are removed or overridden, all series that agree in the labels before the first such label must be
//! sorted again ([`Order::Replaced`]). If labels are removed and none is added, a series may sort before any series
//! that was already seen, and the whole response is buffered ([`Order::Unsorted`]). Buffered series are charged to a
//! memory budget.
//!
//! The removed labels are recorded as the [`Source`] of the chunks. Series that differ only in a label that an external
//! label overrides become one series although they are not replicas; [`LabelRewriter::clashes`] reports this.

use crate::{AggrChunk, ChunkSeries, Source};
use farview_model::{Budget, BudgetExceeded, Labels, Reservation};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The effect of relabelling on the order of the series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    /// The order does not change.
    Kept,
    /// Labels are added that no series has.
    Added,
    /// Labels are added, and series may have labels that are overridden or removed.
    Replaced,
    /// Labels are removed and none is added.
    Unsorted,
}

/// Adds external labels to series and restores their order.
#[derive(Debug)]
pub struct LabelRewriter {
    /// All external labels. In remote read, Prometheus adds them itself without sorting again, so they do not show
    /// which labels a series has of its own.
    merged: Labels,
    /// The external labels to add to the series in the response.
    external: Labels,
    /// Own labels that are removed from a series: replica labels, and labels that external labels override.
    dropped: Vec<String>,
    order: Order,
    /// Names of labels are compared with this one to decide which series must be buffered.
    bound: String,
    /// Buffered series, in runs with equal leading labels. The leading labels of each run start with those of the run
    /// below it.
    stack: Vec<Run>,
    held: Reservation,
    /// Whether Prometheus has already added the external labels, as it does in remote read.
    is_merged: bool,
    /// Names of external labels that also exist as own labels of series.
    own_names: Vec<String>,
    /// Source for chunks of series without removed labels of their own.
    source: Arc<Source>,
    /// Whether a chunk of such a series may contain samples of several replicas. It then has no source.
    has_merged_replicas: bool,
    /// The most recently created source of a series with removed labels. The next series often has the same one.
    last_source: Option<Arc<Source>>,
    /// External labels that merged series which are not replicas.
    clashes: BTreeSet<String>,
}

#[derive(Debug)]
struct Run {
    leading: Labels,
    /// Each series with those of its own labels that external labels override.
    series: Vec<(ChunkSeries, Labels)>,
}

/// The series cannot be relabelled in the correct order.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LabelRewriteError {
    /// The buffered series exceed the memory budget.
    #[error("restoring the order of the series: {0}")]
    Budget(#[from] BudgetExceeded),
    /// Prometheus added other external labels than expected.
    #[error(
        "the external labels of Prometheus are no longer {0}, or a new label of its series has one of these names: retry the request"
    )]
    Changed(Labels),
    /// A label appeared in Prometheus after its label names were read.
    #[error("Prometheus has a new label {0:?} with the name of an external label or replica label: retry the request")]
    NewLabel(String),
}

impl LabelRewriter {
    /// Adds the labels of `external`, except those named in `without`, to every series. A series' own labels with any
    /// of these names are removed. `has_label` returns whether any series has a label with that name.
    pub fn new(
        external: &Labels,
        without: &[String],
        has_label: impl Fn(&str) -> bool,
        budget: &Arc<Budget>,
    ) -> Result<Self, BudgetExceeded> {
        let added = external.without(|name| without.iter().any(|label| label == name));
        let mut dropped: Vec<String> = external.iter().map(|(name, _)| name.to_owned()).collect();
        dropped.extend(without.iter().cloned());
        dropped.sort_unstable();
        dropped.dedup();
        let replaced = dropped.iter().any(|name| has_label(name));
        let order = match (replaced, added.is_empty()) {
            (false, true) => Order::Kept,
            (false, false) => Order::Added,
            (true, false) => Order::Replaced,
            (true, true) => Order::Unsorted,
        };
        let bound = match order {
            Order::Added => added.iter().map(|(name, _)| name).last(),
            Order::Replaced => dropped.first().map(String::as_str),
            Order::Kept | Order::Unsorted => None,
        };
        let bound = bound.unwrap_or_default().to_owned();
        Ok(Self {
            merged: external.clone(),
            external: added,
            dropped,
            order,
            bound,
            stack: Vec::new(),
            held: budget.reserve(0)?,
            is_merged: false,
            own_names: external
                .iter()
                .map(|(name, _)| name)
                .filter(|name| has_label(name))
                .map(str::to_owned)
                .collect(),
            source: Arc::new(Source {
                replica: external.only(|name| without.iter().any(|label| label == name)),
                ..Source::default()
            }),
            has_merged_replicas: false,
            last_source: None,
            clashes: BTreeSet::new(),
        })
    }

    /// Marks the data as downsampled to windows of `resolution` ms.
    pub fn with_resolution(mut self, resolution: i64) -> Self {
        self.source = Arc::new(Source { resolution, ..Source::clone(&self.source) });
        self
    }

    /// Gives the source of the chunks a name, in place of that of the endpoint.
    pub fn with_source_name(mut self, name: &str) -> Self {
        self.source = Arc::new(Source { endpoint: name.to_owned(), ..Source::clone(&self.source) });
        self
    }

    /// Declares whether a receiver of Thanos has stored the samples.
    pub fn of_thanos_receiver(mut self, is_of_thanos_receiver: bool) -> Self {
        self.source = Arc::new(Source { is_of_thanos_receiver, ..Source::clone(&self.source) });
        self
    }

    /// Declares that a chunk may contain samples of several replicas, because they were already combined.
    pub fn of_several_replicas(mut self) -> Self {
        self.has_merged_replicas = true;
        self
    }

    fn common_source(&self) -> Option<Arc<Source>> {
        (!self.has_merged_replicas).then(|| Arc::clone(&self.source))
    }

    /// Returns a message for each external label that merged series which are not replicas.
    pub fn clashes(&self) -> impl Iterator<Item = String> {
        self.clashes.iter().filter(|name| !self.source.names_receiver(name)).map(|name| {
            let value = self.merged.get(name).unwrap_or_default();
            format!("series that differ only in the label {name:?} were merged, because the external label {name}={value:?} overrides it")
        })
    }

    /// Returns the source of a series from which own labels were removed.
    fn source_of(&mut self, lost: &Labels) -> Option<Arc<Source>> {
        let source = (!lost.is_empty()).then_some(&self.source)?;
        let replica = source.replica_with(lost, &self.merged);
        if self.last_source.as_ref().is_none_or(|last| last.replica != replica) {
            self.last_source = Some(Arc::new(Source { replica, ..Source::clone(source) }));
        }
        self.last_source.clone()
    }

    /// Requires every series to have the external labels already. Prometheus then confirms for each series which
    /// external labels it uses, so that no sample is returned under old labels after they have changed.
    pub fn expect_merged(mut self) -> Self {
        self.is_merged = true;
        self
    }

    fn check_merged(&self, labels: &Labels) -> Result<(), LabelRewriteError> {
        let fits = |(name, value): (&str, &str)| match labels.get(name) {
            Some(own) => own == value || self.own_names.iter().any(|label| label == name),
            None => false,
        };
        if self.merged.iter().all(fits) { Ok(()) } else { Err(LabelRewriteError::Changed(self.merged.clone())) }
    }

    /// Fast path for most series: returns the labels of a series that already has its external labels and is certain to
    /// be next in the order. Only replica labels are removed from it.
    fn unbuffered_labels(&self, labels: &Labels) -> Option<Labels> {
        if self.order != Order::Added || !self.stack.is_empty() {
            return None;
        }
        let mut last = "";
        let mut merged = 0;
        let mut is_expected = true;
        let kept = labels.without_pairs(|name, value| {
            if !self.dropped.iter().any(|label| label == name) {
                last = name;
                return false;
            }
            merged += 1;
            is_expected &= self.merged.get(name) == Some(value);
            self.external.get(name).is_none()
        });
        // A label set without a label after the bound may still have to wait for longer ones.
        (is_expected && merged == self.merged.len() && *last > *self.bound).then_some(kept)
    }

    /// Adds a series as Prometheus returned it. Appends the series that are certain to come next to `out`.
    pub fn push(&mut self, mut series: ChunkSeries, out: &mut Vec<ChunkSeries>) -> Result<(), LabelRewriteError> {
        series.chunks.iter_mut().for_each(|chunk| chunk.source = self.common_source());
        if self.is_merged {
            if let Some(labels) = self.unbuffered_labels(&series.labels) {
                out.push(ChunkSeries { labels, chunks: series.chunks });
                return Ok(());
            }
            self.check_merged(&series.labels)?;
        }
        let is_dropped = |name: &str| self.dropped.iter().any(|label| label == name);
        if self.order == Order::Added && self.stack.is_empty() {
            let is_kept = |name: &&[u8]| self.dropped.iter().all(|label| label.as_bytes() != *name);
            let last = series.labels.names().try_fold(&[][..], |_, name| Some(name).filter(is_kept));
            // With a label after the added ones, a series need not wait for longer label sets.
            if last.is_some_and(|last| last > self.bound.as_bytes()) {
                out.push(ChunkSeries { labels: series.labels.with(&self.external), chunks: series.chunks });
                return Ok(());
            }
        }
        let labels = series.labels.without_pairs(|name, value| self.merged.get(name) == Some(value));
        let series = ChunkSeries { labels, chunks: series.chunks };
        if matches!(self.order, Order::Kept | Order::Added)
            && let Some((name, _)) = series.labels.iter().find(|(name, _)| is_dropped(name))
        {
            return Err(LabelRewriteError::NewLabel(name.to_owned()));
        }
        if self.order == Order::Kept {
            out.push(series);
            return Ok(());
        }
        let own = series.labels.without(is_dropped);
        let lost = series.labels.only(is_dropped);
        let leading =
            if self.order == Order::Unsorted { Labels::empty() } else { own.only(|name| *name < *self.bound) };
        while self.stack.last().is_some_and(|run| !is_prefix(&run.leading, &leading)) {
            self.flush_top(out);
        }
        // Adding labels keeps the order, except that a prefix of other label sets has to wait for them.
        let mut relabelled = ChunkSeries { labels: own.with(&self.external), chunks: series.chunks };
        if self.order == Order::Added
            && leading.len() < own.len()
            && self.stack.last().is_none_or(|run| run.leading != leading)
        {
            out.push(relabelled);
            return Ok(());
        }
        if let Some(source) = self.source_of(&lost) {
            relabelled.chunks.iter_mut().for_each(|chunk| chunk.source = Some(Arc::clone(&source)));
        }
        self.held.grow(relabelled.size_bytes() as u64)?;
        let series = (relabelled, lost.only(|name| self.merged.get(name).is_some()));
        match self.stack.last_mut() {
            Some(run) if run.leading == leading => run.series.push(series),
            _ => self.stack.push(Run { leading, series: vec![series] }),
        }
        Ok(())
    }

    /// Returns the labels to add and the source of all chunks, if nothing else changes. A reader can then do without the rewriter, if a
    /// [`NumberedMerge`](crate::numbered::NumberedMerge) restores the order.
    pub fn only_adds(&self) -> Option<(Labels, Option<Arc<Source>>)> {
        matches!(self.order, Order::Kept | Order::Added).then(|| (self.external.clone(), self.common_source()))
    }

    /// Appends the remaining buffered series.
    pub fn finish(&mut self, out: &mut Vec<ChunkSeries>) {
        while !self.stack.is_empty() {
            self.flush_top(out);
        }
    }

    fn flush_top(&mut self, out: &mut Vec<ChunkSeries>) {
        let Some(mut run) = self.stack.pop() else { return };
        let bytes: u64 = run.series.iter().map(|(series, _)| series.size_bytes() as u64).sum();
        // Shrinking a reservation cannot fail.
        let _ = self.held.resize(self.held.bytes().saturating_sub(bytes));
        run.series.sort_by(|(a, _), (b, _)| a.labels.cmp(&b.labels));
        let mut before = Labels::empty();
        for (series, overridden) in run.series {
            match out.last_mut() {
                Some(last) if last.labels == series.labels => {
                    let names = before.iter().chain(overridden.iter()).map(|(name, _)| name);
                    let differs = |name: &&str| before.get(name) != overridden.get(name);
                    self.clashes.extend(names.filter(differs).map(str::to_owned));
                    if is_same_time(&last.chunks, &series.chunks) {
                        self.clashes.extend(self.own_names.iter().cloned());
                    }
                    last.chunks.extend(series.chunks);
                    // Beside series that still have replica labels, the merged one may be a share of their samples. That needs a source.
                    for chunk in last.chunks.iter_mut().filter(|chunk| chunk.source.is_none()) {
                        chunk.source = Some(Arc::clone(&self.source));
                    }
                    last.chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
                }
                _ => out.push(series),
            }
            before = overridden;
        }
    }
}

/// Returns whether chunks with the same source overlap. The chunks of a series that was sent in pieces do not.
fn is_same_time(a: &[AggrChunk], b: &[AggrChunk]) -> bool {
    a.iter().any(|a| b.iter().any(|b| a.source == b.source && a.range().overlaps(b.range())))
}

/// Returns whether `longer` starts with all labels of `leading`.
fn is_prefix(leading: &Labels, longer: &Labels) -> bool {
    longer.as_bytes().starts_with(leading.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn series(labels: &Labels, n: i64) -> ChunkSeries {
        use crate::{AggrChunk, ChunkData};
        use farview_tsdb::{Chunk, Encoding};
        let data = ChunkData::Raw(Chunk { encoding: Encoding::Xor, data: vec![n as u8].into() });
        ChunkSeries { labels: labels.clone(), chunks: vec![AggrChunk { mint: n, maxt: n, data, source: None }] }
    }

    fn run(sets: &[Labels], external: &Labels, without: &[String]) -> (Vec<ChunkSeries>, u64) {
        let budget = Budget::root("test", 0);
        let has = |name: &str| sets.iter().any(|set| set.get(name).is_some());
        let mut relabel = LabelRewriter::new(external, without, has, &budget).unwrap();
        let mut out = Vec::new();
        for (n, set) in sets.iter().enumerate() {
            relabel.push(series(set, n as i64), &mut out).unwrap();
        }
        relabel.finish(&mut out);
        drop(relabel);
        assert_eq!(budget.used(), 0);
        (out, budget.peak())
    }

    fn arb_sets() -> impl Strategy<Value = Vec<Labels>> {
        let set = proptest::collection::btree_map("[a-f]", "[xyz]", 1..5).prop_map(Labels::from_pairs);
        proptest::collection::btree_set(set, 0..60).prop_map(|sets| sets.into_iter().collect())
    }

    fn arb_labels(names: &'static str) -> impl Strategy<Value = Labels> {
        proptest::collection::btree_map(names, "[xyz]", 0..3).prop_map(Labels::from_pairs)
    }

    proptest! {
        #[test]
        fn the_result_equals_relabelling_and_sorting_all_series(sets in arb_sets(), external in arb_labels("[a-h]"), without in proptest::collection::vec("[a-h]", 0..3)) {
            let (out, _) = run(&sets, &external, &without);
            let mut expected: std::collections::BTreeMap<Labels, usize> = Default::default();
            for set in &sets {
                let mut builder = farview_model::LabelsBuilder::new(set);
                external.iter().for_each(|(name, value)| { builder.set(name, value); });
                without.iter().for_each(|name| { builder.delete(name); });
                *expected.entry(builder.build()).or_default() += 1;
            }
            let got: Vec<(Labels, usize)> = out.into_iter().map(|s| (s.labels, s.chunks.len())).collect();
            prop_assert_eq!(got, expected.into_iter().collect::<Vec<_>>());
        }

        #[test]
        fn external_labels_added_by_prometheus_do_not_change_the_result(sets in arb_sets(), external in arb_labels("[a-k]{2}"), without in proptest::collection::vec("[a-k]{2}", 0..3), is_known in any::<bool>()) {
            let (expected, _) = run(&sets, &external, &without);
            let budget = Budget::root("test", 0);
            let mut relabel = LabelRewriter::new(&external, &without, |_| false, &budget).unwrap();
            if is_known {
                relabel = relabel.expect_merged();
            }
            let mut out = Vec::new();
            for (n, set) in sets.iter().enumerate() {
                relabel.push(series(&set.with(&external), n as i64), &mut out).unwrap();
            }
            relabel.finish(&mut out);
            prop_assert_eq!(out, expected);
        }

        #[test]
        fn adding_labels_buffers_few_series(sets in arb_sets(), external in arb_labels("[g-k]")) {
            let (_, peak) = run(&sets, &external, &[]);
            prop_assert!(peak < 2_500, "{peak} bytes held for {} series", sets.len());
        }
    }

    #[test]
    fn unexpected_external_labels_are_an_error() {
        let known = Labels::from_pairs([("cluster", "a"), ("replica", "0")]);
        let push = |merged: &Labels, has: &[&str]| {
            let relabel = LabelRewriter::new(
                &known,
                &["replica".to_owned()],
                |name| has.contains(&name),
                &Budget::root("test", 0),
            );
            relabel.unwrap().expect_merged().push(series(merged, 0), &mut Vec::new())
        };
        push(&Labels::from_pairs([("cluster", "a"), ("replica", "0"), ("x", "1")]), &[]).unwrap();
        push(&Labels::from_pairs([("cluster", "own"), ("replica", "0")]), &["cluster"]).unwrap();
        for changed in [
            Labels::from_pairs([("cluster", "b"), ("replica", "0")]),
            Labels::from_pairs([("cluster", "a"), ("replica", "1")]),
            Labels::from_pairs([("cluster", "a")]),
        ] {
            assert!(matches!(push(&changed, &[]), Err(LabelRewriteError::Changed(_))), "{changed}");
        }
    }

    #[test]
    fn a_new_label_is_an_error() {
        let external = Labels::from_pairs([("cluster", "a")]);
        let mut relabel = LabelRewriter::new(&external, &[], |_| false, &Budget::root("test", 0)).unwrap();
        let set = Labels::from_pairs([("a", "b"), ("cluster", "own")]);
        let error = relabel.push(series(&set, 0), &mut Vec::new()).unwrap_err();
        std::assert_matches!(error, LabelRewriteError::NewLabel(name) if name == "cluster");
    }

    #[test]
    fn replicas_within_a_merged_block_keep_their_sources() {
        let sets = [&[("a", "1")][..], &[("a", "1"), ("replica", "x")], &[("a", "2")]]
            .map(|pairs| Labels::from_pairs(pairs.iter().copied()));
        let rewriter =
            LabelRewriter::new(&Labels::empty(), &["replica".to_owned()], |_| true, &Budget::root("test", 0));
        let mut rewriter = rewriter.unwrap().of_several_replicas();
        let mut out = Vec::new();
        for (n, set) in sets.iter().enumerate() {
            rewriter.push(series(set, n as i64), &mut out).unwrap();
        }
        rewriter.finish(&mut out);
        let chunks = out.iter().flat_map(|series| &series.chunks);
        let counts = Vec::from_iter(chunks.map(|chunk| chunk.source.as_ref().map(|source| source.replica.len())));
        assert_eq!(counts, [Some(0), Some(1), None]);
    }

    #[test]
    fn senders_may_have_the_replica_label_of_their_receiver() {
        for is_of_receiver in [false, true] {
            let external = Labels::from_pairs([("replica", "pod-0")]);
            let rewriter =
                LabelRewriter::new(&external, &["replica".to_owned()], |_| true, &Budget::root("test", 1 << 20));
            let mut rewriter = rewriter.unwrap().of_thanos_receiver(is_of_receiver);
            let mut out = Vec::new();
            for (sender, time) in [("a", 1), ("b", 2)] {
                rewriter
                    .push(series(&Labels::from_pairs([("job", "x"), ("replica", sender)]), time), &mut out)
                    .unwrap();
            }
            rewriter.finish(&mut out);
            assert_eq!(rewriter.clashes().count(), usize::from(!is_of_receiver));
            let united = Labels::from_pairs([("receive_replica", "pod-0"), ("replica", "a")]);
            assert_eq!(out[0].chunks[0].source.as_ref().unwrap().replica == united, is_of_receiver);
        }
    }
}
