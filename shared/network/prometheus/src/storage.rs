//! Tells where Prometheus has its samples.

use crate::{Prometheus, error};
use farview_model::ErrorKind;
use farview_storeapi::StoreError;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::time::Duration;

/// The state of Prometheus' storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Storage {
    /// Number of loaded blocks.
    pub blocks: usize,
    /// Size of their files when Prometheus last listed them, which it does every minute.
    pub block_bytes: u64,
    /// Start of the samples in memory, in ms, without the late ones.
    pub head_mint: i64,
    /// Whether answers also have samples of other servers (`remote_read`).
    pub reads_remote: bool,
    /// `out_of_order_time_window`, in ms.
    pub late_window: i64,
    /// Number of the current segment of the write-ahead log.
    pub log_segment: Option<u32>,
    /// Size of the write-ahead log. Older versions do not report it.
    pub log_bytes: Option<u64>,
}

/// The part of the configuration that is about samples.
#[derive(Deserialize)]
struct File {
    #[serde(default)]
    remote_read: Vec<IgnoredAny>,
    storage: Option<Section>,
}

#[derive(Deserialize)]
struct Section {
    tsdb: Option<Tsdb>,
}

#[derive(Deserialize)]
struct Tsdb {
    out_of_order_time_window: Option<farview_config::PromDuration>,
}

impl File {
    fn late_window(self) -> i64 {
        self.storage.and_then(|storage| storage.tsdb?.out_of_order_time_window).map_or(0, |window| window.as_millis())
    }
}

impl Prometheus {
    /// Returns `out_of_order_time_window` of the configuration, in ms.
    pub async fn out_of_order_window(&self, timeout: Duration) -> Result<i64, StoreError> {
        Ok(self.configuration::<File>(timeout).await?.late_window())
    }

    /// Reads the state of the storage from the configuration and the own metrics of Prometheus.
    pub async fn storage(&self, timeout: Duration) -> Result<Storage, StoreError> {
        let file: File = self.configuration(timeout).await?;
        let metrics = self.own_metrics(timeout).await?;
        let value = |name: &str| {
            metrics.value(name).ok_or_else(|| error(ErrorKind::NotFound, format!("Prometheus has no metric {name}")))
        };
        Ok(Storage {
            blocks: value("prometheus_tsdb_blocks_loaded")? as usize,
            block_bytes: value("prometheus_tsdb_storage_blocks_bytes")? as u64,
            head_mint: value("prometheus_tsdb_head_min_time")? as i64,
            reads_remote: !file.remote_read.is_empty(),
            late_window: file.late_window(),
            log_segment: metrics.value("prometheus_tsdb_wal_segment_current").map(|number| number as u32),
            log_bytes: metrics.value("prometheus_tsdb_wal_storage_size_bytes").map(|bytes| bytes as u64),
        })
    }
}
