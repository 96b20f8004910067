//! Creates chunks with an unknown encoding, for tests of code that reads blocks.

use farview_tsdb::segment::{self, MAX_SEGMENT_LEN, SEGMENT_HEAD_LEN, SegmentChunk, SegmentSink, SegmentWriter};
use std::path::Path;

#[derive(Default)]
struct Memory(Vec<u8>);

impl SegmentSink for Memory {
    fn begin(&mut self, _: u32) -> std::io::Result<()> {
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Changes the encoding of the first chunk in a segment to `number`.
pub(crate) fn renumber(path: &Path, number: u8) {
    let old = bytes::Bytes::from(std::fs::read(path).unwrap());
    let mut writer = SegmentWriter::new(Memory::default(), MAX_SEGMENT_LEN);
    let mut at = SEGMENT_HEAD_LEN;
    while at < old.len() {
        let chunk = segment::read(&old, at).unwrap();
        let encoding = if at == SEGMENT_HEAD_LEN { number } else { chunk.encoding() };
        writer.write([&SegmentChunk::new(encoding, &chunk.data())]).unwrap();
        at += chunk.stored().len();
    }
    let new = writer.finish().0;
    assert_eq!(new.len(), old.len());
    std::fs::write(path, new).unwrap();
}
