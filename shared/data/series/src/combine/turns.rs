//! Unites two receivers that have taken turns at every scrape of a pushed series.
//!
//! Behind a load balancer, a receiver of Thanos can get the scrapes 1, 3 and 5, and one of Farview 2, 4 and 6. That looks like two servers
//! with twice the interval. Only the first receiver adds the label of its pod, and [`receivers`](super::receivers) may not know that label.
//!
//! The invariant: sources with the same number of labels stay apart, because they may be the two senders of a pair.

use super::nearby::phase_difference;
use super::pairs::JITTER;
use crate::{AggrChunk, Source};
use farview_model::Labels;
use std::collections::BTreeSet;

/// The label by which a series is known to be pushed.
pub const TENANT_LABEL: &str = "tenant_id";

/// Reports whether `labels` are the `others` and one further label, which may name the pod of a receiver.
pub fn has_pod_label(labels: &Labels, others: &Labels) -> bool {
    let is_of_pod = |(name, value): (&str, &str)| {
        others.get(name).is_none()
            && value.ends_with(|letter: char| letter.is_ascii_digit())
            && name != "__replica__"
            && ![name, value].iter().any(|text| text.contains("prom"))
    };
    labels.len() == others.len() + 1 && labels.includes(others) && labels.iter().any(is_of_pod)
}

/// Reports whether the samples of one chunk lie in the middle between those of the other.
fn take_turns(first: &AggrChunk, second: &AggrChunk) -> bool {
    let Some((interval, other)) = first.interval().zip(second.interval()) else { return false };
    let is_half = |distance: i64| phase_difference(distance.saturating_sub(interval / 2), interval) <= JITTER;
    first.range().overlaps(second.range())
        && interval > 4 * JITTER
        && (interval - other).abs() <= JITTER
        && (is_half(first.mint.saturating_sub(second.mint)) || is_half(first.maxt.saturating_sub(second.maxt)))
}

/// Gives the raw chunks of a pushed series the source that has taken turns with theirs. `labels_of` returns the replica labels of a source.
pub fn unite_turns(chunks: &mut [AggrChunk], labels_of: impl Fn(&Source) -> Labels) {
    let raw = chunks.iter().filter_map(|chunk| chunk.source.as_ref()).filter(|source| source.resolution == 0);
    let sources =
        Vec::from_iter(BTreeSet::from_iter(raw).into_iter().map(|source| (source.clone(), labels_of(source))));
    for (source, labels) in &sources {
        let of = |source| chunks.iter().filter(move |chunk| chunk.source.as_ref() == Some(source));
        let mut pods = sources.iter().filter(|(_, of_pod)| has_pod_label(of_pod, labels));
        let found = pods.find(|(pod, _)| of(pod).any(|first| of(source).any(|second| take_turns(first, second))));
        let Some((pod, _)) = found else { continue };
        let own = chunks.iter_mut().filter_map(|chunk| chunk.source.as_mut()).filter(|own| *own == source);
        own.for_each(|own| own.clone_from(pod));
    }
}
