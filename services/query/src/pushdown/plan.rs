//! Assigns the steps of an aggregation to leaves.

use super::pieces::HeldRange;
use farview_model::{Labels, Slots};
use farview_promql::distribute::{Grouping, Variant};
use farview_promql::divide::Divisible;
use farview_storeapi::{Holding, Role};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Maximum number of stretches of an aggregation that leaves evaluate. Each one reads the index again.
const MAX_STRETCHES: usize = 8;
/// Maximum product of the numbers of pieces and of their borders. It limits the time for making a plan.
const MAX_EFFORT: usize = 200_000;

/// The plans that a query allows.
#[derive(Clone, Copy, Default)]
pub(super) struct Rules<'a> {
    /// Only these labels prove that data are different. Any label does if this is empty.
    pub(super) partition_labels: &'a [String],
    pub(super) uses_pairs: bool,
    /// Set if the choice of a replica depends on all earlier samples. A query service must then evaluate all steps.
    pub(super) only_query_services: bool,
}

/// Consecutive steps that are evaluated in the same place.
pub(super) struct Stretch {
    pub(super) steps: Range<usize>,
    /// The leaves, or the reason why the steps are computed from series.
    pub(super) assignment: Result<Assignment, String>,
}

/// Leaves that together have each series of some steps exactly once.
#[derive(Clone)]
pub(super) struct Assignment {
    /// Index of the query that they evaluate.
    pub(super) variant: usize,
    pub(super) parts: Vec<Partition>,
}

/// The series that one leaf evaluates.
#[derive(Clone, Default)]
pub(super) struct Partition {
    /// The addresses of the leaves that have all of them.
    pub(super) leaves: Vec<String>,
    /// Set for a [pair](super::pair): the addresses of all replicas. The first one is the leaf.
    pub(super) replicas: Vec<String>,
    /// Their external labels without the replica labels.
    pub(super) groups: Vec<Labels>,
    pub(super) slots: Option<Slots>,
    /// Blocks of sidecars that the leaf must have.
    pub(super) required: Vec<Holding>,
    /// Whether other parts have further series of its groups, in other slots of the same journal.
    pub(super) is_share: bool,
    /// Whether the leaves are stores.
    pub(super) is_store: bool,
    /// A store that does not own the slots, and is asked before the leaves.
    pub(super) helper: Option<String>,
}

impl Assignment {
    pub(super) fn places(&self) -> Vec<String> {
        self.parts.iter().filter_map(|part| part.helper.as_ref().or(part.leaves.first()).cloned()).collect()
    }
}

/// Returns the plan that computes all steps from series.
pub(super) fn from_series(divisible: &Divisible, reason: &str) -> Vec<Stretch> {
    vec![Stretch { steps: 0..divisible.grid.count, assignment: Err(reason.to_owned()) }]
}

/// Divides all steps into stretches.
pub(super) fn plan(pieces: &[HeldRange<'_>], divisible: &Divisible, rules: Rules<'_>) -> Vec<Stretch> {
    if pieces.is_empty() {
        return from_series(divisible, "no endpoint has matching data");
    }
    let count = divisible.grid.count;
    let variants = &divisible.aggregation.variants;
    let stretch = |steps: Range<usize>| Stretch { assignment: assign(pieces, &steps, variants, rules), steps };
    let whole = stretch(0..count);
    let has_others = || pieces.iter().any(|piece| piece.holder.info.role() != Role::Query);
    if rules.only_query_services && (whole.assignment.is_err() || has_others()) {
        return from_series(divisible, "--deduplication.func is not the default");
    }
    if whole.assignment.is_ok() {
        return with_required(vec![whole], pieces);
    }
    let edges = pieces.iter().flat_map(|piece| &piece.steps).flat_map(|steps| [steps.start, steps.end]);
    let borders: BTreeSet<usize> = edges.chain([0, count]).collect();
    if borders.len() * pieces.len() > MAX_EFFORT {
        return from_series(divisible, "the data have too many borders");
    }
    let mut stretches: Vec<Stretch> = Vec::new();
    for (from, to) in borders.iter().zip(borders.iter().skip(1)) {
        if let Some(last) = stretches.last_mut().filter(|last| last.assignment.is_ok())
            && let longer @ Stretch { assignment: Ok(_), .. } = stretch(last.steps.start..*to)
        {
            *last = longer;
        } else {
            stretches.push(stretch(*from..*to));
        }
    }
    with_required(worthwhile(stretches, divisible), pieces)
}

/// Takes those stretches from the leaves that would cost more than they save, and joins the stretches without leaves.
fn worthwhile(mut stretches: Vec<Stretch>, divisible: &Divisible) -> Vec<Stretch> {
    let window = divisible.reaches.iter().map(|reach| reach.first.maxt.saturating_sub(reach.first.mint)).max();
    let mut at_leaves: Vec<&mut Stretch> = stretches.iter_mut().filter(|one| one.assignment.is_ok()).collect();
    at_leaves.sort_by_key(|stretch| std::cmp::Reverse(stretch.steps.len()));
    for (rank, stretch) in at_leaves.into_iter().enumerate() {
        if stretch.assignment.as_ref().is_ok_and(|assignment| assignment.parts.is_empty()) {
            stretch.assignment = Err("no endpoint has matching data".to_owned());
        } else if rank >= MAX_STRETCHES || Some(divisible.grid.step.saturating_mul(stretch.steps.len() as i64)) < window
        {
            stretch.assignment = Err("a leaf could evaluate only a few steps".to_owned());
        }
    }
    stretches.dedup_by(|next, last| {
        let (Err(reason), Err(reasons)) = (&next.assignment, &mut last.assignment) else { return false };
        if !reasons.contains(reason) {
            *reasons = format!("{reasons}; {reason}");
        }
        last.steps.end = next.steps.end;
        true
    });
    stretches
}

/// Fills in [`Partition::required`].
fn with_required(mut stretches: Vec<Stretch>, pieces: &[HeldRange<'_>]) -> Vec<Stretch> {
    for Stretch { steps, assignment } in &mut stretches {
        for part in assignment.iter_mut().flat_map(|assignment| &mut assignment.parts) {
            let required = pieces.iter().filter(|piece| part.groups.contains(&piece.group)).map(|piece| {
                let copies = piece.copies.iter().filter(|copy| copy.is_read_in(steps));
                Holding { labels: piece.labels.clone(), extents: copies.map(|copy| copy.extent.clone()).collect() }
            });
            part.required = required.filter(|holding| !holding.extents.is_empty()).collect();
        }
    }
    stretches
}

/// Finds a leaf for each group that some steps read, or returns the reason why there is none.
fn assign(
    pieces: &[HeldRange<'_>],
    steps: &Range<usize>,
    variants: &[Variant],
    rules: Rules<'_>,
) -> Result<Assignment, String> {
    let mut groups: BTreeMap<&Labels, Vec<&HeldRange<'_>>> = BTreeMap::new();
    for piece in pieces.iter().filter(|piece| piece.is_read_in(steps)) {
        if piece.holder.leaves.is_empty() {
            return Err(format!("{} is not a leaf", piece.holder.address));
        }
        groups.entry(&piece.group).or_default().push(piece);
    }
    let mut parts: Vec<Partition> = Vec::new();
    for (group, pieces) in groups {
        let leaves = match common_leaves(&pieces) {
            Ok(leaves) => leaves,
            Err(_) if are_shares(&pieces) => {
                pieces.iter().for_each(|piece| add_share(&mut parts, piece));
                continue;
            }
            Err(reason) => {
                let replicas = sidecars(&pieces).filter(|_| rules.uses_pairs).ok_or(reason)?;
                parts.push(Partition {
                    leaves: replicas[..1].to_vec(),
                    replicas,
                    groups: vec![group.clone()],
                    ..Partition::default()
                });
                continue;
            }
        };
        let slots = pieces.iter().try_fold(Slots::default(), |all, piece| Some(all.union(piece.slots?)));
        let has_group = |leaf: &String| leaves.contains(&leaf.as_str());
        match parts.iter_mut().find(|part| !part.is_share && part.leaves.iter().any(has_group)) {
            Some(part) => {
                part.leaves.retain(has_group);
                part.groups.push(group.clone());
                part.slots = part.slots.zip(slots).map(|(a, b)| a.union(b));
            }
            None => {
                let leaves = leaves.into_iter().map(str::to_owned).collect();
                let groups = vec![group.clone()];
                let is_store = pieces[0].holder.info.role() == Role::Store;
                parts.push(Partition { leaves, groups, slots, is_store, ..Partition::default() });
            }
        }
    }
    let is_undivided = parts.len() < 2 && parts.iter().all(|part| part.replicas.is_empty());
    let is_right = |variant: &Variant| {
        is_undivided || variant.apart_in.as_ref().is_some_and(|kept| are_apart(&parts, kept, rules))
    };
    match variants.iter().position(is_right) {
        Some(variant) => Ok(Assignment { variant, parts }),
        None if are_apart(&parts, &[], rules) => {
            Err("the expression needs the series of several leaves at once".to_owned())
        }
        None => Err("the external labels do not prove that the leaves have different series".to_owned()),
    }
}

/// Returns the addresses of the sidecars that have the replicas of a group, in the order in which deduplication prefers them. Returns `None` if
/// other endpoints have samples too, or if blocks overlap, as after a backfill.
fn sidecars(pieces: &[&HeldRange<'_>]) -> Option<Vec<String>> {
    let mut replicas: BTreeMap<&Labels, Vec<&HeldRange<'_>>> = BTreeMap::new();
    for piece in pieces {
        let known = replicas.entry(&piece.labels).or_default();
        let clashes = |other: &&HeldRange<'_>| {
            other.holder.address != piece.holder.address || other.extent.range.overlaps(piece.extent.range)
        };
        if piece.holder.info.role() != Role::Sidecar || piece.holder.leaves.len() != 1 || known.iter().any(clashes) {
            return None;
        }
        known.push(piece);
    }
    let mut all = Vec::from_iter(replicas.into_values().map(|pieces| pieces[0]));
    all.sort_by_key(|piece| piece.labels.without(|name| piece.group.get(name).is_some()));
    Some(all.iter().map(|piece| piece.holder.address.to_owned()).collect())
}

/// Reports whether the members of one journal divide the series of a group. The replicas of a series are in different slots.
fn are_shares(pieces: &[&HeldRange<'_>]) -> bool {
    fn journal<'a>(piece: &HeldRange<'a>) -> Option<&'a str> {
        piece.holder.info.shards.as_ref().filter(|_| piece.holder.info.is_journal_member()).map(|shards| &*shards.group)
    }
    let is_share =
        |piece: &&HeldRange<'_>| piece.labels == piece.group && piece.slots.is_some() && journal(piece).is_some();
    pieces.iter().all(|piece| is_share(piece) && journal(piece) == journal(pieces[0]))
}

fn add_share(parts: &mut Vec<Partition>, piece: &HeldRange<'_>) {
    match parts.iter_mut().find(|part| part.is_share && part.slots == piece.slots && part.leaves == piece.holder.leaves)
    {
        Some(part) if part.groups.contains(&piece.group) => {}
        Some(part) => part.groups.push(piece.group.clone()),
        None => {
            let leaves = piece.holder.leaves.iter().map(ToString::to_string).collect();
            let groups = vec![piece.group.clone()];
            parts.push(Partition { leaves, groups, slots: piece.slots, is_share: true, ..Partition::default() });
        }
    }
}

/// Returns the leaves that have all pieces of a group.
fn common_leaves<'a>(pieces: &[&HeldRange<'a>]) -> Result<Vec<&'a str>, String> {
    let first = pieces[0];
    let mut leaves = first.holder.leaves.clone();
    for piece in pieces {
        let Some(&candidate) = leaves.first() else { break };
        leaves.retain(|leaf| piece.holder.leaves.contains(leaf));
        if leaves.is_empty() {
            let what = if piece.labels == first.labels { "samples" } else { "replicas" };
            return Err(format!("{candidate} and {} have {what} of the same series", piece.holder.address));
        }
    }
    Ok(leaves)
}

/// Reports whether series of different parts always differ in a label that all groupings keep.
fn are_apart(parts: &[Partition], groupings: &[Grouping], rules: Rules<'_>) -> bool {
    let is_kept = |name: &str| groupings.iter().all(|grouping| grouping.keeps(name));
    if !is_kept(super::pair::INSTANCE) && parts.iter().any(|part| !part.replicas.is_empty()) {
        return false;
    }
    let proves =
        |name: &str| rules.partition_labels.is_empty() || rules.partition_labels.iter().any(|label| label == name);
    let differ = |a: &Labels, b: &Labels| {
        a.iter().any(|(name, value)| is_kept(name) && proves(name) && b.get(name).is_some_and(|other| other != value))
    };
    let mut pairs = parts.iter().enumerate().flat_map(|(i, one)| parts[i + 1..].iter().map(move |other| (one, other)));
    pairs.all(|(one, other)| {
        // No label distinguishes the shares of a group, so the expression must not combine series before the last aggregation.
        let are_shares = one.is_share && other.is_share && one.slots != other.slots && groupings.is_empty();
        one.groups.iter().all(|a| other.groups.iter().all(|b| are_shares && a == b || differ(a, b)))
    })
}
