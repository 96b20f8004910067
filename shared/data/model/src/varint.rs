//! Integers of variable length, as in protobuf and Go: seven bits in each byte, the lowest ones first. Signed ones are in zigzag encoding.

/// Passes the bytes of a number to `put`.
#[inline(always)]
pub fn encode(mut value: u64, mut put: impl FnMut(u8)) {
    while value >= 0x80 {
        put(value as u8 | 0x80);
        value >>= 7;
    }
    put(value as u8);
}

/// Returns the number at the start of some bytes, and its length. Returns `None` if it is cut off or has more than 64 bits.
#[inline(always)]
pub fn decode(bytes: impl IntoIterator<Item = u8>) -> Option<(u64, usize)> {
    let mut value = 0;
    for (at, byte) in bytes.into_iter().take(10).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            return (at < 9 || byte < 2).then_some((value, at + 1));
        }
    }
    None
}

/// Converts a signed number to the unsigned one that is stored.
#[inline(always)]
pub fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// The inverse of [`zigzag`].
#[inline(always)]
pub fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn numbers_are_read_back_unless_they_are_cut_off(value: i64, shift in 0..64) {
            let mut bytes = Vec::new();
            encode(zigzag(value >> shift), |byte| bytes.push(byte));
            let (read, len) = decode(bytes.iter().copied().chain([1])).unwrap();
            assert_eq!((unzigzag(read), len), (value >> shift, bytes.len()));
            bytes.pop();
            assert_eq!(decode(bytes), None);
        }
    }
}
