//! Tells query services the Alertmanagers of the ruler.

use crate::group::Shared;
use farview_bootstrap::JsonMethod;
use farview_storeapi::federated::WithWarnings;
use farview_storeapi::lists::{self, ListRequest};
use serde_json::{Value, json};
use std::sync::Arc;
use tonic::Status;

#[derive(Clone)]
pub(crate) struct ListsMethod(pub(crate) Arc<Shared>);

#[tonic::async_trait]
impl JsonMethod for ListsMethod {
    const SERVICE: &'static str = lists::SERVICE;
    const PATH: &'static str = lists::PATH;
    type Request = ListRequest;
    type Response = WithWarnings<Vec<Value>>;

    async fn call(&self, request: ListRequest) -> Result<Self::Response, Status> {
        let urls = self.0.notifier.urls().filter(|_| request.list == lists::ALERTMANAGERS);
        Ok((urls.map(|url| json!({ "url": url })).collect(), Vec::new()))
    }
}
