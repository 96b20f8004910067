//! Tells query services the Alertmanagers of the ruler, the results that it has not stored, and the corrections of stored ones.

use crate::book::may_write;
use crate::client::Client;
use crate::clock::now;
use crate::group::{Scope, Shared, correct_for_others};
use crate::status::Board;
use crate::status::kept::as_series;
use farview_bootstrap::JsonMethod;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange};
use farview_rules::Sample;
use farview_storeapi::attached;
use farview_storeapi::federated::WithWarnings;
use farview_storeapi::lists::{self, ListRequest};
use farview_storeapi::request::matchers_from_proto;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

/// Maximum time for which a request waits for corrections, and for which they are computed.
const MAX_WAIT: Duration = Duration::from_secs(2);
const MAX_WORK: Duration = Duration::from_mins(2);

#[derive(Clone)]
pub(crate) struct ListsMethod {
    pub(crate) shared: Arc<Shared>,
    pub(crate) board: watch::Receiver<Arc<Board>>,
}

impl ListsMethod {
    /// Returns the entry of [`lists::UNSTORED_RESULTS`], if any results match.
    async fn unstored_results(&self, matchers: &[Matcher]) -> Option<String> {
        let board = Arc::clone(&self.board.borrow());
        let output = &self.shared.output;
        let mut samples = Vec::new();
        let mut group = None;
        for (number, status) in board.own_groups().flat_map(|group| board.rules_of(group)) {
            let entry = &board.book.rules[number];
            if may_record(&board, number, matchers) {
                let status = status.lock();
                let is_behind =
                    output.is_behind() || crate::group::refused::in_memory(output, entry, &status).is_some();
                samples.extend(status.kept.written(0).filter(|_| is_behind).cloned());
                samples.extend(status.visible.gaps.iter().flat_map(|gap| status.kept.provisional(0, gap)).cloned());
                group = Some(&board.book.groups[entry.group]);
            }
        }
        samples.first()?;
        let history = &self.shared.history;
        let added = history.added_labels(group?).await.ok()?;
        history.find_tenant_label(&samples, true, output, &added).await;
        encode(&samples, matchers, |labels| history.with_added(labels, output, &added))
    }

    /// Returns the entry of [`lists::CORRECTED_RESULTS`] for the samples of some times, if it has one.
    async fn corrected_results(&self, matchers: &[Matcher], times: TimeRange) -> Option<Value> {
        let board = Arc::clone(&self.board.borrow());
        let own = board.own_groups().flat_map(|group| board.book.groups[group].rules.clone());
        let scope = |group| Scope::new(Arc::clone(&self.shared), Arc::clone(&board), group);
        let wanted = own.filter(|number| may_record(&board, *number, matchers));
        let rules = Vec::from_iter(wanted.map(|number| (scope(board.book.rules[number].group), number)));
        rules.first()?;
        // The task goes on after the request, so that a later one finds its results.
        let work = timeout(MAX_WORK, corrections(Arc::clone(&self.shared.client), rules, times));
        let Ok(Ok(Ok(Some(samples)))) = timeout(MAX_WAIT, tokio::spawn(work)).await else {
            return Some(Value::Null);
        };
        encode(&samples, matchers, |labels| Some(labels.clone())).map(Value::String)
    }
}

/// Returns whether the rule `number` may record series that match.
fn may_record(board: &Board, number: usize, matchers: &[Matcher]) -> bool {
    let rule = &board.book.rules[number].stored;
    let has_name = |name: &String| matchers.iter().all(|one| one.name() != METRIC_NAME || one.matches(name));
    let is_renamed = || board.rules[number].iter().any(|status| status.lock().other_names.iter().any(has_name));
    rule.alerting.is_none() && (may_write(rule, matchers) || is_renamed())
}

/// Returns the matching series in the format of a list entry, if there are any.
fn encode(samples: &[Sample], matchers: &[Matcher], labels_of: impl Fn(&Labels) -> Option<Labels>) -> Option<String> {
    let matches = |labels: &Labels| matchers.iter().all(|one| one.matches(labels.get(one.name()).unwrap_or_default()));
    let all = as_series(samples, |labels| labels_of(labels).filter(matches));
    (!all.is_empty()).then(|| attached::encode(&all))
}

/// Returns the corrections of some recording rules for the samples of these times, or `None` if they lack data.
async fn corrections(client: Arc<Client>, rules: Vec<(Scope, usize)>, times: TimeRange) -> Option<Vec<Sample>> {
    // The other ruler may have learned of the backlog first.
    client.probe_backlogs(times).await.ok()?;
    if client.late_backlogs.is_arriving() {
        return None;
    }
    let mut samples = Vec::new();
    for (scope, number) in rules {
        let offset = scope.board.book.groups[scope.number].query_offset;
        let last = times.maxt.saturating_add(offset);
        if !correct_for_others(&scope, number, last).await {
            return None;
        }
        let status = scope.board.rules[number].as_ref()?.lock();
        samples.extend(status.corrections.between(times.mint.saturating_add(offset), last).cloned());
    }
    Some(samples)
}

#[tonic::async_trait]
impl JsonMethod for ListsMethod {
    const SERVICE: &'static str = lists::SERVICE;
    const PATH: &'static str = lists::PATH;
    type Request = ListRequest;
    type Response = WithWarnings<Vec<Value>>;

    async fn call(&self, request: ListRequest) -> Result<Self::Response, Status> {
        if request.list == lists::UNSTORED_RESULTS {
            let results = self.unstored_results(&matchers_from_proto(&request.targets)?).await;
            return Ok((results.into_iter().map(Value::String).collect(), Vec::new()));
        }
        let is_from_replica = request.asker == self.shared.client.rules_id.load(Ordering::Relaxed);
        if request.list == lists::CORRECTED_RESULTS && !is_from_replica {
            let times = TimeRange::new(request.start.clamp(0, now()), request.end.clamp(0, now()));
            let results = self.corrected_results(&matchers_from_proto(&request.targets)?, times).await;
            return Ok((results.into_iter().collect(), Vec::new()));
        }
        let urls = self.shared.notifier.urls().filter(|_| request.list == lists::ALERTMANAGERS);
        Ok((urls.map(|url| json!({ "url": url })).collect(), Vec::new()))
    }
}
