//! A pod and the values of its metrics.

use crate::random::{Random, Use};
use crate::{CPU, DURATION, FAILING_WORKLOAD, MEMORY, Mesh, REQUESTS, Requests, durations, labels, traffic};
use farview_model::{FloatHistogram, Labels, METRIC_NAME, TimeRange};

/// The status codes of good and of failed requests.
const CODES: [&str; 2] = ["200", "503"];
/// Time after which the random part of a rate changes, in ms.
const NOISE_PERIOD: i64 = 10_000;

/// A pod of a workload.
#[derive(Debug, Clone)]
pub struct Pod {
    /// Number of the workload.
    pub workload: usize,
    /// Name of the pod.
    pub name: String,
    /// Address of the pod's metrics. It is only a label value, and nothing listens there.
    pub instance: String,
    /// The time in which the pod runs, in ms.
    pub life: TimeRange,
    mesh: Mesh,
    pub(crate) random: Random,
}

/// The value of a series.
#[derive(Debug, Clone)]
pub enum Value {
    /// A float.
    Float(f64),
    /// A native histogram.
    Histogram(FloatHistogram),
}

impl Pod {
    pub(crate) fn new(mesh: Mesh, workload: usize, life: TimeRange, release: Random, number: i64) -> Self {
        let random = release.at(number);
        let hash = release.of(Use::Name).0 >> 28;
        let own = random.of(Use::Name).0;
        let name = format!("{}-{hash:09x}-{:04x}{number:x}", Mesh::name(workload), own >> 48);
        let instance = format!("10.{}.{}.{}:15090", own % 16, (own >> 8) % 256, (own >> 16) % 256);
        Self { workload, name, instance, life, mesh, random }
    }

    /// Returns the labels that the scrape configuration of the shipped manifests adds to all series of the pod.
    pub fn target_labels(&self) -> Labels {
        let app = Mesh::name(self.workload);
        let namespace = Mesh::namespace(self.workload);
        let own = [("app", &app), ("namespace", &namespace), ("pod", &self.name), ("instance", &self.instance)];
        Labels::from_pairs(own.map(|(name, value)| (name, value.as_str())).into_iter().chain([("job", "envoy-stats")]))
    }

    /// Returns the labels of all series that the pod can expose, without those of the target. [`Pod::values`] refers to them by index.
    pub fn series(&self) -> Vec<Labels> {
        let named = |labels: &Labels, name: &str| labels.with(&Labels::from_pairs([(METRIC_NAME, name)]));
        let container = Labels::from_pairs([("container", "app")]);
        let mut all = vec![named(&container, CPU), named(&container, MEMORY)];
        for edge in 0..self.edges() {
            let caller = (self.workload + 1 + edge / 2) % self.mesh.workloads;
            let common = labels::of_requests(caller, self.workload, CODES[edge % 2]);
            all.push(named(&common, REQUESTS));
            if self.mesh.classic {
                let bucket = named(&common, &format!("{DURATION}_bucket"));
                all.extend(durations::CLASSIC.map(|(bound, _)| bucket.with(&Labels::from_pairs([("le", bound)]))));
                all.extend(["sum", "count"].map(|suffix| named(&common, &format!("{DURATION}_{suffix}"))));
            }
            all.extend(self.mesh.native.then(|| named(&common, DURATION)));
        }
        all
    }

    /// Calls `each` with the index and the value of each series that the pod exposes at time `t`, in ms.
    pub fn values(&self, t: i64, mut each: impl FnMut(usize, Value)) {
        let t = t.clamp(self.life.mint, self.life.maxt);
        let rate = traffic::rate(self.workload);
        let volume = traffic::volume(self.life.mint, t);
        let cpu = (0.02 + rate / 200.0) * self.vary(volume, self.random.of(Use::Cpu), t);
        each(0, Value::Float((cpu * 1e6).round() / 1e6));
        let pages =
            20_000.0 * (1.0 + traffic::level(t) / 4.0 + self.random.of(Use::Memory).noise(t, NOISE_PERIOD) / 50.0);
        each(1, Value::Float(pages.round() * 4_096.0));
        let width = 1 + usize::from(self.mesh.classic) * (durations::CLASSIC.len() + 2) + usize::from(self.mesh.native);
        for edge in 0..self.edges() {
            let requests = self.count(edge, volume, t);
            let first = 2 + edge * width;
            if requests == 0.0 {
                continue;
            }
            each(first, Value::Float(requests));
            let random = self.random.of(Use::Durations).at(edge as i64);
            if self.mesh.classic {
                let (buckets, sum) = durations::classic(requests, random);
                for (i, value) in buckets.into_iter().chain([sum, requests]).enumerate() {
                    each(first + 1 + i, Value::Float(value));
                }
            }
            if self.mesh.native {
                each(first + width - 1, Value::Histogram(durations::native(requests, random)));
            }
        }
    }

    /// Returns the requests that the pod has got up to time `t`, in ms.
    pub fn requests(&self, t: i64) -> Requests {
        let t = t.clamp(self.life.mint, self.life.maxt);
        let volume = traffic::volume(self.life.mint, t);
        let with_code = |code| (code..self.edges()).step_by(2).map(|edge| self.count(edge, volume, t) as u64).sum();
        Requests { good: with_code(0), failed: with_code(1) }
    }

    /// Returns the number of combinations of a caller and a status code. Those with an odd index are failures.
    fn edges(&self) -> usize {
        CODES.len() * self.mesh.callers
    }

    fn count(&self, edge: usize, volume: f64, t: i64) -> f64 {
        let random = self.random.of(Use::Requests).at(edge as i64);
        let mut volume = self.vary(volume, random, t);
        if edge % 2 == 1 {
            volume *= traffic::failures(self.workload);
            volume += if self.workload == FAILING_WORKLOAD { traffic::incidents(self.life.mint, t) } else { 0.0 };
        }
        (traffic::rate(self.workload) * volume + random.unit()).floor()
    }

    /// Adds noise to the volume of traffic since the start of the pod. The noise changes more slowly than the volume, which never falls.
    fn vary(&self, volume: f64, random: Random, t: i64) -> f64 {
        let noise = random.noise(t, NOISE_PERIOD) - random.noise(self.life.mint, NOISE_PERIOD);
        volume + noise * traffic::MIN_LEVEL * NOISE_PERIOD as f64 / 1_000.0
    }
}
