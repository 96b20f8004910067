//! Client and server of the gRPC service `farview.Journal`.

use crate::error::{JournalError, Result};
use crate::owner::CONCURRENT_SLOTS;
use crate::{Export, Form, Journal, Peers, Recent, compute};
use async_trait::async_trait;
use bytes::Bytes;
use farview_channels::Channel;
use farview_head::record::{self, SeriesId};
use farview_model::{Labels, Slots, SlotsError};
use farview_proto::farview::journal_client::JournalClient;
use farview_proto::farview::{
    CurrentSlotsRequest, CurrentSlotsResponse, ExportRequest, ExportResponse, FollowRequest, FollowResponse,
    KnownSeriesRequest, KnownSeriesResponse, journal_server,
};
use farview_shards::Members;
use farview_storeapi::StoreError;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tonic::{Request, Response, Status};

/// Timeout for the calls for which a round or a query waits.
const SHORT_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for the data of one slot. It allows 30 seconds for each of the slots that share the line. The connection to a frozen member
/// ends after a few seconds of silence.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(30 * CONCURRENT_SLOTS as u64);
const KNOWN_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 2 << 30;
/// Size from which records are compressed, in bytes.
const MIN_COMPRESSED_BYTES: usize = 256;

/// Calls the other members over gRPC.
pub struct GrpcPeers {
    /// The members.
    pub members: Arc<Members>,
    /// The ID of the journal, once it is open.
    pub journal: Arc<OnceLock<String>>,
}

impl GrpcPeers {
    fn journal(&self) -> String {
        self.journal.get().cloned().unwrap_or_default()
    }

    fn client(&self, member: &str) -> Result<JournalClient<Channel>> {
        let sibling = self.members.siblings().into_iter().find(|sibling| sibling.name == member);
        let channel = sibling.ok_or_else(|| failed(member, "it does not respond"))?.channel;
        Ok(JournalClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES))
    }
}

fn failed(member: &str, reason: impl std::fmt::Display) -> JournalError {
    JournalError::Unavailable(format!("member {member}: {reason}"))
}

async fn answer<T>(
    member: &str,
    timeout: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T> {
    let response = tokio::time::timeout(timeout, call)
        .await
        .map_err(|_| failed(member, format!("no answer within {timeout:?}")))?;
    response.map(Response::into_inner).map_err(|status| failed(member, StoreError::from(status)))
}

/// Returns the fields `records` and `size` of a response.
async fn compress(records: Bytes, is_allowed: bool) -> (Bytes, u64) {
    if !is_allowed || records.len() < MIN_COMPRESSED_BYTES {
        return (records, 0);
    }
    let size = records.len() as u64;
    compute(move || zstd::bulk::compress(&records, 1).map_or((records, 0), |packed| (packed.into(), size))).await
}

async fn decompress(member: &str, records: Bytes, size: u64) -> Result<Bytes> {
    if size == 0 {
        return Ok(records);
    }
    let records = compute(move || zstd::bulk::decompress(&records, (size as usize).min(MAX_RESPONSE_BYTES))).await;
    records.map(Bytes::from).map_err(|error| failed(member, error))
}

fn ids(bytes: &[u8]) -> Vec<SeriesId> {
    bytes.as_chunks().0.to_vec()
}

#[async_trait]
impl Peers for GrpcPeers {
    fn members(&self) -> Vec<(String, Slots)> {
        // A member that has stepped aside must not be chosen to write blocks.
        let working = self.members.siblings().into_iter().filter(|one| !one.shards.is_leaving || !one.slots.is_empty());
        working.map(|sibling| (sibling.name, sibling.slots)).collect()
    }

    async fn follow(&self, member: &str, log: u64, next: u64, slots: Slots, form: Form) -> Result<Recent> {
        let short = !matches!(form, Form::Full);
        let series = if let Form::Named(all) = form { all.concat() } else { Vec::new() };
        let journal = self.journal();
        let slots = slots.to_string();
        let request = FollowRequest { journal, log, next, slots, short, series: series.into(), by_second: true };
        let FollowResponse { records, next, size, acknowledged, has_more } =
            answer(member, SHORT_TIMEOUT, self.client(member)?.follow(request)).await?;
        Ok(Recent { records: decompress(member, records, size).await?, next, acknowledged, has_more })
    }

    async fn export(&self, member: &str, cut: u64, slot: u8, complete: bool) -> Result<Export> {
        let request = ExportRequest { journal: self.journal(), cut, slot: slot.into(), complete, compress: true };
        let ExportResponse { records, next, size } =
            answer(member, EXPORT_TIMEOUT, self.client(member)?.export(request)).await?;
        Ok(Export { records: decompress(member, records, size).await?, next: next.into_iter().collect() })
    }

    async fn known_series(&self, member: &str, external: &Labels, series: &[SeriesId]) -> Result<Vec<SeriesId>> {
        let stream = record::key(external).into();
        let series = series.concat().into();
        let request = KnownSeriesRequest { journal: self.journal(), stream, series };
        Ok(ids(&answer(member, KNOWN_TIMEOUT, self.client(member)?.known_series(request)).await?.series))
    }

    async fn current_slots(&self, member: &str) -> Result<Slots> {
        let request = CurrentSlotsRequest { journal: self.journal() };
        let response = answer(member, SHORT_TIMEOUT, self.client(member)?.current_slots(request)).await?;
        response.slots.parse().map_err(|error: SlotsError| failed(member, error))
    }
}

/// Answers the calls of the other members.
pub struct JournalService(pub Arc<Journal>);

impl JournalService {
    fn journal(&self, id: &str) -> Result<&Journal, Status> {
        let is_own = id == self.0.catalog.id();
        is_own.then_some(&*self.0).ok_or_else(|| Status::failed_precondition("this member belongs to another journal"))
    }
}

/// Refusals are a part of the protocol. With the code `Unavailable`, they would count against the health of this member.
fn refusal(error: JournalError) -> Status {
    Status::failed_precondition(error.to_string())
}

#[async_trait]
impl journal_server::Journal for JournalService {
    async fn follow(&self, request: Request<FollowRequest>) -> Result<Response<FollowResponse>, Status> {
        let FollowRequest { journal, log, next, slots, short, series, by_second } = request.into_inner();
        let slots = slots.parse().map_err(|error: SlotsError| Status::invalid_argument(error.to_string()))?;
        let form = match short {
            false => Form::Full,
            true if series.is_empty() => Form::Short,
            true => Form::Named(ids(&series)),
        };
        let Recent { records, next, acknowledged, has_more } =
            self.journal(&journal)?.recent(log, next, slots, form, by_second).await.map_err(refusal)?;
        let (records, size) = compress(records, short).await;
        Ok(Response::new(FollowResponse { records, next, size, acknowledged, has_more }))
    }

    async fn export(&self, request: Request<ExportRequest>) -> Result<Response<ExportResponse>, Status> {
        let ExportRequest { journal, cut, slot, complete, compress: may_compress } = request.into_inner();
        let slot = u8::try_from(slot).map_err(|_| Status::invalid_argument(format!("there is no slot {slot}")))?;
        let Export { records, next } = self.journal(&journal)?.export(cut, slot, complete).await.map_err(refusal)?;
        let (records, size) = compress(records, may_compress).await;
        Ok(Response::new(ExportResponse { records, next: next.into_iter().collect(), size }))
    }

    async fn known_series(
        &self,
        request: Request<KnownSeriesRequest>,
    ) -> Result<Response<KnownSeriesResponse>, Status> {
        let KnownSeriesRequest { journal, stream, series } = request.into_inner();
        let external = record::labels(&stream).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let known = self.journal(&journal)?.own_series(&external, ids(&series)).await;
        Ok(Response::new(KnownSeriesResponse { series: known.concat().into() }))
    }

    async fn current_slots(
        &self,
        request: Request<CurrentSlotsRequest>,
    ) -> Result<Response<CurrentSlotsResponse>, Status> {
        let slots = self.journal(&request.get_ref().journal)?.current_slots().to_string();
        Ok(Response::new(CurrentSlotsResponse { slots }))
    }
}
