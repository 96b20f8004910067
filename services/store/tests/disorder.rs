//! Tests blocks whose index has series that are out of order, because their labels were written unsorted.

use crate::stage::{Stage, blocks};
use farview_model::{Matcher, TimeRange};
use farview_storeapi::SelectRequest;
use std::path::Path;

const SERIES: usize = 300;

/// Computes a CRC-32C bit by bit (RFC 3720, appendix B.4).
fn crc32c(bytes: &[u8]) -> u32 {
    let step = |crc: u32| (crc >> 1) ^ (0x82f6_3b78 & (crc & 1).wrapping_neg());
    !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), |crc, _| step(crc)))
}

fn uvarint(bytes: &[u8]) -> (usize, usize) {
    let len = bytes.iter().position(|byte| byte & 0x80 == 0).unwrap() + 1;
    (bytes[..len].iter().enumerate().fold(0, |value, (i, byte)| value | usize::from(byte & 0x7f) << (7 * i)), len)
}

/// Swaps the labels of two series and writes them in the wrong order. The references to the symbols must have equal lengths.
fn swap_labels(index: &Path, pair: [usize; 2]) {
    let mut bytes = std::fs::read(index).unwrap();
    let toc = bytes.len() - 52;
    let mut at = u64::from_be_bytes(bytes[toc + 8..toc + 16].try_into().unwrap()) as usize;
    let mut places = Vec::new();
    for _ in 0..SERIES {
        at = at.next_multiple_of(16);
        let (len, head) = uvarint(&bytes[at..]);
        places.push(at + head..at + head + len);
        at += head + len + 4;
    }
    // A series begins with the number of labels, followed by the references of names and values, here of __name__ and pod.
    let labels = |content: &[u8]| {
        let mut at = 1;
        let ends: [usize; 4] = std::array::from_fn(|_| {
            at += uvarint(&content[at..]).1;
            at
        });
        [content[ends[1]..ends[3]].to_vec(), content[1..ends[1]].to_vec()].concat()
    };
    let [one, two] = pair.map(|number| places[number].clone());
    let of_one = labels(&bytes[one.clone()]);
    let of_two = labels(&bytes[two.clone()]);
    assert_eq!(of_one.len(), of_two.len());
    for (place, labels) in [(one, of_two), (two, of_one)] {
        bytes[place.start + 1..place.start + 1 + labels.len()].copy_from_slice(&labels);
        let sum = crc32c(&bytes[place.clone()]).to_be_bytes();
        bytes[place.end..place.end + 4].copy_from_slice(&sum);
    }
    std::fs::write(index, bytes).unwrap();
}

#[tokio::test]
async fn series_out_of_order_in_the_index_are_returned_sorted() {
    // The first pair is detected in the first batch, the second one only after a batch has been sent.
    for pair in [[140, 299], [270, 299]] {
        let root = tempfile::tempdir().unwrap();
        let id = blocks::write(root.path(), 0, SERIES, &[("cluster", "east")]);
        swap_labels(&root.path().join(id.to_string()).join("index"), pair);
        let bucket = format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", root.path().display());
        let stage = Stage::start(&bucket, &[]).await;
        let request = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("__name__", "requests_total")]);
        for _ in 0..2 {
            let answer = stage.select(&request).await.unwrap();
            assert!(answer.warnings.is_empty(), "{:?}", answer.warnings);
            assert!(answer.series.is_sorted_by(|a, b| a.labels < b.labels), "{pair:?}");
            assert_eq!(answer.series.len(), SERIES);
            assert!(answer.series.iter().all(|series| series.labels.get("cluster") == Some("east")));
        }
    }
}
