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
}

impl Prometheus {
    /// Reads the state of the storage from the configuration and the own metrics of Prometheus.
    pub async fn storage(&self, timeout: Duration) -> Result<Storage, StoreError> {
        #[derive(Deserialize)]
        struct File {
            #[serde(default)]
            remote_read: Vec<IgnoredAny>,
        }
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
        })
    }
}
