//! Decodes remote read responses: streamed chunks, and samples from old servers. The first byte determines the size of the pieces in
//! which the stream is received.
#![no_main]

#[allow(dead_code)]
#[path = "../../shared/network/prometheus/src/remote_read/frames.rs"]
mod frames;
#[path = "../../shared/network/prometheus/src/remote_read/samples.rs"]
mod samples;

use bytes::BytesMut;
use farview_storeapi::wire::LabelsDecoder;
use libfuzzer_sys::fuzz_target;

/// Returns the frames of a stream up to the first invalid one.
fn all(stream: &[u8], step: usize) -> Vec<Vec<u8>> {
    let mut buffer = BytesMut::new();
    let mut found = Vec::new();
    let mut labels = LabelsDecoder::default();
    for piece in stream.chunks(step) {
        buffer.extend_from_slice(piece);
        loop {
            match frames::take_frame(&mut buffer) {
                Ok(Some(frame)) => {
                    let _ = frames::read_chunked(&frame, &mut labels);
                    found.push(frame.to_vec());
                }
                Ok(None) => break,
                Err(_) => return found,
            }
        }
    }
    found
}

fuzz_target!(|data: &[u8]| {
    let Some((step, stream)) = data.split_first() else { return };
    assert_eq!(all(stream, usize::from(*step) + 1), all(stream, usize::MAX));
    // Skips the checksum, because random bytes rarely have a valid one.
    let _ = frames::read_chunked(&bytes::Bytes::copy_from_slice(stream), &mut LabelsDecoder::default());
    let _ = samples::read_samples(stream, &farview_model::Budget::root("fuzz", 1 << 30));
});
