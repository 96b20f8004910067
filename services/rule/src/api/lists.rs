//! Tells query services the Alertmanagers of the ruler, and the results that it has not stored.

use crate::book::may_write;
use crate::group::Shared;
use crate::status::Board;
use crate::status::kept::as_series;
use farview_bootstrap::JsonMethod;
use farview_model::{Labels, Matcher};
use farview_storeapi::attached;
use farview_storeapi::federated::WithWarnings;
use farview_storeapi::lists::{self, ListRequest};
use farview_storeapi::request::matchers_from_proto;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::sync::watch;
use tonic::Status;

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
            if entry.rule.alerting.is_none() && may_write(&entry.rule, matchers) {
                let is_behind = output.is_behind();
                let status = status.lock();
                samples.extend(status.kept.written(0).filter(|_| is_behind).cloned());
                samples.extend(status.visible.gaps.iter().flat_map(|gap| status.kept.provisional(0, gap)).cloned());
                group = Some(&board.book.groups[entry.group]);
            }
        }
        samples.first()?;
        let added = self.shared.history.added_labels(group?).await.ok()?;
        let matches =
            |labels: &Labels| matchers.iter().all(|one| one.matches(labels.get(one.name()).unwrap_or_default()));
        let all = as_series(&samples, |labels| Some(output.stored_labels(labels)?.with(&added)).filter(matches));
        (!all.is_empty()).then(|| attached::encode(&all))
    }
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
        let urls = self.shared.notifier.urls().filter(|_| request.list == lists::ALERTMANAGERS);
        Ok((urls.map(|url| json!({ "url": url })).collect(), Vec::new()))
    }
}
