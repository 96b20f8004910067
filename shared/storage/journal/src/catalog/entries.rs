//! Reads single entries of a catalog, for backups. Each function returns `None` for a damaged entry.

use super::{Entry, Event, parse};
use crate::storage::{CATALOG, key, log_folder};
use bytes::Bytes;
use farview_block::BlockId;

/// Returns the key of the first entry, which is never deleted.
pub fn first_key() -> String {
    key(CATALOG, 1)
}

/// Returns the random ID of an entry.
pub fn id(entry: &[u8]) -> Option<String> {
    Some(parse(entry).ok()?.id)
}

/// Returns the `origin` of [`block_source`](crate::block_source) from the first entry.
pub fn origin(first: &[u8]) -> Option<String> {
    Some(parse(first).ok()?.origin())
}

/// Returns the first entry of a journal that is restored at a time, in Unix ms.
pub fn restored(first: &[u8], now: i64) -> Option<Bytes> {
    Some(Entry { restored: Some(now), ..parse(first).ok()? }.to_json())
}

/// Returns the key of the segment that an entry leaves out of the blocks, if it does so.
pub fn skipped_segment(entry: &[u8]) -> Option<String> {
    let Event::Skip { log, segment, .. } = parse(entry).ok()?.event else { return None };
    Some(key(&log_folder(log), segment))
}

/// Returns the number of the cut that an entry reports as written, and the sources of its blocks, if it has these.
pub fn written_sources(entry: &[u8]) -> Option<(u64, Vec<BlockId>)> {
    let Event::Done { cut, sources, .. } = parse(entry).ok()?.event else { return None };
    (!sources.is_empty()).then_some((cut, sources))
}
