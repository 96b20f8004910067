//! Decodes a segment file with raw or downsampled chunks.
#![no_main]

use bytes::Bytes;
use farview_model::{Samples, TimeRange};
use farview_tsdb::{aggr, segment};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let bytes = Bytes::copy_from_slice(data);
    let _ = segment::check_head(&bytes);
    let _ = aggr::decode(&bytes);
    let mut at = 0;
    while at < bytes.len() {
        let _ = segment::encoded_len(&bytes[at..]);
        let Ok(chunk) = segment::read(&bytes, at) else { return };
        if let Ok(segment::StoredChunk::Raw(chunk)) = chunk.open() {
            let _ = chunk.decode(TimeRange::ALL, &mut Samples::default());
        }
        assert!(!chunk.stored().is_empty(), "the position advances");
        at += chunk.stored().len();
    }
});
