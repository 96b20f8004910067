//! Assigns the steps of an aggregation to leaves.

use super::pieces::Piece;
use crate::pairs::sidecar_labels;
use farview_model::{Labels, METRIC_NAME, MatchOp, Slots};
use farview_promql::distribute::{Grouping, Variant};
use farview_promql::divide::Divisible;
use farview_storeapi::Holding;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Maximum number of stretches of an aggregation that leaves evaluate. Each one reads the index again.
const MAX_STRETCHES: usize = 8;
/// Maximum product of the numbers of pieces and of their borders. It limits the time for making a plan.
const MAX_EFFORT: usize = 200_000;

/// Consecutive steps that are evaluated in the same place.
pub(super) struct Stretch {
    pub(super) steps: Range<usize>,
    /// The leaves, or the reason why the steps are computed from series.
    pub(super) assignment: Result<Assignment, String>,
}

/// Leaves that together have each series of some steps exactly once.
pub(super) struct Assignment {
    /// Index of the query that they evaluate.
    pub(super) variant: usize,
    pub(super) parts: Vec<Part>,
}

/// The series that one leaf evaluates.
pub(super) struct Part {
    /// The addresses of the leaves that have all of them.
    pub(super) leaves: Vec<String>,
    /// Their external labels without the replica labels.
    pub(super) groups: Vec<Labels>,
    pub(super) slots: Option<Slots>,
    /// Blocks of sidecars that the leaf must have.
    pub(super) required: Vec<Holding>,
    /// Set if the leaf is the first replica of a pair.
    pub(super) pair: Option<Pair>,
}

/// Sidecars that are replicas of each other.
pub(super) struct Pair {
    /// The replica labels of the first one.
    pub(super) replica: Labels,
    /// The addresses of the others.
    pub(super) others: Vec<String>,
}

/// Returns the reason why the first of the replicas at these addresses may not evaluate, if there is one.
pub(super) type PairObstacle<'a> = &'a dyn Fn(&[&str]) -> Option<&'static str>;

impl Assignment {
    pub(super) fn places(&self) -> Vec<String> {
        let mut places = Vec::new();
        for part in &self.parts {
            places.extend(part.leaves.first().cloned());
            places.extend(part.pair.iter().flat_map(|pair| &pair.others).map(|other| format!("{other} (fills gaps)")));
        }
        places
    }
}

/// Returns the plan that computes all steps from series.
pub(super) fn from_series(divisible: &Divisible, reason: &str) -> Vec<Stretch> {
    vec![Stretch { steps: 0..divisible.grid.count, assignment: Err(reason.to_owned()) }]
}

/// Divides all steps into stretches.
pub(super) fn plan(pieces: &[Piece<'_>], divisible: &Divisible, pair_obstacle: PairObstacle<'_>) -> Vec<Stretch> {
    if pieces.is_empty() {
        return from_series(divisible, "no endpoint has matching data");
    }
    let (count, variants) = (divisible.grid.count, &divisible.aggregation.variants);
    let pair_obstacle = |replicas: &[&str]| pair_obstacle(replicas).or_else(|| obstacle_in_expression(divisible));
    let stretch = |steps: Range<usize>| Stretch { assignment: assign(pieces, &steps, variants, &pair_obstacle), steps };
    let whole = stretch(0..count);
    let Err(reason) = &whole.assignment else { return with_required(vec![whole], pieces) };
    // The extrapolation of a rate depends on whether the series has several resolutions in the whole time range.
    if pieces.iter().any(|piece| piece.is_downsampled) {
        return from_series(divisible, &format!("{reason}, and steps over downsampled data are not divided"));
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

/// Fills in [`Part::required`].
fn with_required(mut stretches: Vec<Stretch>, pieces: &[Piece<'_>]) -> Vec<Stretch> {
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
    pieces: &[Piece<'_>],
    steps: &Range<usize>,
    variants: &[Variant],
    pair_obstacle: PairObstacle<'_>,
) -> Result<Assignment, String> {
    let mut groups: BTreeMap<&Labels, Vec<&Piece<'_>>> = BTreeMap::new();
    for piece in pieces.iter().filter(|piece| piece.is_read_in(steps)) {
        if piece.holder.leaves.is_empty() {
            return Err(format!("{} is not a leaf", piece.holder.address));
        }
        groups.entry(&piece.group).or_default().push(piece);
    }
    let mut parts: Vec<Part> = Vec::new();
    for (group, pieces) in groups {
        let leaves = match common_leaves(&pieces) {
            Ok(leaves) => leaves,
            Err(reason) => {
                let Some((replica, replicas)) = sidecar_replicas(&pieces) else { return Err(reason) };
                if let Some(obstacle) = pair_obstacle(&replicas) {
                    return Err(format!("{} have replicas of the same series, and {obstacle}", replicas.join(" and ")));
                }
                let mut leaves: Vec<String> = replicas.into_iter().map(str::to_owned).collect();
                let pair = Some(Pair { replica, others: leaves.split_off(1) });
                parts.push(Part { leaves, groups: vec![group.clone()], slots: None, required: Vec::new(), pair });
                continue;
            }
        };
        let slots: Option<Slots> = pieces.iter().map(|piece| piece.holder.slots.map(|_| piece.extent.slot)).collect();
        let has_group = |leaf: &String| leaves.contains(&leaf.as_str());
        match parts.iter_mut().find(|part| part.leaves.iter().any(has_group)) {
            Some(part) => {
                part.leaves.retain(has_group);
                part.groups.push(group.clone());
                part.slots = part.slots.zip(slots).map(|(a, b)| a.union(b));
            }
            None => {
                let leaves = leaves.into_iter().map(str::to_owned).collect();
                parts.push(Part { leaves, groups: vec![group.clone()], slots, required: Vec::new(), pair: None });
            }
        }
    }
    let has_pair = parts.iter().any(|part| part.pair.is_some());
    let is_right = |variant: &Variant| match &variant.apart_in {
        // Any series of a pair may have a gap.
        Some(kept) if has_pair => kept.is_empty() && are_apart(&parts, kept),
        _ if has_pair => false,
        apart_in => parts.len() < 2 || apart_in.as_ref().is_some_and(|kept| are_apart(&parts, kept)),
    };
    match variants.iter().position(is_right) {
        Some(variant) => Ok(Assignment { variant, parts }),
        None if are_apart(&parts, &[]) => Err("the expression needs the series of several leaves at once".to_owned()),
        None => Err("the external labels do not prove that the leaves have different series".to_owned()),
    }
}

/// Returns the reason why an aggregation cannot be put together from its results for any two sets of series.
fn obstacle_in_expression(divisible: &Divisible) -> Option<&'static str> {
    let all = &divisible.aggregation;
    // The rewritten query of `avg` reads the series twice, and that of `topk` fails with equal values.
    let is_mergeable =
        |one: &Variant| one.apart_in.as_ref().is_some_and(Vec::is_empty) && one.query == all.variants[0].query;
    // Series of several metrics can become duplicates, which is an error only if they are evaluated together.
    let has_one_metric = matches!(&all.selects[..], [select] if select.matchers.iter().any(|matcher| {
        matcher.name() == METRIC_NAME && matcher.op() == MatchOp::Equal
    }));
    (!has_one_metric || !all.variants.iter().any(is_mergeable)).then_some(
        "the expression needs all series at once, so the first replica sends samples and the others fill its gaps",
    )
}

/// If the pieces of a group are on sidecars with different replica labels, returns those of the first one, and all addresses in the order of
/// deduplication.
fn sidecar_replicas<'a>(pieces: &[&Piece<'a>]) -> Option<(Labels, Vec<&'a str>)> {
    let mut replicas: BTreeMap<Labels, &'a str> = BTreeMap::new();
    for piece in pieces {
        let replica = sidecar_labels(piece.holder.info)?.without(|name| piece.group.get(name).is_some());
        if replica.is_empty() || *replicas.entry(replica).or_insert(piece.holder.address) != piece.holder.address {
            return None;
        }
    }
    Some((replicas.keys().next()?.clone(), replicas.into_values().collect()))
}

/// Returns the leaves that have all pieces of a group.
fn common_leaves<'a>(pieces: &[&Piece<'a>]) -> Result<Vec<&'a str>, String> {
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
fn are_apart(parts: &[Part], groupings: &[Grouping]) -> bool {
    let is_kept = |name: &str| groupings.iter().all(|grouping| grouping.keeps(name));
    parts.iter().enumerate().all(|(i, part)| {
        let mut later = parts[i + 1..].iter().flat_map(|other| &other.groups);
        later.all(|b| part.groups.iter().all(|a| crate::distribute::contradict(a, b, is_kept)))
    })
}
