//! The list of the benchmarks.
//!
//! A new table needs a file in `tables`, a [`Name`], and a pair of markers in `docs/reference/performance.md`.

mod compactor;
mod dashboards;
mod distance;
mod pair;
mod receiver;
mod regions;
mod rules;
mod sidecar;
mod size;
mod store;
mod weeks;

use crate::Run;
use crate::table::Table;
use clap::ValueEnum;
use std::fmt;
use std::path::Path;

/// A table of the manual.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Name {
    /// All services at a million series, within their memory limits.
    Size,
    /// Queries over ten clusters in a distant bucket.
    Distance,
    /// A large query over a pair of replicas.
    Pair,
    /// Round trips and bytes between regions.
    Regions,
    /// Queries over hours of data in a store.
    Store,
    /// Queries over one sidecar, and over a pair.
    Sidecar,
    /// Dashboards: first load and refresh.
    Dashboards,
    /// Merging and downsampling weeks of blocks.
    Compactor,
    /// Queries over weeks of raw and downsampled data.
    Weeks,
    /// Remote write.
    Receiver,
    /// Recording and alerting rules.
    Rules,
}

impl Name {
    /// Returns `names` in the order of the manual, or all names if there are none.
    pub(crate) fn selected(names: &[Self]) -> impl Iterator<Item = Self> {
        Self::value_variants().iter().copied().filter(|name| names.is_empty() || names.contains(name))
    }

    /// Runs the benchmark. `dir` is an empty folder for its data.
    pub(crate) async fn measure(self, run: &Run, dir: &Path) -> anyhow::Result<Table> {
        match self {
            Self::Size => size::measure(run, dir).await,
            Self::Distance => distance::measure(run, dir).await,
            Self::Pair => pair::measure(run, dir).await,
            Self::Regions => regions::measure(run, dir).await,
            Self::Store => store::measure(run, dir).await,
            Self::Sidecar => sidecar::measure(run, dir).await,
            Self::Dashboards => dashboards::measure(run, dir).await,
            Self::Compactor => compactor::measure(run, dir).await,
            Self::Weeks => weeks::measure(run, dir).await,
            Self::Receiver => receiver::measure(run, dir).await,
            Self::Rules => rules::measure(run, dir).await,
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}
