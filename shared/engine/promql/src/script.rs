//! The language of Prometheus' engine tests (`promqltest`), and a runner for it.
//!
//! A script loads series and defines the expected results of queries. [`parse`] reads scripts and [`series`] the series
//! notation in them. [`load`] creates the samples as a TSDB would store them. [`run`] sends the queries to an
//! [`Evaluator`], and [`compare`] checks the results. An instant query is evaluated in up to twelve ways (see
//! [`rerun`]).
//!
//! Rule tests (`promtool test rules`) are deliberately not supported. They have only the series notation in common.

pub mod compare;
mod cursor;
pub mod evaluator;
mod histogram;
pub mod load;
pub mod parse;
pub mod rerun;
pub mod run;
pub mod series;

pub use evaluator::{EngineEvaluator, Evaluator, Outcome};
pub use run::{Failure, FileScore, Score, run_files, run_text};

/// The reason why a script is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct ScriptError {
    /// Line of the script, beginning at 1.
    pub line: usize,
    /// Description of the error.
    pub message: String,
}
