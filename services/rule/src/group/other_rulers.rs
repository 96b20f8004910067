//! Lets a rule read the [kept](crate::status::kept) results of other rulers, while the stored ones are incomplete.

use super::inputs::Inputs;
use super::scope::Scope;
use crate::book::RuleEntry;
use crate::client::Query;
use crate::client::missing_input::{BUCKET, MissingInput};
use farview_rules::{AffectedResults, Sample};
use tokio::time::timeout;

/// Returns the selectors for which another ruler may have results that an answer lacks.
pub(super) fn selectors(entry: &RuleEntry, missing_inputs: &[MissingInput]) -> Vec<String> {
    let may_have_more = |recorded: &Option<String>, input: &MissingInput| match recorded {
        Some(name) => input.waiting_metric() == Some(name),
        None => input.waiting_metric().is_some() || &*input.pattern.source == BUCKET,
    };
    let wanted =
        entry.selectors.iter().filter(|one| missing_inputs.iter().any(|input| may_have_more(&one.recorded, input)));
    wanted.map(|one| one.text.clone()).collect()
}

/// Repeats the query of a rule for the time `t` with these results. Only the `affected` samples are replaced, because the others get stored.
pub(super) async fn update(
    samples: &mut Vec<Sample>,
    scope: &Scope,
    (entry, selectors): (&RuleEntry, &[String]),
    t: i64,
    inputs: &Inputs,
    affected: &AffectedResults,
) {
    let Ok(prepared) = inputs.prepare(scope).await else { return };
    let query = Query::instant("rule", &entry.rule.expr, t - scope.group().query_offset);
    let query = prepared.add_to(Query { unstored: selectors, ..query });
    if let Ok(Ok(answer)) = timeout(scope.time_for_second_query(), scope.shared.client.query(query)).await
        && answer.has_used_attached
    {
        samples.retain(|sample| !affected.affects(&sample.labels));
        samples.extend(answer.samples.into_iter().filter(|sample| affected.affects(&sample.labels)));
    }
}
