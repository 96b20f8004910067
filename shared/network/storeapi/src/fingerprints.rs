//! Fingerprints of the data of an endpoint. A query service may reuse an answer as long as the fingerprints of the times that it has
//! read stay the same.

use crate::StoreError;
use crate::info::{labels_from_proto, labels_to_proto};
use crate::request::{matchers_from_proto, matchers_to_proto};
use async_trait::async_trait;
use bytes::Bytes;
use farview_model::{ErrorKind, Labels, Matcher, TimeRange};
use farview_proto::farview as wire;
use farview_proto::farview::fingerprints_client::FingerprintsClient;
use farview_proto::farview::fingerprints_server::FingerprintsServer;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codegen::StdError;
use tonic::{Code, Request, Response, Status};

/// The hash of samples that may change without notice.
pub const UNSETTLED: u64 = 0;

/// Maximum number of requests in one call.
pub const MAX_REQUESTS: usize = 16;

/// Returns a hash that is not [`UNSETTLED`], and equal in all processes of one build.
pub fn hash(value: impl Hash) -> u64 {
    let mut hasher = xxhash_rust::xxh64::Xxh64::new(0);
    value.hash(&mut hasher);
    hasher.finish().max(1)
}

/// The state of some data, such as a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fingerprint {
    /// Their time range in ms, inclusive.
    pub range: TimeRange,
    /// Their resolution in ms; 0 for raw data.
    pub resolution: i64,
    /// A value that changes with them, or [`UNSETTLED`].
    pub hash: u64,
}

impl Fingerprint {
    /// Creates the fingerprint of raw data.
    pub fn raw(range: TimeRange, hash: u64) -> Self {
        Self { range, resolution: 0, hash }
    }
}

/// A request for fingerprints.
#[derive(Debug, Clone)]
pub struct FingerprintsRequest {
    /// The times of interest in ms, inclusive.
    pub range: TimeRange,
    /// Only external labels that may match one of these are of interest.
    pub selectors: Vec<Vec<Matcher>>,
    /// Whether the answer consists of labels. These can change although no sample in the time range does.
    pub labels_only: bool,
}

impl FingerprintsRequest {
    fn to_proto(&self) -> wire::FingerprintsRequest {
        let selector = |matchers: &Vec<Matcher>| wire::FingerprintSelector { matchers: matchers_to_proto(matchers) };
        wire::FingerprintsRequest {
            min_time: self.range.mint,
            max_time: self.range.maxt,
            selectors: self.selectors.iter().map(selector).collect(),
            labels_only: self.labels_only,
        }
    }
}

/// The fingerprints of an endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fingerprints {
    /// The [`data_version`](crate::EndpointInfo::data_version) that describes these data, or 0 if Info does not describe them yet.
    pub data_version: u64,
    /// The fingerprints by external labels. There are no samples outside of their time ranges, which may overlap.
    pub sets: BTreeMap<Labels, Vec<Fingerprint>>,
}

impl Fingerprints {
    /// Adds the part of a fingerprint that is of interest for a request.
    pub fn add(&mut self, request: &FingerprintsRequest, labels: &Labels, fingerprint: Fingerprint) {
        let range = fingerprint.range.intersect(request.range);
        let may_match = |matcher: &Matcher| labels.get(matcher.name()).is_none_or(|value| matcher.matches(value));
        if !range.is_empty() && request.selectors.iter().any(|matchers| matchers.iter().all(may_match)) {
            self.sets.entry(labels.clone()).or_default().push(Fingerprint { range, ..fingerprint });
        }
    }

    /// Sends up to [`MAX_REQUESTS`] requests to the endpoint at the other end of a gRPC channel. Returns the result of each.
    ///
    /// # Errors
    /// If the call fails, or the response is larger than `max_message_bytes`.
    pub async fn request<T>(
        channel: T,
        requests: &[FingerprintsRequest],
        max_message_bytes: usize,
    ) -> Result<Vec<Result<Self, StoreError>>, StoreError>
    where
        T: GrpcService<Body> + Clone,
        T::Error: Into<StdError>,
        T::ResponseBody: http_body::Body<Data = Bytes> + Send + 'static,
        <T::ResponseBody as http_body::Body>::Error: Into<StdError> + Send,
    {
        let mut client = FingerprintsClient::new(channel).max_decoding_message_size(max_message_bytes);
        if requests.len() > 1 {
            let requests = requests.iter().map(FingerprintsRequest::to_proto).collect();
            let result = |one: wire::FingerprintsResult| {
                one.response.map(Self::from_proto).ok_or_else(|| StoreError::new(ErrorKind::Unavailable, one.error))
            };
            match client.list_many(wire::ManyFingerprintsRequest { requests }).await {
                // The endpoint has an earlier version.
                Err(status) if status.code() == Code::Unimplemented => {}
                response => return Ok(response?.into_inner().results.into_iter().map(result).collect()),
            }
        }
        let one = |request: &FingerprintsRequest| {
            let mut client = client.clone();
            let request = request.to_proto();
            async move { Ok(Self::from_proto(client.list(request).await?.into_inner())) }
        };
        Ok(join_all(requests.iter().map(one)).await)
    }

    fn from_proto(response: wire::FingerprintsResponse) -> Self {
        let mut this = Self { data_version: response.data_version, ..Self::default() };
        for set in response.sets {
            let labels = set.labels.as_ref().map(labels_from_proto).unwrap_or_default();
            this.sets.entry(labels).or_default().extend(set.fingerprints.iter().map(|one| Fingerprint {
                range: TimeRange::new(one.min_time, one.max_time),
                resolution: one.resolution,
                hash: one.hash,
            }));
        }
        this
    }

    fn to_proto(&self) -> wire::FingerprintsResponse {
        let one = |&Fingerprint { range, resolution, hash }: &Fingerprint| wire::Fingerprint {
            min_time: range.mint,
            max_time: range.maxt,
            resolution,
            hash,
        };
        let set = |(labels, all): (&Labels, &Vec<Fingerprint>)| wire::FingerprintSet {
            labels: Some(labels_to_proto(labels)),
            fingerprints: all.iter().map(one).collect(),
        };
        wire::FingerprintsResponse { data_version: self.data_version, sets: self.sets.iter().map(set).collect() }
    }
}

/// An endpoint that has fingerprints.
#[async_trait]
pub trait FingerprintSource: Send + Sync + 'static {
    /// Describes the data at the time of the call.
    ///
    /// # Errors
    /// If the state of the data is unknown.
    async fn fingerprints(&self, request: FingerprintsRequest) -> Result<Fingerprints, StoreError>;
}

/// Serves a [`FingerprintSource`] over gRPC.
pub struct FingerprintService(Arc<dyn FingerprintSource>);

/// Returns the gRPC service for a source.
pub fn server(source: Arc<dyn FingerprintSource>) -> FingerprintsServer<FingerprintService> {
    FingerprintsServer::new(FingerprintService(source))
}

#[async_trait]
impl wire::fingerprints_server::Fingerprints for FingerprintService {
    async fn list(
        &self,
        request: Request<wire::FingerprintsRequest>,
    ) -> Result<Response<wire::FingerprintsResponse>, Status> {
        let wire::FingerprintsRequest { min_time, max_time, selectors, labels_only } = request.into_inner();
        let selectors = selectors.iter().map(|one| matchers_from_proto(&one.matchers)).collect::<Result<_, _>>()?;
        let request = FingerprintsRequest { range: TimeRange::new(min_time, max_time), selectors, labels_only };
        Ok(Response::new(self.0.fingerprints(request).await?.to_proto()))
    }

    async fn list_many(
        &self,
        request: Request<wire::ManyFingerprintsRequest>,
    ) -> Result<Response<wire::ManyFingerprintsResponse>, Status> {
        let requests = request.into_inner().requests;
        if requests.len() > MAX_REQUESTS {
            return Err(Status::invalid_argument(format!("a call may have at most {MAX_REQUESTS} requests")));
        }
        let results = join_all(requests.into_iter().map(|one| self.list(Request::new(one)))).await;
        let results = results.into_iter().map(|result| match result {
            Ok(response) => wire::FingerprintsResult { response: Some(response.into_inner()), error: String::new() },
            Err(status) => wire::FingerprintsResult { response: None, error: status.message().to_owned() },
        });
        Ok(Response::new(wire::ManyFingerprintsResponse { results: results.collect() }))
    }
}
