//! Reads and writes bits, most significant first, as in Prometheus' chunk encodings (`tsdb/chunkenc/bstream.go`).

/// Minimum number of bits that [`peek`] returns.
pub(crate) const MIN_PEEKED: u32 = 57;

/// Reads bits from a slice. A single 64-bit load provides at least [`MIN_PEEKED`] bits, which makes decoding fast.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BitReader<'a> {
    pub(crate) bytes: &'a [u8],
    /// Position in bits.
    pub(crate) at: usize,
}

/// The data ended before the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EndOfData;

impl<'a> BitReader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Returns the position in bytes, for error messages.
    pub(crate) fn offset(&self) -> usize {
        self.at / 8
    }

    /// Returns the number of remaining bits.
    pub(crate) fn left(&self) -> usize {
        (self.bytes.len() * 8).saturating_sub(self.at)
    }

    /// Returns the next [`MIN_PEEKED`] or more bits, left-aligned in a word. Bits after the end of the data are 0.
    #[inline(always)]
    pub(crate) fn peek(&self) -> u64 {
        peek(self.bytes, self.at)
    }

    /// Advances by `bits`.
    #[inline(always)]
    pub(crate) fn skip(&mut self, bits: usize) -> Result<(), EndOfData> {
        self.at += bits;
        if self.at <= self.bytes.len() * 8 { Ok(()) } else { Err(EndOfData) }
    }

    /// Reads an unsigned number of up to 64 bits.
    #[inline(always)]
    pub(crate) fn bits(&mut self, count: usize) -> Result<u64, EndOfData> {
        debug_assert!(count <= 64);
        if count == 0 {
            return Ok(0);
        }
        let value = match count as u32 {
            count if count <= MIN_PEEKED => self.peek() >> (64 - count),
            64 if self.at.is_multiple_of(8) => self.peek(),
            count => peek_wide(self.bytes, self.at, count),
        };
        self.skip(count)?;
        Ok(value)
    }

    /// Reads an unsigned LEB128 number, which need not start at a byte boundary.
    #[inline]
    pub(crate) fn uvarint(&mut self) -> Result<u64, EndOfData> {
        // A timestamp has six bytes, and seven can be read at once.
        let word = self.peek().swap_bytes();
        let len = (!word & 0x0080_8080_8080_8080).trailing_zeros() + 1;
        if len < MIN_PEEKED {
            self.skip(len as usize)?;
            return Ok(crate::format::join_sevens(word & ((1 << len) - 1)));
        }
        let bytes = std::iter::from_fn(|| Some(self.bits(8).ok()? as u8));
        farview_model::varint::decode(bytes).map(|(value, _)| value).ok_or(EndOfData)
    }

    /// Reads a zigzag LEB128 number.
    pub(crate) fn varint(&mut self) -> Result<i64, EndOfData> {
        self.uvarint().map(farview_model::varint::unzigzag)
    }
}

/// Returns [`MIN_PEEKED`] or more bits from bit position `at`, left-aligned in a word. Bits after the end of the data are 0.
#[inline(always)]
pub(crate) fn peek(bytes: &[u8], at: usize) -> u64 {
    let byte = at >> 3;
    let word = match bytes.get(byte..byte + 8) {
        Some(eight) => u64::from_be_bytes(eight.try_into().expect("eight bytes were taken")),
        None => peek_tail(bytes, byte),
    };
    word << (at & 7)
}

#[cold]
#[inline(never)]
fn peek_tail(bytes: &[u8], byte: usize) -> u64 {
    let missing = byte + 8 - bytes.len();
    match bytes.last_chunk() {
        Some(last) if missing < 8 => u64::from_be_bytes(*last) << (8 * missing),
        Some(_) => 0,
        None => (0..8).fold(0, |word, i| word << 8 | u64::from(bytes.get(byte + i).copied().unwrap_or(0))),
    }
}

/// Returns the `count` bits from bit position `at` as a number, for counts above [`MIN_PEEKED`].
#[cold]
#[inline(never)]
pub(crate) fn peek_wide(bytes: &[u8], at: usize, count: u32) -> u64 {
    peek(bytes, at) >> 32 << (count - 32) | peek(bytes, at + 32) >> (96 - count)
}

/// Writes bits to a growing buffer, eight bytes at a time.
#[derive(Debug, Clone, Default)]
pub(crate) struct BitWriter {
    bytes: Vec<u8>,
    /// Bits that are not in `bytes` yet, starting at the most significant bit.
    word: u64,
    /// Number of bits in `word`, less than 64.
    used: u32,
}

impl BitWriter {
    pub(crate) fn new(bytes: Vec<u8>) -> Self {
        Self { bytes, word: 0, used: 0 }
    }

    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    pub(crate) fn into_bytes(mut self) -> Vec<u8> {
        let rest = self.used.div_ceil(8) as usize;
        self.bytes.extend_from_slice(&self.word.to_be_bytes()[..rest]);
        self.bytes
    }

    /// Writes the `count` least significant bits of `value`, at most 64. Code without the branch for a full word is no faster.
    #[inline]
    pub(crate) fn bits(&mut self, value: u64, count: u32) {
        if count == 0 {
            return;
        }
        let value = value << (64 - count);
        self.word |= value >> self.used;
        let used = self.used + count;
        if used < 64 {
            self.used = used;
            return;
        }
        self.bytes.extend_from_slice(&self.word.to_be_bytes());
        self.used = used - 64;
        // The remaining bits. A shift by 64 bits would overflow.
        self.word = if self.used == 0 { 0 } else { value << (count - self.used) };
    }

    pub(crate) fn uvarint(&mut self, value: u64) {
        farview_model::varint::encode(value, |byte| self.bits(byte.into(), 8));
    }

    pub(crate) fn varint(&mut self, value: i64) {
        self.uvarint(farview_model::varint::zigzag(value));
    }
}
