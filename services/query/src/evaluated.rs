//! The result of a query for the HTTP API.

use crate::api::response::Notes;
use crate::engine::{QueryEngine, QueryError, ReservedAnswer};
use crate::query::Query;
use crate::run::QueryRun;
use farview_model::Reservation;
use farview_promql::engine::{OperatorNode, Stats, Value};
use std::sync::Arc;

/// The result of a query.
pub(crate) struct Evaluated {
    pub(crate) value: Value,
    /// The memory of the value.
    pub(crate) memory: Reservation,
    pub(crate) notes: Notes,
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
        let (run, text) = (request.fork(), query.text.clone());
        let ReservedAnswer { answer, memory } = engine.evaluate(&run, query).await?;
        let (notes, coarser) = (Notes::of(&run).with(&answer.annotations, &text), run.coarser_resolution());
        let details = Some(Details { run, stats: answer.stats, analysis: answer.analysis });
        Ok(Self { value: answer.value, memory, notes, coarser, details })
    }
}
