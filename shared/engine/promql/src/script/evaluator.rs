//! The engine interface that scripts are run against.

use crate::annotations::Severity;
use crate::engine::{Answer, Engine, EngineOptions, Error, QueryContext, Value};
use crate::memory::MemoryStorage;
use crate::parse;
use farview_model::{Labels, Samples};
use std::time::Duration;

/// The result of a query, in the form in which scripts check it.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The value.
    pub value: Value,
    /// All warnings, with prefix and position.
    pub warnings: Vec<String>,
    /// All infos, with prefix and position.
    pub infos: Vec<String>,
}

/// An engine with a storage for series.
pub trait Evaluator {
    /// Removes all series.
    fn clear(&mut self);

    /// Adds series.
    fn load(&mut self, series: Vec<(Labels, Samples)>);

    /// Evaluates an instant query at time `t`, in ms.
    ///
    /// # Errors
    /// The error message of the query.
    fn instant(&self, query: &str, t: i64) -> Result<Outcome, String>;

    /// Evaluates a range query. All times are in ms.
    ///
    /// # Errors
    /// The error message of the query.
    fn range(&self, query: &str, start: i64, end: i64, step: i64) -> Result<Outcome, String>;
}

/// The PromQL engine with an in-memory storage. It has the same options as the engine in Prometheus' own tests.
#[derive(Debug)]
pub struct EngineEvaluator {
    engine: Engine,
    storage: MemoryStorage,
}

impl EngineEvaluator {
    /// Creates an evaluator with this number of worker threads.
    ///
    /// # Errors
    /// [`std::io::Error`] if the threads cannot be started.
    pub fn new(workers: usize) -> std::io::Result<Self> {
        let options = EngineOptions {
            workers,
            delayed_name_removal: true,
            start_timestamps: true,
            parse: parse::Options { x_functions: false, ..parse::Options::all() },
            ..EngineOptions::default()
        };
        Ok(Self { engine: Engine::new(options)?, storage: MemoryStorage::default() })
    }
}

fn outcome(answer: Result<Answer, Error>, query: &str) -> Result<Outcome, String> {
    let answer = answer.map_err(|error| error.to_string())?;
    Ok(Outcome {
        warnings: answer.annotations.texts(Severity::Warning, query),
        infos: answer.annotations.texts(Severity::Info, query),
        value: answer.value,
    })
}

const TIMEOUT: Duration = Duration::from_secs(100);

impl Evaluator for EngineEvaluator {
    fn clear(&mut self) {
        self.storage.clear();
    }

    fn load(&mut self, series: Vec<(Labels, Samples)>) {
        for (labels, samples) in series {
            self.storage.add(labels, samples);
        }
    }

    fn instant(&self, query: &str, t: i64) -> Result<Outcome, String> {
        let cx = QueryContext::with_timeout(TIMEOUT);
        outcome(self.engine.instant(&cx, &self.storage, query, t), query)
    }

    fn range(&self, query: &str, start: i64, end: i64, step: i64) -> Result<Outcome, String> {
        let cx = QueryContext::with_timeout(TIMEOUT);
        outcome(self.engine.range(&cx, &self.storage, query, start, end, step), query)
    }
}
