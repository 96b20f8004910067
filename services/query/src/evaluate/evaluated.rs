//! The result of a query for the HTTP API.

use crate::evaluate::query::Query;
use crate::evaluate::{QueryEngine, QueryError, ReservedAnswer};
use crate::request::Notes;
use crate::request::QueryRun;
use farview_model::Reservation;
use farview_promql::annotations::Annotations;
use farview_promql::engine::{OperatorNode, Stats, Value};
use std::sync::Arc;

/// The result of a query.
pub(crate) struct Evaluated {
    pub(crate) value: Value,
    /// The memory of the value.
    pub(crate) memory: Reservation,
    /// The notes about the data, and those from the cache.
    pub(crate) notes: Notes,
    /// The annotations of the evaluation.
    pub(crate) annotations: Annotations,
    /// See [`QueryRun::coarser_resolution`].
    pub(crate) coarser: Option<i64>,
    /// Set if the value is the result of a single evaluation.
    pub(crate) details: Option<Details>,
}

/// The cost and the sources of an evaluation.
pub(crate) struct Details {
    pub(crate) run: Arc<QueryRun>,
    pub(crate) stats: Stats,
    pub(crate) analysis: Option<OperatorNode>,
}

impl Evaluated {
    /// Evaluates a query with the parameters of a request.
    pub(crate) async fn of(engine: &QueryEngine, request: &QueryRun, query: Query) -> Result<Self, QueryError> {
        let run = request.fork();
        let ReservedAnswer { answer, memory } = engine.evaluate(&run, query).await?;
        let notes = run.notes();
        let coarser = run.coarser_resolution();
        let details = Some(Details { run, stats: answer.stats, analysis: answer.analysis });
        Ok(Self { value: answer.value, memory, notes, annotations: answer.annotations, coarser, details })
    }
}
