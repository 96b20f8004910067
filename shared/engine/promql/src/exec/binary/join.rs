//! Arithmetic operators and comparisons between two vectors.
//!
//! The series of the "one" side are kept in memory, and those of the "many" side are processed in batches. In
//! one-to-one matching the right side is kept. Series are matched once by their signatures. Duplicates are detected per
//! step, from the sets of steps at which the series have samples. If several pairs return the same labels, the result
//! consists of several series with these labels.

use super::point::{self, Operand, Side};
use super::{keeps_name, signature};
use crate::ast::*;
use crate::error::Error;
use crate::exec::packed::Packed;
use crate::exec::{Bits, Column, Op, Operator, collect_packed, same_labels, without_name};
use crate::run::{Hold, Run};
use farview_model::Labels;
use hashbrown::HashMap;
use smallvec::SmallVec;

pub(super) fn build<'a>(
    run: &Run<'_>,
    binary: &'a Binary,
    matching: &'a Matching,
    lhs: Op<'a>,
    rhs: Op<'a>,
    count: usize,
    span: Span,
) -> Op<'a> {
    // With group_right, the right operand is the "many" side.
    let swapped = matching.cardinality == Cardinality::OneToMany;
    let (many, one) = if swapped { (rhs, lhs) } else { (lhs, rhs) };
    // Prometheus swaps the operands, but not their fill values.
    let fill_many = matching.fill_left;
    let fill_one = matching.fill_right;
    let keeps_name = keeps_name(binary);
    let delayed_name_removal = run.options().delayed_name_removal;
    Box::new(Join {
        binary,
        matching,
        many,
        one: Some(one),
        swapped,
        fill_many,
        fill_one,
        count,
        span,
        keeps_name,
        delayed_name_removal,
        held: None,
    })
}

struct Join<'a> {
    binary: &'a Binary,
    matching: &'a Matching,
    many: Op<'a>,
    one: Option<Op<'a>>,
    swapped: bool,
    /// Value for missing series on the "many" side.
    fill_many: Option<f64>,
    fill_one: Option<f64>,
    count: usize,
    span: Span,
    keeps_name: bool,
    /// Whether metric names are removed at the end of the query.
    delayed_name_removal: bool,
    held: Option<Held>,
}

/// The series of the "one" side.
struct Held {
    columns: Vec<Packed>,
    hold: Hold,
    groups: HashMap<Labels, Group>,
    /// Pairs of series with the same signature, and the steps at which both have a sample.
    duplicates: Vec<(usize, usize, Bits)>,
    results: Results,
}

/// The labels of results with `group_left` or `group_right`, each with the signature and steps of its parts. There is
/// usually one part.
type Results = HashMap<Labels, SmallVec<(Labels, Bits), 1>>;

/// The series with the same signature.
#[derive(Default)]
struct Group {
    /// Indices of the series on the "one" side.
    members: Vec<usize>,
    /// Steps at which the "many" side had a sample.
    many: Option<Bits>,
    /// Steps at which a pair was matched, even if a filter removed the result.
    matched: Option<Bits>,
}

impl Operator for Join<'_> {
    fn next(&mut self, run: &Run<'_>) -> Result<Option<Vec<Column>>, Error> {
        run.check()?;
        if let Some(mut one) = self.one.take() {
            self.held = Some(self.hold(run, &mut one)?);
        }
        let Some(mut held) = self.held.take() else { return Ok(None) };
        let Some(batch) = self.many.next(run)? else {
            let rest = self.fill_rest(run, &mut held)?;
            return Ok((!rest.is_empty()).then_some(rest));
        };
        let mut out = Vec::with_capacity(batch.len());
        for column in batch {
            self.match_one(run, &mut held, column, &mut out)?;
        }
        self.held = Some(held);
        Ok(Some(out))
    }
}

impl Join<'_> {
    fn hold(&self, run: &Run<'_>, one: &mut Op<'_>) -> Result<Held, Error> {
        let (columns, hold) = collect_packed(one, run)?;
        let mut groups: HashMap<Labels, Group> = HashMap::with_capacity(columns.len());
        let mut duplicates = Vec::new();
        for (i, column) in columns.iter().enumerate() {
            let group = groups.entry(signature(self.matching, column.labels())).or_default();
            for j in &group.members {
                let other = columns[*j].present();
                if other.overlaps(column.present()) {
                    let mut both = column.present().clone();
                    both.keep(other);
                    duplicates.push((*j, i, both));
                    break;
                }
            }
            group.members.push(i);
        }
        let held = Held { columns, hold, groups, duplicates, results: HashMap::new() };
        if self.fill_many.is_some() || self.fill_one.is_some() {
            // With fill values every step is relevant, including those at which the "many" side has no samples.
            let mut all = Bits::none(self.count);
            held.columns.iter().for_each(|column| all.add(column.present()));
            self.check_one_side(&held, &all)?;
        }
        Ok(held)
    }

    /// Returns an error if two series on the "one" side have the same signature at a step at which the "many" side has
    /// any sample, even one with another signature.
    fn check_one_side(&self, held: &Held, steps: &Bits) -> Result<(), Error> {
        let common = held.duplicates.iter().filter_map(|(i, j, both)| Some((both.first_common(steps)?, *i, *j)));
        let Some((_, i, j)) = common.min() else { return Ok(()) };
        let key = signature(self.matching, held.columns[i].labels());
        let mut names = [held.columns[i].labels().to_string(), held.columns[j].labels().to_string()];
        names.sort();
        let [a, b] = names;
        let side = if self.swapped { "left" } else { "right" };
        Err(Error::Execution(format!(
            "found duplicate series for the match group {key} on the {side} hand-side of the operation: [{a}, {b}];many-to-many matching not allowed: matching labels must be unique on one side"
        )))
    }

    fn match_one(&self, run: &Run<'_>, held: &mut Held, column: Column, out: &mut Vec<Column>) -> Result<(), Error> {
        if !held.duplicates.is_empty() {
            self.check_one_side(held, &column.present)?;
        }
        let key = signature(self.matching, &column.labels);
        let Held { columns, hold, groups, results, .. } = held;
        let mut rest = column.present.clone();
        if !groups.contains_key(&key) {
            if self.fill_one.is_none() {
                return Ok(());
            }
            // Remember the signature, because a second series with it is an error here too.
            hold.grow(run, (key.size_bytes() + self.count / 8 + 96) as u64, 0)?;
        }
        let group = groups.entry(key.clone()).or_default();
        if self.fill_many.is_some() {
            group.many.get_or_insert_with(|| Bits::none(self.count)).add(&column.present);
        }
        let mut column = Some(column);
        for (n, i) in group.members.iter().enumerate() {
            let partner = &columns[*i];
            let mut steps = rest.clone();
            steps.keep(partner.present());
            if steps.is_empty() {
                continue;
            }
            rest.subtract(&steps);
            let last = n + 1 == group.members.len() && self.fill_one.is_none();
            // The last partner can use the column without a copy.
            let Some(many) = (if last { column.take() } else { column.clone() }) else { break };
            let labels = self.result_labels(&many.labels, partner.labels());
            let (matched, result) = self.combine(run, many, Partner::Column(&partner.column()), steps);
            self.check_matched(run, hold, results, &mut group.matched, &key, &labels, matched)?;
            self.emit(result, labels, out);
        }
        if let Some(fill) = self.fill_one
            && !rest.is_empty()
            && let Some(many) = column
        {
            let labels = self.result_labels(&many.labels, &key);
            let (matched, result) = self.combine(run, many, Partner::Number(fill), rest);
            self.check_matched(run, hold, results, &mut group.matched, &key, &labels, matched)?;
            self.emit(result, labels, out);
        }
        Ok(())
    }

    /// Returns the results for series of the "one" side that have no match on the "many" side, calculated with the fill
    /// value.
    fn fill_rest(&self, run: &Run<'_>, held: &mut Held) -> Result<Vec<Column>, Error> {
        let Some(fill) = self.fill_many else { return Ok(Vec::new()) };
        let Held { columns, hold, groups, results, .. } = held;
        let mut rest: Vec<(usize, Labels, Bits)> = Vec::new();
        for (key, group) in groups.iter() {
            for i in &group.members {
                let mut steps = columns[*i].present().clone();
                if let Some(many) = &group.many {
                    steps.subtract(many);
                }
                if !steps.is_empty() {
                    rest.push((*i, key.clone(), steps));
                }
            }
        }
        rest.sort_by_key(|(i, ..)| *i);
        let mut out = Vec::with_capacity(rest.len());
        for (i, key, steps) in rest {
            let many = Column::full(key.clone(), vec![fill; self.count]);
            let labels = self.result_labels(&key, columns[i].labels());
            let (matched, result) = self.combine(run, many, Partner::Column(&columns[i].column()), steps);
            self.check_matched(run, hold, results, &mut None, &key, &labels, matched)?;
            self.emit(result, labels, &mut out);
        }
        Ok(out)
    }

    /// Returns an error for a second match at the same step: per signature in one-to-one matching, otherwise per
    /// result.
    fn check_matched(
        &self,
        run: &Run<'_>,
        hold: &mut Hold,
        results: &mut Results,
        matched_before: &mut Option<Bits>,
        key: &Labels,
        labels: &Labels,
        matched: Bits,
    ) -> Result<(), Error> {
        let execution = |text: &str| Err(Error::Execution(text.to_owned()));
        if self.matching.cardinality == Cardinality::OneToOne {
            let before = matched_before.get_or_insert_with(|| Bits::none(self.count));
            if before.overlaps(&matched) {
                return execution(
                    "multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)",
                );
            }
            before.add(&matched);
            return Ok(());
        }
        let bytes = (labels.size_bytes() + key.size_bytes() + self.count / 8 + 96) as u64;
        let parts = match results.get_mut(labels) {
            Some(parts) => parts,
            None => {
                hold.grow(run, bytes, 0)?;
                results.entry(labels.clone()).or_default()
            }
        };
        for (other, steps) in parts.iter() {
            if !steps.overlaps(&matched) {
                continue;
            }
            if other == key {
                return execution("multiple matches for labels: grouping labels must ensure unique matches");
            }
            return Err(same_labels());
        }
        parts.push((key.clone(), matched));
        Ok(())
    }

    fn emit(&self, mut result: Column, labels: Labels, out: &mut Vec<Column>) {
        if !result.present.is_empty() {
            result.labels = labels;
            // A delayed removal of the operands' metric names does not apply to the result.
            result.drop_name = self.delayed_name_removal && self.binary.return_bool;
            out.push(result);
        }
    }

    /// Returns the labels of a result. Calculations remove the metric name immediately, even with delayed name removal.
    /// A metric name that is included from the "one" side is added afterwards.
    fn result_labels(&self, many: &Labels, one: &Labels) -> Labels {
        let listed = |name: &str| self.matching.labels.iter().any(|label| label == name);
        let nameless = (!self.keeps_name && !self.binary.return_bool).then(|| without_name(many));
        let many = nameless.as_ref().unwrap_or(many);
        let labels = match self.matching.cardinality {
            Cardinality::OneToOne if self.matching.on => many.only(listed),
            Cardinality::OneToOne => many.without(listed),
            _ if self.matching.include.is_empty() => many.clone(),
            _ => {
                let included = |name: &str| self.matching.include.iter().any(|label| label == name);
                many.without(included).with(&one.only(included))
            }
        };
        if self.binary.return_bool && !self.delayed_name_removal { without_name(&labels) } else { labels }
    }

    /// Applies the operator at `steps`. Returns the steps at which the types of the samples were compatible, and the
    /// result.
    fn combine(&self, run: &Run<'_>, mut many: Column, partner: Partner<'_>, steps: Bits) -> (Bits, Column) {
        let op = self.binary.op;
        let filters = op.is_comparison() && !self.binary.return_bool;
        let trims = matches!(op, BinaryOp::TrimLower | BinaryOp::TrimUpper);
        if many.histograms.is_some() || partner.has_histograms() || trims {
            return self.combine_points(run, &many, partner, &steps);
        }
        let other = |k: usize| partner.value(k);
        if filters {
            let mut kept = steps.clone();
            if self.swapped {
                // The left operand is the "one" side, whose value a filter returns.
                let left: Vec<f64> = (0..self.count).map(other).collect();
                point::filter(op, &left, |k| many.values[k], &mut kept);
                many.values = left;
            } else {
                point::filter(op, &many.values, other, &mut kept);
            }
            many.present = kept;
        } else {
            let side = if self.swapped { Side::Right } else { Side::Left };
            point::floats(op, &mut many.values, other, side);
            many.present = steps.clone();
        }
        (steps, many)
    }

    fn combine_points(&self, run: &Run<'_>, many: &Column, partner: Partner<'_>, steps: &Bits) -> (Bits, Column) {
        let mut out = Column::new(Labels::empty(), self.count);
        let mut matched = Bits::none(self.count);
        for k in steps.iter() {
            let a = Operand::at(many, k);
            let b = partner.operand(k);
            let (x, y) = if self.swapped { (b, a) } else { (a, b) };
            let Some((point, keep)) = point::apply(self.binary.op, x, y, &mut |note| run.note(self.span, note)) else {
                continue;
            };
            matched.set(k);
            if self.binary.return_bool {
                out.set(k, f64::from(u8::from(keep)));
            } else if keep {
                out.put(k, point);
            }
        }
        (matched, out)
    }
}

/// The "one" side of a pair.
#[derive(Clone, Copy)]
enum Partner<'a> {
    Column(&'a Column),
    /// The fill value for a missing series.
    Number(f64),
}

impl<'a> Partner<'a> {
    fn has_histograms(self) -> bool {
        matches!(self, Self::Column(column) if column.histograms.is_some())
    }

    #[inline(always)]
    fn value(self, k: usize) -> f64 {
        match self {
            Self::Column(column) => column.values[k],
            Self::Number(value) => value,
        }
    }

    fn operand(self, k: usize) -> Operand<'a> {
        match self {
            Self::Column(column) => Operand::at(column, k),
            Self::Number(value) => Operand::Float(value),
        }
    }
}
