//! The settings of a mesh, and its releases.

use crate::random::{Random, Use};
use crate::{DAY, MINUTE, Pod};
use farview_model::TimeRange;

/// A service mesh, and the way in which Prometheus scrapes it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Mesh {
    /// Seed of all random choices. Meshes with different seeds have the same workloads, but other pods.
    pub seed: u64,
    /// Number of workloads.
    pub workloads: usize,
    /// Number of pods of each workload.
    pub pods: usize,
    /// Number of workloads that call each pod. It must be at most `workloads`.
    pub callers: usize,
    /// Mean time between two releases of a workload, in ms. The actual time is 0.25 to 1.75 times as long.
    pub release_interval: i64,
    /// Scrape interval, in ms.
    pub interval: i64,
    /// Each replica misses one scrape in this many; 0 for none.
    pub missed_one_in: u64,
    /// Whether pods have classic histograms: 22 series for each caller and status code.
    pub classic: bool,
    /// Whether pods have native histograms.
    pub native: bool,
}

/// A number of requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Requests {
    /// Requests with the status code 200.
    pub good: u64,
    /// Requests with the status code 503.
    pub failed: u64,
}

impl std::iter::Sum for Requests {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, it| Self { good: sum.good + it.good, failed: sum.failed + it.failed })
    }
}

const NAMES: [&str; 8] = ["cart", "checkout", "payment", "search", "catalog", "shipping", "accounts", "reviews"];

impl Mesh {
    /// The mesh for benchmarks over hours: about 27,000 series at a time.
    pub const DAY: Self = Self {
        seed: 1,
        workloads: 60,
        pods: 5,
        callers: 2,
        release_interval: DAY / 3,
        interval: 15_000,
        missed_one_in: 1_000,
        classic: true,
        native: false,
    };
    /// The mesh for benchmarks over two weeks: about 2,700 series at a time.
    pub const FORTNIGHT: Self = Self { workloads: 6, interval: 30_000, ..Self::DAY };
    /// The mesh for benchmarks over six weeks: about 4,500 series at a time.
    pub const LONG: Self = Self { workloads: 10, interval: 30_000, ..Self::DAY };
    /// The mesh for tests: about 300 series at a time, of all types, and a release of each workload in every hour.
    pub const SMALL: Self = Self {
        workloads: 3,
        pods: 2,
        callers: 1,
        release_interval: 60 * MINUTE,
        missed_one_in: 100,
        native: true,
        ..Self::DAY
    };

    /// Returns the name of a workload, which is also the name of its service.
    pub fn name(workload: usize) -> String {
        match (NAMES[workload % NAMES.len()], workload / NAMES.len()) {
            (name, 0) => name.to_owned(),
            (name, number) => format!("{name}-{number}"),
        }
    }

    /// Returns the namespace of a workload.
    pub fn namespace(workload: usize) -> String {
        format!("team-{}", workload % 7)
    }

    /// Returns the pods that run at some time in `range`, in ms.
    pub fn pods(&self, range: TimeRange) -> Vec<Pod> {
        (0..self.workloads).flat_map(|workload| self.pods_of(workload, range)).collect()
    }

    /// Returns the true number of requests that a workload gets after `from` and up to `until`, in ms. It includes the requests that no
    /// scrape has seen, because the pod ended first.
    pub fn requests(&self, workload: usize, from: i64, until: i64) -> Requests {
        let between = |pod: Pod| {
            let before = pod.requests(from);
            let after = pod.requests(until);
            Requests { good: after.good - before.good, failed: after.failed - before.failed }
        };
        self.pods_of(workload, TimeRange::new(from, until)).map(between).sum()
    }

    fn pods_of(&self, workload: usize, range: TimeRange) -> impl Iterator<Item = Pod> {
        let random = Random(self.seed).at(workload as i64);
        let every = self.release_interval;
        let start = move |release: i64| {
            let delay = random.unit() + 0.75 * random.of(Use::Release).at(release).unit();
            release * every + (delay * every as f64) as i64
        };
        // A rollout replaces one pod each minute, and ends before the next one begins.
        let mesh = *self;
        let pause = MINUTE.min(every / 4 / self.pods.max(1) as i64);
        let releases = range.mint.div_euclid(every) - 3..=range.maxt.div_euclid(every);
        releases.flat_map(move |release| {
            (0..mesh.pods as i64).filter_map(move |number| {
                let life = TimeRange::new(start(release) + number * pause, start(release + 1) + number * pause - 1);
                life.overlaps(range).then(|| Pod::new(mesh, workload, life, random.at(release), number))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FAILING_WORKLOAD, HOUR};
    use std::collections::BTreeSet;

    #[test]
    fn releases_replace_all_pods_and_keep_their_number() {
        let mesh = Mesh::FORTNIGHT;
        for t in (0..2 * DAY).step_by(37_000) {
            assert_eq!(mesh.pods(TimeRange::new(t, t)).len(), 30, "at {t}");
        }
        let pods = mesh.pods(TimeRange::new(0, 10 * DAY));
        assert!((900..=960).contains(&pods.len()), "{}", pods.len());
        assert_eq!(pods.iter().map(|pod| &pod.name).collect::<BTreeSet<_>>().len(), pods.len());
    }

    #[test]
    fn true_counts_add_up_and_show_the_incident() {
        let mesh = Mesh::SMALL;
        let hours = (0..24).map(|hour| mesh.requests(0, hour * HOUR, (hour + 1) * HOUR));
        assert_eq!(hours.sum::<Requests>(), mesh.requests(0, 0, DAY));
        let ratio = |day: i64| {
            let requests = mesh.requests(FAILING_WORKLOAD, day * DAY, (day + 1) * DAY);
            requests.failed as f64 / requests.good as f64
        };
        assert!(ratio(11) < 0.001 && ratio(12) > 0.03 && ratio(40) > 0.03, "{} {}", ratio(11), ratio(12));
    }
}
