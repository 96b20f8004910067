//! The metrics of a journal.

use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use prometheus_client::registry::Registry;

/// The metrics of a member of a journal.
#[derive(Debug, Clone, Default)]
pub struct JournalMetrics {
    pub(crate) segments: Counter,
    pub(crate) segment_bytes: Counter,
    pub(crate) samples: Counter,
    pub(crate) write_failures: Counter,
    pub(crate) logs_ended: Counter,
    pub(crate) skipped: Counter,
    pub(crate) recounts: Counter,
    pub(crate) conflicts: Counter,
    pub(crate) cut_failures: Counter,
    pub(crate) uploads: Counter,
    pub(crate) upload_failures: Counter,
    pub(crate) members: Gauge,
    pub(crate) slots: Gauge,
    pub(crate) series: Gauge,
    pub(crate) memory: Gauge,
    pub(crate) damaged: Gauge,
    pub(crate) complete_until: Gauge,
    pub(crate) cut_wait: Gauge,
}

impl JournalMetrics {
    /// Registers the metrics.
    pub fn register(registry: &mut Registry) -> Self {
        let this = Self::default();
        registry.register("thanos_shipper_uploads", "Number of uploaded blocks", this.uploads.clone());
        registry.register(
            "thanos_shipper_upload_failures",
            "Number of failed uploads of blocks",
            this.upload_failures.clone(),
        );
        registry.register(
            "prometheus_tsdb_head_series",
            "Number of series that this member holds in memory",
            this.series.clone(),
        );
        let group = registry.sub_registry_with_prefix("farview_journal");
        for (name, help, counter) in [
            ("segments", "Number of segments that this member has written", &this.segments),
            ("segment_bytes", "Size of the segments that this member has written", &this.segment_bytes),
            ("samples", "Number of samples that this member has written", &this.samples),
            ("write_failures", "Number of segments that could not be written in time", &this.write_failures),
            (
                "logs_ended",
                "Number of logs that this member has ended because their writer was silent",
                &this.logs_ended,
            ),
            ("skipped_segments", "Number of damaged segments that this member has left out of blocks", &this.skipped),
            (
                "recounts",
                "Number of slots of a cut for which the owners had different numbers of samples",
                &this.recounts,
            ),
            ("conflicts", "Number of samples that were dropped for another value at the same time", &this.conflicts),
            ("cut_failures", "Number of failed attempts to write the blocks of a cut", &this.cut_failures),
        ] {
            group.register(name, help, counter.clone());
        }
        for (name, help, gauge) in [
            ("members", "Number of members that respond, including this one", &this.members),
            ("slots", "Number of the 128 slots whose series this member holds", &this.slots),
            ("memory_bytes", "Estimated memory of the series that this member holds", &this.memory),
            ("damaged_segments", "Number of segments that this member cannot read", &this.damaged),
            (
                "complete_until_timestamp_seconds",
                "Time until which this member has all acknowledged samples of its slots",
                &this.complete_until,
            ),
            ("cut_wait_seconds", "Longest time for which a closed cut has been waiting for its blocks", &this.cut_wait),
        ] {
            group.register(name, help, gauge.clone());
        }
        this
    }
}
