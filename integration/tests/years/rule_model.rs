//! The rules of the simulated [rulers](crate::rulers), their data, and the results that Prometheus' rule manager gives with complete data.

use crate::sidecar::View;
use farview_model::{Labels, Samples, TimeRange};
use farview_series::{AggrChunk, ChunkSeries};
use farview_storeapi::{Component, EndpointInfo, StoreInfo, TsdbInfo};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

pub(crate) const CLUSTERS: [&str; 3] = ["east", "west", "edge"];
/// The position of the cluster that pushes its samples. The others have sidecars.
pub(crate) const PUSHING: usize = 2;
/// The `query_offset` of the rules over pushed samples, ms. The shipped rules have the same.
pub(crate) const OFFSET: i64 = 60_000;
/// Interval of scrapes and rules, ms.
pub(crate) const INTERVAL: i64 = 10_000;
/// The load of a cluster changes at multiples of this time, ms.
const PERIOD: i64 = 7 * INTERVAL;

/// `early` reads a later rule, and therefore its previous result. `late` reads the result of the same time. The group `slow` takes
/// longer than its interval.
pub(crate) const RULES: &str = "groups:
- name: direct
  rules:
  - {record: 'direct:time', expr: vector(time())}
  - {record: 'direct:load', expr: sum(load)}
  - {alert: Direct, expr: sum by (cluster) (load) > 0, for: 10s}
  - {alert: Both, expr: count(load) == 2, for: 10s}
- name: order
  rules:
  - {record: early, expr: 'time() - max(order:time)'}
  - {record: 'order:time', expr: vector(time())}
  - {record: late, expr: 'time() - max(order:time)'}
- name: slow
  rules:
  - {alert: Slow, expr: absent(slow)}
  - {record: 'slow:1m', expr: 'absent_over_time(slow[1m])'}
  - {record: 'slow:2m', expr: 'absent_over_time(slow[2m])'}
- name: chain
  rules:
  - {record: 'chain:time', expr: vector(time())}
  - {record: 'cluster:load', expr: sum by (cluster) (load)}
  - {record: 'total:load', expr: 'sum(cluster:load)'}
  - {alert: Recorded, expr: 'cluster:load > 0', for: 10s}
- name: pushed
  query_offset: 1m
  rules:
  - {record: 'pushed:time', expr: vector(time())}
  - {record: 'cluster:pushed', expr: sum by (cluster) (pushed)}
  - {alert: Pushed, expr: 'cluster:pushed > 0', for: 10s}
- name: last
  rules:
";

/// The value of a series at each time, with its cluster.
type Expected = (&'static str, Box<dyn Fn(i64) -> f64>);

#[derive(Clone, Copy)]
pub(crate) struct Model {
    pub(crate) seed: u64,
}

impl Model {
    pub(crate) fn load(self, cluster: usize, time: i64) -> f64 {
        let mut random = StdRng::seed_from_u64(self.seed ^ ((time / PERIOD) as u64) << 20 ^ (cluster as u64) << 60);
        random.random_range(0..2) as f64 * (cluster + 1) as f64
    }

    /// Returns whether the alerts about the load of a cluster fire after an evaluation at this time.
    pub(crate) fn fires(self, cluster: usize, time: i64) -> bool {
        self.load(cluster, time) > 0.0 && self.load(cluster, time - INTERVAL) > 0.0
    }

    /// Returns each recorded metric, the metric with the evaluation times of its group, and its series.
    pub(crate) fn series(self) -> Vec<(&'static str, &'static str, Vec<Expected>)> {
        let one = |value: Box<dyn Fn(i64) -> f64>| vec![("", value)];
        let total = move |time| self.load(0, time) + self.load(1, time);
        let of_cluster =
            |cluster: usize| -> Expected { (CLUSTERS[cluster], Box::new(move |time| self.load(cluster, time))) };
        vec![
            ("order:time", "order:time", one(Box::new(|time| (time / 1_000) as f64))),
            ("early", "order:time", one(Box::new(|_| (INTERVAL / 1_000) as f64))),
            ("late", "order:time", one(Box::new(|_| 0.0))),
            ("direct:load", "direct:time", one(Box::new(total))),
            ("cluster:load", "chain:time", vec![of_cluster(0), of_cluster(1)]),
            ("cluster:pushed", "pushed:time", vec![of_cluster(PUSHING)]),
            ("total:load", "chain:time", one(Box::new(total))),
        ]
    }

    /// Returns a Prometheus with all samples between two times. Queries do not read those after their own time.
    pub(crate) fn view(self, cluster: usize, replica: &str, from: i64, until: i64) -> View {
        let timestamps: Vec<i64> = (from / INTERVAL..until / INTERVAL).map(|step| step * INTERVAL).collect();
        let values = timestamps.iter().map(|time| self.load(cluster, *time)).collect();
        let chunks = AggrChunk::pack(&Samples { timestamps, values, ..Samples::default() }).unwrap();
        let labels = Labels::from_pairs([("cluster", CLUSTERS[cluster]), ("replica", replica)]);
        let range = TimeRange::new(from, i64::MAX);
        let tsdbs = vec![TsdbInfo { labels: labels.clone(), range }];
        let info = EndpointInfo {
            instance_id: labels.to_string(),
            label_sets: vec![labels],
            component: Component::SIDECAR.to_owned(),
            store: Some(StoreInfo { range, supports_sharding: true, supports_without_replica_labels: true, tsdbs }),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..EndpointInfo::default()
        };
        View { info, series: vec![ChunkSeries { labels: Labels::from_pairs([("__name__", "load")]), chunks }] }
    }
}
