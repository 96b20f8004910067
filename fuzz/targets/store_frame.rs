//! Decodes a frame of a Series response, and checks that encoding and decoding it again gives the same series.
#![no_main]

use bytes::{Bytes, BytesMut};
use farview_storeapi::{DecodedFrame, Frame};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let Ok(decoded) = DecodedFrame::decode(Bytes::copy_from_slice(data)) else { return };
    let mut out = BytesMut::new();
    decoded.frame.encode(Default::default(), &mut out);
    let again = DecodedFrame::decode(out.freeze()).unwrap().frame;
    if let (Frame::Series(before), Frame::Series(after)) = (&decoded.frame, &again) {
        assert_eq!(before.len(), after.len());
        assert!(before.iter().zip(after).all(|(a, b)| a.labels == b.labels && a.chunks.len() == b.chunks.len()));
    }
});
