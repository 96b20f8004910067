//! The encodings of chunks, and the errors and checks that all decoders share.

use farview_model::ErrorKind;
use std::fmt;

/// Encoding of a chunk, with Prometheus' numbers (`tsdb/chunkenc/chunk.go`). The numbers in StoreAPI are lower by one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Encoding {
    /// Floats with Gorilla compression.
    Xor = 1,
    /// Native histograms with integer counts.
    Histogram = 2,
    /// Native histograms with float counts.
    FloatHistogram = 3,
    /// Floats with start timestamps, compressed similarly to [`Encoding::Xor`].
    Xor2 = 4,
    /// [`Encoding::Histogram`] with start timestamps.
    HistogramSt = 5,
    /// [`Encoding::FloatHistogram`] with start timestamps.
    FloatHistogramSt = 6,
}

impl Encoding {
    /// Returns the encoding with Prometheus' number `byte`.
    pub const fn from_byte(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Xor,
            2 => Self::Histogram,
            3 => Self::FloatHistogram,
            4 => Self::Xor2,
            5 => Self::HistogramSt,
            6 => Self::FloatHistogramSt,
            _ => return None,
        })
    }

    /// Returns whether chunks with this encoding contain start timestamps. Prometheus has such encodings since 3.11 (floats) and 3.14
    /// (histograms). Thanos does not support them.
    pub const fn has_starts(self) -> bool {
        matches!(self, Self::Xor2 | Self::HistogramSt | Self::FloatHistogramSt)
    }

    /// Returns the corresponding encoding without start timestamps.
    #[must_use]
    pub const fn without_starts(self) -> Self {
        match self {
            Self::Xor | Self::Xor2 => Self::Xor,
            Self::Histogram | Self::HistogramSt => Self::Histogram,
            Self::FloatHistogram | Self::FloatHistogramSt => Self::FloatHistogram,
        }
    }

    /// Returns whether chunks with this encoding contain floats, and not histograms.
    pub const fn is_float(self) -> bool {
        matches!(self, Self::Xor | Self::Xor2)
    }
}

impl fmt::Display for Encoding {
    /// Writes Prometheus' name for the encoding.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Xor => "XOR",
            Self::Histogram => "HISTOGRAM",
            Self::FloatHistogram => "FLOAT_HISTOGRAM",
            Self::Xor2 => "XOR2",
            Self::HistogramSt => "HISTOGRAM_ST",
            Self::FloatHistogramSt => "FLOAT_HISTOGRAM_ST",
        })
    }
}

/// Maximum number of samples in a chunk written by Prometheus.
pub const MAX_SAMPLES: usize = 120;

/// An error while decoding a chunk.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    /// The data ends within a sample.
    #[error("chunk data ends within a sample at byte {offset} of {len}")]
    Truncated {
        /// Position in the data.
        offset: usize,
        /// Length of the data.
        len: usize,
    },
    /// The chunk claims more samples than its data can contain.
    #[error("chunk of {len} bytes claims {count} samples")]
    TooManySamples {
        /// Claimed number of samples.
        count: usize,
        /// Length of the data.
        len: usize,
    },
    /// The encoding is unknown, because a newer Prometheus has written the chunk.
    #[error("chunk encoding {0} is not supported by this version")]
    UnknownEncoding(u8),
    /// A field has an impossible value.
    #[error("chunk is malformed at byte {offset}: {reason}")]
    Malformed {
        /// Position in the data.
        offset: usize,
        /// The reason.
        reason: &'static str,
    },
}

impl ChunkError {
    /// Returns the kind of the error.
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::Corrupt
    }
}

pub(crate) const TIMES_OUT_OF_ORDER: &str = "the timestamps of the samples are not in ascending order";

/// Required order of the timestamps in a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// Every timestamp is greater than the previous one.
    Increasing,
    /// A timestamp may be equal to the previous one, as in the counters of downsampled data.
    NonDecreasing,
}

impl Order {
    /// Returns the timestamp that is `delta` after `t`, or `None` if the order does not allow it.
    #[inline(always)]
    pub(crate) fn next(self, t: i64, delta: i64) -> Option<i64> {
        let least = if self == Self::Increasing { 1 } else { 0 };
        if delta < least { None } else { t.checked_add(delta) }
    }
}

/// Reads the number of samples at the start of a chunk. Rejects a number that the data cannot contain.
#[inline]
pub(crate) fn sample_count(encoding: Encoding, data: &[u8]) -> Result<usize, ChunkError> {
    let Some(head) = data.get(..2) else { return Err(ChunkError::Truncated { offset: 0, len: data.len() }) };
    let count = usize::from(u16::from_be_bytes([head[0], head[1]]));
    // `dense` is the maximum number of samples per byte.
    let (count, dense) = match encoding {
        Encoding::Xor2 => (count, 8),
        Encoding::Xor | Encoding::Histogram | Encoding::FloatHistogram => (count, 4),
        // The other two bits are the counter reset flag.
        Encoding::HistogramSt | Encoding::FloatHistogramSt => (count & 0x3FFF, 4),
    };
    if count > 1 + data.len() * dense {
        return Err(ChunkError::TooManySamples { count, len: data.len() });
    }
    Ok(count)
}
