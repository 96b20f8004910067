//! Decodes a request of remote write. The first byte selects the version. A receiver must be able to read all records that it writes.
#![no_main]

use farview_head::Head;
use farview_model::Slots;
use farview_receive::Decoders;
use libfuzzer_sys::fuzz_target;
use std::sync::LazyLock;

static DECODERS: LazyLock<Decoders> = LazyLock::new(|| Decoders::new().expect("the flags are valid"));

fuzz_target!(|data: &[u8]| {
    let Some((format, body)) = data.split_first() else { return };
    if let Some(records) = DECODERS.decode(format % 2, body) {
        Head::new(1).add(0, &records, Slots::ALL).expect("the records are valid");
    }
});
