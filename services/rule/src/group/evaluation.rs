//! Applies the result of a query to the state of a rule, with the further queries that this needs.

use super::scope::Scope;
use super::unanswered;
use crate::client::missing_input::QUERY_SERVICE;
use crate::client::{Failure, Query};
use farview_rules::{AffectedResults, EvalError, Output, RuleState, Sample, Strategy};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// Applies the result of the rule `number` for the time `t` to `state`. If the query in a label lacks data, all results become `affected`.
/// `sent` is the time of its query, unless that may have been shared with other rules.
pub(super) async fn evaluate(
    state: &mut RuleState,
    scope: &Scope,
    number: usize,
    t: i64,
    samples: Vec<Sample>,
    affected: &mut AffectedResults,
    sent: Option<Instant>,
) -> Result<Output, EvalError> {
    if !unanswered::may_apply(state, scope, t) {
        return with_templates(state, scope, t, samples, affected).await;
    }
    // The task must not be dropped between a change of the state and its notifications.
    let mut next = state.clone();
    let output = Box::pin(with_templates(&mut next, scope, t, samples.clone(), affected)).await;
    if output.is_ok() {
        let kept = Box::pin(unanswered::keep(state, &next, scope, number, t, sent)).await;
        if !kept.is_empty() {
            let marked = state.alerts().filter(|alert| kept.affects(&alert.labels));
            let mut marks = BTreeMap::from_iter(marked.map(|alert| (alert.labels.clone(), alert.unanswered.clone())));
            let output = Box::pin(with_templates(state, scope, t, samples, &mut kept.union(affected))).await;
            // An alert loses its mark when it is in the result, but that may rest on the last samples of the silent agent.
            state.alerts_mut().for_each(|alert| alert.unanswered = marks.remove(&alert.labels).flatten());
            return output;
        }
    }
    *state = next;
    output
}

/// Applies a result, and evaluates the queries in the templates of the rule.
async fn with_templates(
    state: &mut RuleState,
    scope: &Scope,
    t: i64,
    samples: Vec<Sample>,
    affected: &mut AffectedResults,
) -> Result<Output, EvalError> {
    if samples.is_empty() || !state.rule().has_template_queries() {
        return state.evaluate_partly(&scope.context(t), samples, affected, &mut |_| Ok(Vec::new()));
    }
    let shared = Arc::clone(&scope.shared);
    let board = Arc::clone(&scope.board);
    let number = scope.number;
    let mut copy = state.clone();
    let by_query = affected.clone();
    let runtime = tokio::runtime::Handle::current();
    let evaluate = move || {
        let context = shared.context(&board.book.groups[number], t);
        let missing = OnceCell::new();
        let mut query = |text: &str| {
            let answer = runtime.block_on(shared.client.query(Query::instant("template", text, t)));
            let source = match &answer {
                Ok(answer) => answer.missing.first().map(|input| Arc::clone(&input.pattern.source)),
                Err(Failure::Unavailable(_)) => Some(QUERY_SERVICE.into()),
                Err(Failure::Rejected(_)) => None,
            };
            if let Some(source) = source {
                missing.get_or_init(|| source);
            }
            answer.map(|answer| answer.samples).map_err(|failure| failure.to_string())
        };
        let before = copy.rule().has_label_queries().then(|| (copy.clone(), samples.clone()));
        let output = copy.evaluate_partly(&context, samples, &by_query, &mut query);
        // Without its data, a label can get another value. The alert with the right one must not end.
        match before.zip(missing.get()).filter(|_| board.book.groups[number].strategy != Strategy::Warn) {
            Some(((mut state, samples), source)) => {
                let affected = by_query.union(&AffectedResults::total(source));
                (state.evaluate_partly(&context, samples, &affected, &mut query), state, affected)
            }
            None => (output, copy, by_query),
        }
    };
    let output;
    (output, *state, *affected) = farview_host::blocking(evaluate).await;
    output
}
