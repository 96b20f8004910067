//! The calls to other members that the protocol needs. The simulation has another implementation.

use crate::Form;
use crate::error::Result;
use async_trait::async_trait;
use bytes::Bytes;
use farview_head::record::SeriesId;
use farview_model::{Labels, Slots};
use std::collections::BTreeMap;

/// The newest segments of a log.
#[derive(Debug)]
pub struct Recent {
    pub(crate) records: Bytes,
    /// The number after the last acknowledged segment.
    pub(crate) next: u64,
    /// The end of the second in which the writer has acknowledged them, in Unix ms. Earlier versions do not tell.
    pub(crate) acknowledged: Option<i64>,
    /// Whether segments of a later second follow.
    pub(crate) has_more: bool,
}

/// The data that an owner holds of a cut and slot.
#[derive(Debug)]
pub struct Export {
    pub(crate) records: Bytes,
    /// For each log, the first segment that the records may lack. They may lack all segments of other logs.
    pub(crate) next: BTreeMap<u64, u64>,
}

/// The other members of a journal.
#[async_trait]
pub trait Peers: Send + Sync {
    /// Returns the names of the members that respond, with the slots that they announce.
    fn members(&self) -> Vec<(String, Slots)>;
    /// Asks the writer of a log for its segments from `next` on.
    async fn follow(&self, member: &str, log: u64, next: u64, slots: Slots, form: Form) -> Result<Recent>;
    /// Asks an owner for its data. With `complete`, it answers only if it has read all logs of the cut to their end markers.
    async fn export(&self, member: &str, cut: u64, slot: u8, complete: bool) -> Result<Export>;
    /// Asks an owner which of some series of a stream it holds.
    async fn known_series(&self, member: &str, external: &Labels, series: &[SeriesId]) -> Result<Vec<SeriesId>>;
    /// Asks a member for the slots for which it has recently read the journal to its end.
    async fn current_slots(&self, member: &str) -> Result<Slots>;
}
