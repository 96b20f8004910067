//! Tests of client and server over a real connection, and of the server with a generated client.
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

use farview_model::{ErrorKind, FloatHistogram, Labels, Matcher, Samples, TimeRange};
use farview_proto::thanos;
use farview_series::{AggrChunk, ChunkData, ChunkSeries};
use farview_storeapi::{
    CallOptions, Frame, LabelsAnswer, LabelsRequest, Notice, PartialResponse, SelectRequest, SelectStream, Store,
    StoreClient, StoreError, StoreServer,
};
use farview_tsdb::{Chunk, Encoding};
use futures::{StreamExt, stream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tonic::transport::{Channel, Server, server::TcpIncoming};

/// A store with ten series and a warning. The matcher `mode` selects how the response ends.
struct TestStore {
    dropped: Arc<AtomicBool>,
}

struct SetOnDrop(Arc<AtomicBool>);

impl Drop for SetOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

fn series(i: usize) -> ChunkSeries {
    let chunk = Chunk { encoding: Encoding::Xor, data: vec![i as u8; 40].into() };
    ChunkSeries {
        labels: Labels::from_pairs([("__name__", "m".to_owned()), ("i", format!("{i:02}"))]),
        chunks: vec![AggrChunk { mint: 5, maxt: 10, data: ChunkData::Raw(chunk), source: None }],
    }
}

/// Returns 200 floats with start timestamps, followed by as many histograms.
fn samples() -> Samples {
    let mut samples = Samples::default();
    for t in 1..=200 {
        samples.push_with_start(t * 15_000, t as f64 / 7.0, 5);
        let histogram = FloatHistogram { count: t as f64, zero_count: t as f64, ..FloatHistogram::default() };
        samples.push_histogram_with_start((200 + t) * 15_000, Arc::new(histogram), 5);
    }
    samples
}

fn series_with_new_encodings(is_broken: bool) -> ChunkSeries {
    let samples = samples();
    let mut floats = Chunk::encode_xor2(&samples.timestamps, &samples.values, &samples.start_timestamps);
    if is_broken {
        floats.data = floats.data.slice(..50);
    }
    let floats = AggrChunk { mint: 15_000, maxt: 200 * 15_000, data: ChunkData::Raw(floats), source: None };
    let mut chunks = AggrChunk::encode(Encoding::HistogramSt, &samples).unwrap();
    chunks.insert(0, floats);
    ChunkSeries { labels: series(0).labels, chunks }
}

#[async_trait::async_trait]
impl Store for TestStore {
    async fn select(&self, request: SelectRequest) -> Result<SelectStream, StoreError> {
        let mode = request.matchers.first().map(|m| m.value().to_owned()).unwrap_or_default();
        if mode == "refuse" {
            return Err(StoreError::new(ErrorKind::LimitExceeded, "too much"));
        }
        if let "new" | "broken" = mode.as_str() {
            return Ok(stream::iter([Ok(Frame::Series(vec![series_with_new_encodings(mode == "broken")]))]).boxed());
        }
        if mode == "without chunks" {
            let without_chunks = ChunkSeries { chunks: Vec::new(), ..series(0) };
            return Ok(stream::iter([Ok(Frame::Series(vec![without_chunks, series(1)]))]).boxed());
        }
        let frames =
            vec![Ok(Frame::Series((0..10).map(series).collect())), Ok(Frame::Warning(Notice::warning("half")))];
        let end: SelectStream = match mode.as_str() {
            "fail" => stream::iter([Err(StoreError::new(ErrorKind::Corrupt, "block 7 is broken"))]).boxed(),
            "endless" => {
                let guard = SetOnDrop(Arc::clone(&self.dropped));
                stream::repeat_with(move || {
                    let _held = &guard;
                    Ok(Frame::Warning(Notice::warning("again")))
                })
                .boxed()
            }
            _ => stream::empty().boxed(),
        };
        Ok(stream::iter(frames).chain(end).boxed())
    }

    async fn label_names(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        Ok(LabelsAnswer { values: vec!["a".into(), request.tenant], ..LabelsAnswer::default() })
    }

    async fn label_values(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        Ok(LabelsAnswer { values: vec![request.label], ..LabelsAnswer::default() })
    }
}

async fn serve() -> (Channel, Arc<AtomicBool>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let dropped = Arc::new(AtomicBool::new(false));
    let server = StoreServer::new(Arc::new(TestStore { dropped: Arc::clone(&dropped) }));
    tokio::spawn(Server::builder().add_service(server).serve_with_incoming(TcpIncoming::from(listener)));
    let channel = Channel::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap();
    (channel, dropped)
}

fn request(mode: &str) -> SelectRequest {
    SelectRequest::new(TimeRange::new(0, 100), vec![Matcher::equal("mode", mode)])
}

#[tokio::test]
async fn series_arrive_in_batches_of_the_requested_size() {
    let (channel, _) = serve().await;
    let client = StoreClient::new(channel);
    for (batch_size, frames) in [(0, 10), (1, 10), (4, 3), (64, 1)] {
        let request = SelectRequest { batch_size, ..request("") };
        let answer: Vec<_> = client
            .select(&request, &CallOptions::default())
            .await
            .unwrap()
            .map(|frame| frame.unwrap().frame)
            .collect()
            .await;
        assert_eq!(answer.len(), frames + 1, "frames of up to {batch_size} series, and a warning");
        let all: Vec<ChunkSeries> = answer
            .into_iter()
            .flat_map(|frame| if let Frame::Series(series) = frame { series } else { Vec::new() })
            .collect();
        assert_eq!(all, (0..10).map(series).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn series_without_chunks_are_sent_only_if_no_chunks_are_requested() {
    let (channel, _) = serve().await;
    // Thanos' query fails with "store returned an empty result" if it expects chunks.
    for (skip_chunks, names) in [(false, &["01"][..]), (true, &["00", "01"])] {
        let request = SelectRequest { skip_chunks, ..request("without chunks") };
        let frames = StoreClient::new(channel.clone()).select(&request, &CallOptions::default()).await.unwrap();
        let found: Vec<String> = frames
            .flat_map(|frame| {
                let Frame::Series(series) = frame.unwrap().frame else { panic!("the store sends only series") };
                stream::iter(series).map(|series| series.labels.get("i").unwrap().to_owned())
            })
            .collect()
            .await;
        assert_eq!(found, names, "skip_chunks={skip_chunks}");
    }
}

#[tokio::test]
async fn a_failure_in_the_middle_is_an_error_after_the_data() {
    let (channel, _) = serve().await;
    let frames: Vec<_> =
        StoreClient::new(channel).select(&request("fail"), &CallOptions::default()).await.unwrap().collect().await;
    let error = frames.last().unwrap().as_ref().unwrap_err();
    assert_eq!((error.kind(), error.message.as_str()), (ErrorKind::Corrupt, "block 7 is broken"));
    assert_eq!(frames.len(), 3);
}

#[tokio::test]
async fn a_rejected_call_keeps_its_error_kind() {
    let (channel, _) = serve().await;
    let error = StoreClient::new(channel).select(&request("refuse"), &CallOptions::default()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::LimitExceeded);
}

#[tokio::test]
async fn a_cancelled_call_stops_the_work_of_the_store() {
    let (channel, dropped) = serve().await;
    let mut frames = StoreClient::new(channel).select(&request("endless"), &CallOptions::default()).await.unwrap();
    for _ in 0..5 {
        frames.next().await.unwrap().unwrap();
    }
    drop(frames);
    tokio::time::timeout(std::time::Duration::from_secs(10), async {
        while !dropped.load(Ordering::SeqCst) {
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect("the store's stream is dropped");
}

#[tokio::test]
async fn label_requests_and_the_tenant_are_transmitted() {
    let (channel, _) = serve().await;
    let client = StoreClient::new(channel);
    let request = LabelsRequest { tenant: "team-a".into(), ..LabelsRequest::names(TimeRange::ALL, Vec::new()) };
    assert_eq!(client.label_names(&request, &CallOptions::default()).await.unwrap().values, ["a", "team-a"]);
    let request = LabelsRequest::values("job", TimeRange::ALL, Vec::new());
    assert_eq!(client.label_values(&request, &CallOptions::default()).await.unwrap().values, ["job"]);
}

#[tokio::test]
async fn a_generated_client_can_decode_the_frames() {
    let (channel, _) = serve().await;
    let mut client = thanos::store_client::StoreClient::new(channel);
    let mut frames = client.series(request("").to_proto()).await.unwrap().into_inner();
    let first = frames.message().await.unwrap().unwrap();
    let Some(thanos::series_response::Result::Batch(batch)) = first.result else { panic!("a batch, got {first:?}") };
    assert_eq!(batch.series.len(), 10);
    assert_eq!(batch.series[3].labels[1].value, "03");
}

/// Returns the encodings and samples of the only series in a response.
fn read(message: thanos::SeriesResponse) -> (Vec<i32>, Samples) {
    let Some(thanos::series_response::Result::Series(series)) = message.result else { panic!("one series") };
    let mut encodings = Vec::new();
    let mut samples = Samples::default();
    for chunk in series.chunks {
        let raw = chunk.raw.unwrap();
        encodings.push(raw.r#type);
        let raw = Chunk { encoding: Encoding::from_byte(raw.r#type as u8 + 1).unwrap(), data: raw.data };
        raw.decode(TimeRange::new(chunk.min_time, chunk.max_time), &mut samples).unwrap();
    }
    (encodings, samples)
}

#[tokio::test]
async fn clients_only_receive_supported_encodings() {
    let (channel, _) = serve().await;
    let frames = StoreClient::new(channel.clone()).select(&request("new"), &CallOptions::default()).await.unwrap();
    let frames: Vec<_> = frames.map(|frame| frame.unwrap().frame).collect().await;
    assert_eq!(
        frames,
        [Frame::Series(vec![series_with_new_encodings(false)])],
        "Farview's client receives the chunks unchanged"
    );
    // All other clients are treated like Thanos, which supports the encodings 0 to 2.
    let mut client = thanos::store_client::StoreClient::new(channel);
    let mut frames = client.series(request("new").to_proto()).await.unwrap().into_inner();
    let (encodings, read) = read(frames.message().await.unwrap().unwrap());
    assert_eq!(encodings, [0, 0, 1, 1]);
    let known = Samples { start_timestamps: vec![], histogram_start_timestamps: vec![], ..samples() };
    assert_eq!(read, known);
    assert!(frames.message().await.unwrap().is_none());
}

#[tokio::test]
async fn a_chunk_that_cannot_be_converted_is_a_warning_or_an_error() {
    let (channel, _) = serve().await;
    let mut client = thanos::store_client::StoreClient::new(channel);
    let mut frames = client.series(request("broken").to_proto()).await.unwrap().into_inner();
    let Some(thanos::series_response::Result::Warning(text)) = frames.message().await.unwrap().unwrap().result else {
        panic!("a warning")
    };
    assert!(text.contains("i=\"00\"") && text.contains("missing"), "{text}");
    assert_eq!(read(frames.message().await.unwrap().unwrap()).1.timestamps, [0i64; 0]);
    let strict = SelectRequest { partial_response: PartialResponse::Abort, ..request("broken") };
    let mut frames = client.series(strict.to_proto()).await.unwrap().into_inner();
    assert!(frames.message().await.is_err());
}
