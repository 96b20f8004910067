//! Passes the requests of query services above for [lists] on to the endpoints.

use super::Grpc;
use crate::request::QueryRun;
use farview_bootstrap::JsonMethod;
use farview_storeapi::PartialResponse;
use farview_storeapi::federated::WithWarnings;
use farview_storeapi::lists::{self, ListRequest};
use serde_json::Value;
use std::sync::Arc;
use tonic::Status;

#[derive(Clone)]
pub(super) struct ListsMethod(pub(super) Arc<Grpc>);

#[tonic::async_trait]
impl JsonMethod for ListsMethod {
    const SERVICE: &'static str = lists::SERVICE;
    const PATH: &'static str = lists::PATH;
    type Request = ListRequest;
    type Response = WithWarnings<Vec<Value>>;

    async fn call(&self, request: ListRequest) -> Result<Self::Response, Status> {
        let Grpc { tenancy, replica_labels, timeout, engine, collector, .. } = &*self.0;
        let tenant = tenancy.tenant(&request.tenant)?;
        let run =
            QueryRun::new(PartialResponse::Warn, replica_labels.clone(), Vec::new(), tenant, *timeout, engine.budget());
        Ok((collector.list(&run, request).await?, run.grpc_warnings(true)))
    }
}
