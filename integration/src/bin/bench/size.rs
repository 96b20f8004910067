//! The amounts of data.

use crate::Args;
use farview_workload::{DAY, HOUR, MINUTE, Mesh};

/// Mean number of active series of a workload of [`Mesh::DAY`].
const SERIES_OF_WORKLOAD: usize = 470;

/// A mesh, and the time in ms for which it has samples.
pub(crate) type Data = (Mesh, i64);

/// The data of each benchmark.
pub(crate) struct Size {
    /// The mesh of the table `size`.
    pub(crate) large: Mesh,
    pub(crate) distance: Data,
    pub(crate) store: Data,
    pub(crate) sidecar: Data,
    /// The time is the longer range of the dashboards.
    pub(crate) dashboards: Data,
    /// The data of the tables `compactor` and `weeks`. The compactor makes 1h data only from a complete period of two weeks.
    pub(crate) weeks: Data,
    pub(crate) receiver: Data,
    /// The time is the evaluation interval.
    pub(crate) rules: Data,
    /// A shorter measurement of queries is repeated until it has taken this CPU time in seconds, because the kernel counts in ticks.
    pub(crate) least_cpu: f64,
    /// Number of rounds for short measurements.
    pub(crate) rounds: u16,
}

impl Size {
    pub(crate) fn of(args: &Args) -> Self {
        let third = Mesh { workloads: 20, ..Mesh::DAY };
        let usual = Self {
            large: Mesh { workloads: (args.series / SERIES_OF_WORKLOAD).max(2), interval: MINUTE, ..Mesh::DAY },
            distance: (Mesh { interval: MINUTE, ..Mesh::FORTNIGHT }, 2 * DAY),
            store: (Mesh { native: true, ..Mesh::DAY }, 6 * HOUR),
            sidecar: (third, 6 * HOUR),
            dashboards: (Mesh::FORTNIGHT, DAY),
            weeks: (Mesh::FORTNIGHT, 346 * HOUR),
            receiver: (Mesh::DAY, 10 * MINUTE),
            rules: (third, 5_000),
            least_cpu: 0.4,
            rounds: 3,
        };
        let tiny = Mesh { workloads: 2, pods: 2, callers: 1, ..Mesh::DAY };
        let mut size = if args.small {
            Self {
                large: Mesh { workloads: 2, ..usual.large },
                distance: (tiny, 2 * HOUR),
                store: (Mesh { native: true, ..tiny }, 2 * HOUR),
                sidecar: (tiny, 3 * HOUR),
                dashboards: (tiny, 3 * HOUR),
                weeks: (Mesh { pods: 1, interval: 2 * MINUTE, ..tiny }, 346 * HOUR),
                receiver: (tiny, 10 * MINUTE),
                rules: (tiny, 2_000),
                least_cpu: 0.02,
                rounds: 1,
            }
        } else if args.long {
            Self { weeks: (Mesh::LONG, 43 * DAY), receiver: (Mesh::DAY, 30 * MINUTE), ..usual }
        } else {
            usual
        };
        size.weeks.0.release_interval = DAY / i64::from(args.releases);
        size
    }
}
