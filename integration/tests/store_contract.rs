//! Tests that all implementations of StoreAPI (sidecar, store and query) interpret requests in the same way.

use farview_integration::process::{Answer, Farview};
use farview_integration::world::{Plan, World};
use farview_model::{Labels, MatchOp, Matcher, ShardInfo, TimeRange};
use farview_storeapi::{CallOptions, Frame, LabelsRequest, SelectRequest, StoreClient};
use futures::StreamExt;
use std::collections::BTreeSet;
use tonic::transport::{Channel, Endpoint};

struct Store {
    name: &'static str,
    client: StoreClient<Channel>,
    range: TimeRange,
}

impl Store {
    fn new(name: &'static str, process: &Farview, range: TimeRange) -> Self {
        let channel = Endpoint::from_shared(format!("http://{}", process.grpc)).unwrap().connect_lazy();
        Self { name, client: StoreClient::new(channel), range }
    }

    fn request(&self) -> SelectRequest {
        SelectRequest::new(self.range, vec![Matcher::new(MatchOp::NotEqual, "service", "").unwrap()])
    }

    /// Returns the labels of all series with their numbers of chunks.
    async fn select(&self, request: &SelectRequest) -> Vec<(Labels, usize)> {
        let mut frames = self.client.select(request, &CallOptions::default()).await.unwrap();
        let mut all: Vec<(Labels, usize)> = Vec::new();
        while let Some(frame) = frames.next().await {
            let Frame::Series(series) = frame.unwrap().frame else { continue };
            assert!(series.len() <= request.batch_size, "{}: {} series in a frame", self.name, series.len());
            for one in series {
                match all.last_mut().filter(|(labels, _)| *labels == one.labels) {
                    // A series can continue in the next frame.
                    Some((_, chunks)) => *chunks += one.chunks.len(),
                    None => all.push((one.labels, one.chunks.len())),
                }
            }
        }
        assert!(all.is_sorted_by(|a, b| a.0 < b.0), "{}: {all:?}", self.name);
        all
    }

    async fn check(&self) {
        let name = self.name;
        let all = self.select(&self.request()).await;
        assert!(all.len() >= 12 && all.iter().all(|(_, chunks)| *chunks > 0), "{name}: {all:?}");
        let labels: Vec<Labels> = all.iter().map(|(labels, _)| labels.clone()).collect();

        let limited = self.select(&SelectRequest { limit: 3, ..self.request() }).await;
        assert_eq!(limited, all[..3], "{name}");
        let bare = self.select(&SelectRequest { skip_chunks: true, ..self.request() }).await;
        assert_eq!(bare, labels.iter().map(|labels| (labels.clone(), 0)).collect::<Vec<_>>(), "{name}");
        let nothing = Matcher::new(MatchOp::Equal, "cluster", "nowhere").unwrap();
        assert_eq!(self.select(&SelectRequest::new(self.range, vec![nothing])).await, [], "{name}");

        // Each series is in exactly one shard.
        let mut parts = Vec::new();
        for index in 0..2 {
            let shard = ShardInfo { index, total: 2, by: true, labels: vec!["service".to_owned()] };
            parts.extend(self.select(&SelectRequest { shard: Some(shard), ..self.request() }).await);
        }
        parts.sort_by(|a, b| a.0.cmp(&b.0));
        assert_eq!(parts, all, "{name}");

        let without = SelectRequest { without_replica_labels: vec!["replica".to_owned()], ..self.request() };
        let merged: BTreeSet<Labels> = labels.iter().map(|labels| labels.without(|name| name == "replica")).collect();
        let found: Vec<Labels> = self.select(&without).await.into_iter().map(|(labels, _)| labels).collect();
        assert_eq!(found, merged.into_iter().collect::<Vec<_>>(), "{name}");

        let values = LabelsRequest::values("service", self.range, self.request().matchers);
        let services = ["cart", "checkout", "payment", "search"];
        assert_eq!(
            self.client.label_values(&values, &CallOptions::default()).await.unwrap().values,
            services,
            "{name}"
        );
        let limited = LabelsRequest { limit: 2, ..values.clone() };
        let limited = self.client.label_values(&limited, &CallOptions::default()).await.unwrap();
        assert_eq!(limited.values, services[..2], "{name}");
        let names = self.client.label_names(&values, &CallOptions::default()).await.unwrap().values;
        let expected: BTreeSet<&str> = labels.iter().flat_map(Labels::iter).map(|(label, _)| label).collect();
        assert!(names.iter().eq(&expected), "{name}: {names:?}, expected {expected:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_implementations_of_storeapi_interpret_requests_equally() {
    let dir = tempfile::tempdir().unwrap();
    let plan = Plan { history_days: 1, ..Plan::east_and_west() };
    let world = World::start(&farview_integration::binary().unwrap(), dir.path(), plan).await.unwrap();
    let both = |answer: &Answer| answer.is_complete() && answer.vector().len() == 2;
    world.global.until("count by (cluster) (up)", &[], "both clusters", both).await.unwrap();
    let archive = world.archive.as_ref().unwrap();
    Store::new("sidecar", &world.clusters[0].sidecars[0], archive.recent).check().await;
    Store::new("store", &archive.stores[0], archive.archived).check().await;
    Store::new("query", &world.global, archive.archived).check().await;
}
