//! Tests distributed evaluation: combining the results of parts of the data must give the same result as evaluating all data at once.

use super::{Difference, Question, compare, data, side};
use farview_block::BlockId;
use farview_localblock::LocalBlock;
use farview_localquery::{LocalBlocks, LocalBlocksConfig};
use farview_model::{MatchOp, Matcher};
use farview_promql::annotations::Severity;
use farview_promql::distribute::{Answers, Distributable, Distributed, PartAnswer, Variant};
use farview_promql::divide::{Divisible, Division, Fragment, Segment};
use farview_promql::engine::{Answer, Engine, EngineOptions, Error, QueryContext, Value};
use farview_promql::{Queryable, Select, SeriesStream, SourceError, parse};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A block whose series are divided into parts by the values of a label.
pub struct Divided {
    block: Arc<LocalBlocks>,
    places: Vec<Arc<SeriesOfValue>>,
    label: &'static str,
    engine: Engine,
    /// Number of uses of each of [`Distributable::variants`].
    taken: [AtomicUsize; 2],
    _folder: tempfile::TempDir,
}

/// The series with one value of the label.
struct SeriesOfValue {
    block: Arc<LocalBlocks>,
    matcher: Matcher,
    engine: Engine,
}

impl Queryable for SeriesOfValue {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        let matchers = select.matchers.iter().chain([&self.matcher]).cloned().collect();
        self.block.select(&Select { matchers, ..select.clone() })
    }
}

impl Divided {
    /// Writes the block for `seed`, whose series differ in `job` and in `instance`.
    ///
    /// # Errors
    /// If the block cannot be written.
    pub fn new(seed: u64, label: &'static str, values: &[&str]) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let id = BlockId::generate();
        let place = folder.path().join(id.to_string());
        data::write(&place, id, seed)?;
        let block = Arc::new(LocalBlocks::new(vec![LocalBlock::open(&place)?], LocalBlocksConfig::default())?);
        let places = values.iter().map(|value| {
            let matcher = Matcher::new(MatchOp::Equal, label, *value)?;
            Ok(Arc::new(SeriesOfValue { block: Arc::clone(&block), matcher, engine: engine()? }))
        });
        let places = places.collect::<anyhow::Result<_>>()?;
        Ok(Self { block, places, label, engine: engine()?, taken: Default::default(), _folder: folder })
    }

    /// Evaluates a query over all data and over the parts. Returns the difference of the results, if there is one.
    pub fn ask(&self, question: Question) -> Option<Difference> {
        let ask = |source: &dyn Queryable| side(evaluate(&self.engine, source, &question), &question.text);
        let whole = ask(&*self.block);
        let divided = ask(self);
        // Prometheus does not check for duplicates if the other side of an operator is empty, which may be the case in each part.
        if divided.error.is_none() && whole.error.as_ref().is_some_and(|error| error.contains("found duplicate series"))
        {
            return None;
        }
        let what = compare::difference(&divided, &whole, &question.text)?;
        Some(Difference { question, what, ours: divided.to_string(), theirs: whole.to_string() })
    }

    /// Returns how many aggregations were evaluated with whole groups in each part, and how many with partial groups.
    pub fn taken(&self) -> [usize; 2] {
        [0, 1].map(|variant: usize| self.taken[variant].load(Ordering::Relaxed))
    }
}

fn engine() -> std::io::Result<Engine> {
    let parse = parse::Options { experimental_functions: true, ..parse::Options::default() };
    Engine::new(EngineOptions { parse, ..EngineOptions::default() })
}

fn evaluate(engine: &Engine, source: &dyn Queryable, question: &Question) -> Result<Answer, Error> {
    let Question { text, start, end, step } = question;
    match step {
        0 => engine.instant(&QueryContext::default(), source, text, *start),
        step => engine.range(&QueryContext::default(), source, text, *start, *end, *step),
    }
}

impl Queryable for Divided {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        self.block.select(select)
    }

    fn divide(&self, Divisible { aggregation, grid, .. }: &Divisible) -> Result<Division, SourceError> {
        let is_right = |variant: &Variant| {
            variant
                .apart_in
                .as_ref()
                .is_some_and(|groupings| groupings.iter().all(|grouping| grouping.keeps(self.label)))
        };
        let Some(variant) = aggregation.variants.iter().position(is_right) else { return Ok(Division::default()) };
        self.taken[variant].fetch_add(1, Ordering::Relaxed);
        let Distributable { start, end, step, .. } = *aggregation;
        let fragment = Fragment { query: aggregation.variants[variant].query.clone(), start, end, step, grid: *grid };
        let leaves = Box::new(Asked { places: self.places.clone(), variant, fragment });
        Ok(Division { segments: vec![Segment { steps: 0..grid.count, leaves: Ok(leaves) }], ..Division::default() })
    }
}

/// An aggregation that every part evaluates, except for the first one, which is left to the engine.
struct Asked {
    places: Vec<Arc<SeriesOfValue>>,
    variant: usize,
    fragment: Fragment,
}

impl Distributed for Asked {
    fn variant(&self) -> usize {
        self.variant
    }

    fn places(&self) -> Vec<String> {
        self.places.iter().map(|place| place.matcher.to_string()).collect()
    }

    fn answers(self: Box<Self>) -> Result<Option<Answers>, SourceError> {
        let answer = |place: &Arc<SeriesOfValue>| {
            let answer = place.engine.fragment(&QueryContext::default(), &**place, &self.fragment).ok()?;
            let shown = |severity| answer.annotations.shown(severity, &self.fragment.query);
            let notes = [Severity::Warning, Severity::Info].into_iter().flat_map(shown).collect();
            match answer.value {
                Value::Vector(series) | Value::Matrix(series) => {
                    Some(PartAnswer { series, notes, stats: answer.stats })
                }
                Value::Scalar(..) | Value::String(..) => None,
            }
        };
        let parts: Option<Vec<_>> = self.places[1..].iter().map(answer).collect();
        Ok(parts.map(|parts| Answers { parts, left_out: vec![vec![self.places[0].matcher.clone()]] }))
    }
}
