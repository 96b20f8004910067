//! Lets rules share the data that they read.
//!
//! Rules are [split](split) into selections and a remainder. Selections that differ only in the values of their matchers or in their
//! grouping become one [combined](combined) query, whose answer keeps the labels that tell them apart. For example,
//! `sum(rate(x{app="a"}[5m]))` and `sum by (code) (rate(x{app="b"}[5m]))` are both computed from
//! `sum by (app, code) (rate(x{app=~"a|b"}[5m]))`. This needs only PromQL, so it works with every query service.
//!
//! Whenever a combined answer might give another result than the rule's own query, the rule sends its own.

mod combined;
mod long;
mod split;
#[cfg(test)]
mod tests;

pub(crate) use split::{Split, Splitter, Subexpression};

use crate::client::{Answer, Client};
use combined::Combined;
use farview_model::{Matcher, Samples, TimeRange};
use farview_promql::ast::Node;
use farview_promql::{Queryable, SampleSource, Select, SeriesStream, SourceError, SourceSeries};
use farview_rules::Sample;
use long::Long;
use split::{Aggregation, Selection};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// Maximum number of different sets of required values in a combined query. It limits the size of the query and of its answer.
const MAX_VALUES: usize = 128;
/// A remainder over more series is evaluated on another thread, so that it does not delay other tasks.
const MAX_SERIES_IN_TASK: usize = 200;

/// The reason why a plan has no result.
#[derive(Debug, Clone)]
pub(crate) enum Unusable {
    /// No query service answers.
    Unavailable(String),
    /// The rule has to send its own query this time.
    Separately,
    /// The rule has to send its own query, and the reason will probably remain.
    Lasting,
}

/// Refuses incomplete answers. The missing data may concern only some of the rules.
fn is_plain(answer: &Answer) -> Result<(), Unusable> {
    if answer.missing.is_empty() && answer.parts_of_writes().is_none() { Ok(()) } else { Err(Unusable::Separately) }
}

/// Rules can share a query if they have the same circle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Circle {
    /// The rules that are evaluated for the same times: their interval, and the remainder of these times.
    Times(i64, i64),
    /// One rule. It reads the results of others, so an answer that was requested earlier may lack them.
    Alone(usize),
}

enum Source {
    Combined(Arc<Combined>),
    Long(Box<Long>),
}

/// The way in which a rule gets its result without a query of its own.
pub(crate) struct Plan {
    split: Arc<Split>,
    /// One for each part.
    sources: Box<[Source]>,
}

/// The properties that selections must have in common for a combined query, apart from their filters.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Family<'a> {
    circle: Circle,
    shape: &'a str,
    aggregation: Option<Aggregation>,
    required_labels: Vec<&'a str>,
}

impl<'a> Family<'a> {
    fn of(circle: Circle, selection: &'a Selection) -> Self {
        let aggregation = selection.aggregation.as_deref().map(|own| {
            let grouping = if own.can_merge() && !own.without { Vec::new() } else { own.grouping.clone() };
            Aggregation { grouping, ..*own }
        });
        let required_labels = selection.equal.iter().map(|matcher| matcher.name()).collect();
        Self { circle, shape: &selection.shape.text, aggregation, required_labels }
    }
}

fn required_values(selection: &Selection) -> Vec<&str> {
    selection.equal.iter().map(|matcher| matcher.value()).collect()
}

/// Returns a plan for each rule that gains from one.
pub(crate) fn plan(rules: &[(Circle, Option<Arc<Split>>)]) -> Vec<Option<Plan>> {
    let selections = || {
        let splits =
            rules.iter().enumerate().filter_map(|(rule, (circle, split))| Some((rule, circle, split.as_ref()?)));
        splits.flat_map(|(rule, circle, split)| {
            split.parts.iter().enumerate().filter_map(move |(at, part)| match part {
                Subexpression::Selection(selection) => Some(((rule, at), Family::of(*circle, selection), selection)),
                Subexpression::Long(_) => None,
            })
        })
    };
    // A filter is left out only if another selection reads these series anyway.
    let unfiltered = selections()
        .filter(|(_, _, one)| one.filters.is_empty() && one.aggregation.as_deref().is_none_or(Aggregation::can_merge));
    let unfiltered: HashSet<_> = unfiltered.map(|(_, family, one)| (family, required_values(one))).collect();
    let mut families: HashMap<_, BTreeMap<_, Vec<_>>> = HashMap::new();
    for (place, family, selection) in selections() {
        let key = (family, required_values(selection));
        let filters: &[Arc<Matcher>] = if unfiltered.contains(&key) { &[] } else { &selection.filters };
        families.entry((key.0, filters)).or_default().entry(key.1).or_default().push((place, selection));
    }
    let mut combined = HashMap::new();
    let mut gains = vec![false; rules.len()];
    for ((_, filters), by_values) in families {
        for chunk in by_values.into_values().collect::<Vec<_>>().chunks(MAX_VALUES) {
            let (places, selections): (Vec<_>, Vec<_>) = chunk.iter().flatten().copied().unzip();
            let Some(query) = Combined::new(&selections, filters.is_empty()).map(Arc::new) else { continue };
            for &place in &places {
                gains[place.0] |= places.len() > 1;
                combined.insert(place, Arc::clone(&query));
            }
        }
    }
    let plan = |(rule, (_, split)): (usize, &(Circle, Option<Arc<Split>>))| {
        let split = split.clone()?;
        let source = |(at, part): (usize, &Subexpression)| match part {
            Subexpression::Selection(_) => combined.remove(&(rule, at)).map(Source::Combined),
            Subexpression::Long(range) => Some(Source::Long(Box::new(Long::new(range.clone())))),
        };
        let sources: Box<[Source]> = split.parts.iter().enumerate().map(source).collect::<Option<_>>()?;
        let has_long_range = sources.iter().any(|source| matches!(source, Source::Long(_)));
        (gains[rule] || has_long_range).then_some(Plan { split, sources })
    };
    rules.iter().enumerate().map(plan).collect()
}

impl Plan {
    /// Returns the complete result of the rule at time `t`.
    pub(crate) async fn evaluate(&self, client: &Client, t: i64) -> Result<Vec<Sample>, Unusable> {
        let mut parts = Vec::new();
        for (source, part) in self.sources.iter().zip(&self.split.parts) {
            parts.push(match (source, part) {
                (Source::Combined(query), Subexpression::Selection(selection)) => {
                    query.read(client, selection, t).await?
                }
                (Source::Long(long), _) => long.read(client, t).await?,
                (Source::Combined(_), Subexpression::Long(_)) => return Err(Unusable::Separately),
            });
        }
        if matches!(self.split.remainder.node, Node::Vector(_)) {
            return Ok(parts.swap_remove(0));
        }
        let is_small = parts.iter().map(Vec::len).sum::<usize>() <= MAX_SERIES_IN_TASK;
        let engine = Arc::clone(&client.engine);
        let remainder = Arc::clone(&self.split.remainder);
        // The splitter has limited the height of the remainder.
        let evaluate = move || engine.instant_in_place(&Placeholders(parts, t), &remainder, t);
        let answer = if is_small { evaluate() } else { farview_host::blocking(evaluate).await };
        // After an error, the rule's own query gets the message, which refers to its text.
        let answer = answer.map_err(|_| Unusable::Separately)?;
        farview_rules::samples_of(answer.value).map_err(|_| Unusable::Separately)
    }
}

/// The series of the placeholders in a remainder, and their time.
struct Placeholders(Vec<Vec<Sample>>, i64);

impl Queryable for Placeholders {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        let number = select.matchers.first().and_then(|name| name.value().strip_prefix('p')?.parse().ok());
        let rows = number.and_then(|number: usize| self.0.get(number)).into_iter().flatten();
        let series = rows.map(|row| SourceSeries {
            labels: row.labels.clone(),
            samples: Box::new(Point(Sample { t: self.1, ..row.clone() })),
        });
        Ok(Box::new(Batch(series.collect())))
    }
}

struct Batch(Vec<SourceSeries>);

impl SeriesStream for Batch {
    fn next(&mut self) -> Result<Option<Vec<SourceSeries>>, SourceError> {
        Ok(Some(std::mem::take(&mut self.0)).filter(|series| !series.is_empty()))
    }
}

struct Point(Sample);

impl SampleSource for Point {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), SourceError> {
        match &self.0.histogram {
            _ if !range.contains(self.0.t) => {}
            Some(histogram) => out.push_histogram(self.0.t, Arc::clone(histogram)),
            None => out.push(self.0.t, self.0.value),
        }
        Ok(())
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }
}
