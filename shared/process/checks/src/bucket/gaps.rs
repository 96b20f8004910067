//! Times of the last month for which no replica has a block.

use crate::Severity::Warning;
use crate::finding::{labels, range};
use crate::installation::without;
use crate::{Check, DAY, Finding, HOUR, Installation, MINUTE};
use farview_facts::bucket::TOLERANCE;
use farview_facts::{Labels, Range};
use std::collections::BTreeMap;

pub(crate) const CHECK: Check = Check { id: "gaps", run };

/// A missing block leaves a gap of at least this length.
const MIN_GAP: i64 = 2 * HOUR - MINUTE;
/// Older gaps are not reported. Prometheus no longer has their samples.
const MAX_AGE: i64 = 30 * DAY;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let names = installation.replica_labels();
    let mut stored = BTreeMap::<Labels, Vec<Range>>::new();
    let mut stores = BTreeMap::new();
    for (store, stream) in installation.streams() {
        stored.entry(without(&stream.labels, &names)).or_default().extend(&stream.stored);
        stores.entry(without(&stream.labels, &names)).or_insert(store);
    }
    // The last day of a tenant may not have its blocks yet.
    let receivers = installation.endpoints().filter(|(_, endpoint)| endpoint.component == "receive");
    for (external, _) in receivers.flat_map(|(_, endpoint)| &endpoint.data) {
        let recent = Range(installation.now - DAY, installation.now);
        stored.entry(without(external, &names)).and_modify(|all| all.push(recent));
    }
    let findings = stored.into_iter().filter_map(|(external, all)| {
        let all = Range::joined(all, TOLERANCE);
        let gaps = all.windows(2).map(|pair| Range(pair[0].1, pair[1].0));
        let gaps: Vec<Range> = gaps.filter(|gap| gap.duration() >= MIN_GAP && gap.1 > installation.now - MAX_AGE).collect();
        let others = if gaps.len() > 1 { format!(", and for {} earlier times", gaps.len() - 1) } else { String::new() };
        let finding = Finding::new(Warning,
            format!("The bucket has no block of {} {}{others}.", labels(&external), range(*gaps.last()?)),
            "Either Prometheus did not run, or its blocks were not uploaded or have been deleted. Graphs have a gap after its retention.",
            "If Prometheus or a backup has the blocks, upload them with `farview tools bucket upload-blocks`. A second replica prevents such gaps.");
        Some(finding.at(stores[&external]).since(gaps[0].0))
    });
    findings.collect()
}
