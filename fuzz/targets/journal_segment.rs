//! Decodes a segment or snapshot of a journal, and reads its records.
#![no_main]

use farview_head::Head;
use farview_model::{Slots, TimeRange};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    // Random bytes are rarely a valid frame of zstd, so they also count as records themselves.
    let head = Head::new(1);
    let records = farview_journal::read_any(data);
    let _ = head.add(0, records.as_deref().unwrap_or(data), Slots::ALL);
    for stream in head.streams() {
        for series in stream.select(&[], TimeRange::ALL, Slots::ALL).iter() {
            let _ = (series.labels(), stream.chunks(&series.id(), TimeRange::ALL));
        }
    }
});
