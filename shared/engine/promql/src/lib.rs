//! PromQL parser ([`parse`]), planner and engine. The engine processes whole series in batches.
//!
//! The crate does not depend on gRPC, HTTP or object storage. It reads series from a [`Queryable`] as a stream in label
//! order; the samples of each series stay compressed behind [`SampleSource`] until they are needed. The behaviour is
//! that of Prometheus 3.14.

pub mod annotations;
mod answer;
pub mod answer_json;
pub mod ast;
pub mod dependence;
pub mod distribute;
pub mod divide;
pub mod duration;
pub mod engine;
mod error;
mod exec;
pub mod functions;
mod grid;
pub mod json;
mod lexer;
pub mod memory;
mod options;
pub mod parse;
mod parse_error;
mod plan;
pub mod pretty;
mod print;
mod profile;
pub mod resolution;
mod run;
mod select;
pub use farview_model::quote;
pub mod script;
pub mod source;
mod tally;
mod value_type;

pub use source::{Queryable, SampleSource, Select, SeriesStream, SourceError, SourceSeries};
