//! The gRPC service `thanos.WriteableStore`, to which the routers of Thanos forward requests.

use crate::intake::{Memory, Outcome};
use crate::receiver::Receiver;
use crate::refusal::Refusal;
use crate::remote_write::{self, Version};
use bytes::Bytes;
use farview_proto::thanos::writeable_store_server::WriteableStore;
use farview_proto::thanos::{TimeSeriesTenantTuple, WriteRequest, WriteResponse};
use futures::future::join_all;
use prost::Message;
use std::sync::Arc;
use tonic::{Request, Response, Status, async_trait};

pub(crate) struct WriteService(pub(crate) Arc<Receiver>);

impl WriteService {
    async fn store(&self, part: TimeSeriesTenantTuple) -> Result<Outcome, Refusal> {
        let (tenant, mut memory) = (self.0.rules.tenants.or_default(&part.tenant)?, Memory::new(&self.0.rules)?);
        // The series have the same field number as in remote write 1.0.
        let body = Bytes::from(part.encode_to_vec());
        drop(part);
        memory.add(body.len())?;
        self.0.store(tenant, memory, move |intake| remote_write::decode(Version::V1, &body, intake)).await
    }
}

#[async_trait]
impl WriteableStore for WriteService {
    async fn remote_write(&self, request: Request<WriteRequest>) -> Result<Response<WriteResponse>, Status> {
        let WriteRequest { timeseries, tenant, timeseries_tenant_data: mut parts, .. } = request.into_inner();
        parts.push(TimeSeriesTenantTuple { timeseries, tenant });
        parts.retain(|part| !part.timeseries.is_empty());
        let results = join_all(parts.into_iter().map(|part| self.store(part))).await;
        // A router takes only conflicts as final. It would have the sender repeat invalid series for ever.
        let conflict = |outcome: Outcome| Some(Refusal::new(axum::http::StatusCode::CONFLICT, outcome.refusal()?.text));
        let refusals = results.into_iter().filter_map(|result| result.map_or_else(Some, conflict));
        refusals
            .inspect(|refusal| self.0.note(refusal))
            .max_by_key(|refusal| refusal.status)
            .map_or(Ok(Response::new(WriteResponse {})), |refusal| Err(refusal.into()))
    }
}
