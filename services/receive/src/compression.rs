//! Decompresses the body of a request within its memory.

use crate::memory::Memory;
use crate::refusal::Refusal;
use std::io::Read;

/// A buffer whose size is not known in advance is copied when it grows. The window of zstd can be as large as one more copy.
pub(crate) const BUFFER_COPIES: usize = 2;
/// Number of bytes to decompress before more memory is reserved.
const STEP: u64 = 256 << 10;
/// Size in bytes up to which a buffer grows. A larger body is decompressed twice, first only to find its size. The allocator returns
/// the earlier copies of a growing buffer too late to keep the process within `--farview.write-memory`.
const MAX_GROWING: usize = 8 << 20;

pub(crate) fn decompress(encoding: &str, body: Vec<u8>, memory: &mut Memory) -> Result<Vec<u8>, Refusal> {
    let malformed =
        |error: std::io::Error| Refusal::invalid(format!("the body is not compressed with {encoding}: {error}"));
    match encoding {
        "" | "identity" => return Ok(body),
        "snappy" => {
            memory.add(snap::raw::decompress_len(&body).map_err(|error| malformed(error.into()))?)?;
            return snap::raw::Decoder::new().decompress_vec(&body).map_err(|error| malformed(error.into()));
        }
        "gzip" | "zstd" => {}
        _ => return Err(Refusal::unsupported("Content-Encoding", encoding, "snappy, gzip or zstd")),
    }
    let is_zstd = encoding == "zstd";
    let open = || -> std::io::Result<Box<dyn Read + '_>> {
        let body = body.as_slice();
        Ok(if is_zstd {
            Box::new(zstd::Decoder::new(body)?)
        } else {
            Box::new(flate2::read::MultiGzDecoder::new(body))
        })
    };
    let mut reader = open().map_err(malformed)?;
    let mut out = Vec::new();
    let mut size = 0;
    while let read @ 1.. = reader.by_ref().take(STEP).read_to_end(&mut out).map_err(malformed)? {
        memory.add(read * (BUFFER_COPIES + usize::from(is_zstd)))?;
        size += read;
        if size >= MAX_GROWING {
            out.clear();
        }
    }
    drop(reader);
    if out.len() < size {
        out = vec![0; size];
        open().and_then(|mut reader| reader.read_exact(&mut out)).map_err(malformed)?;
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Pool;
    use axum::http::StatusCode;

    #[test]
    fn a_large_body_gets_a_buffer_of_its_size_or_is_refused() {
        for size in [0, 1_000, MAX_GROWING - 1, MAX_GROWING, MAX_GROWING + 300_000] {
            let text = b"0123456".repeat(size / 7 + 1)[..size].to_vec();
            let mut gzip = Vec::new();
            flate2::read::GzEncoder::new(&text[..], flate2::Compression::fast()).read_to_end(&mut gzip).unwrap();
            for (encoding, body) in [("gzip", gzip), ("zstd", zstd::encode_all(&text[..], 1).unwrap())] {
                let within = |limit| decompress(encoding, body.clone(), &mut Pool::new(limit).request().unwrap());
                let out = within(64 << 20).unwrap();
                assert!(out == text, "{encoding}, {size} bytes");
                if size >= MAX_GROWING {
                    assert_eq!(out.capacity(), size);
                    assert_eq!(within(4 << 20).map(drop).unwrap_err().status, StatusCode::PAYLOAD_TOO_LARGE);
                }
            }
        }
    }
}
