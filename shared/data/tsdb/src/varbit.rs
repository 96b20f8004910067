//! Numbers of the histogram encodings. A prefix of ones determines the number of bits that follow (Prometheus `tsdb/chunkenc/varbit.go`).

use crate::bits::{BitReader, BitWriter, EndOfData, MIN_PEEKED};

/// Widths of the numbers in bits, by the number of ones in the prefix. All prefixes except for the last one end with a zero.
const WIDTHS: [u32; 9] = [0, 3, 6, 9, 12, 18, 25, 56, 64];
const LAST: usize = WIDTHS.len() - 1;

/// Reads a number. Returns it left-aligned in a word, and its width.
#[inline(always)]
fn read(bits: &mut BitReader<'_>) -> Result<(u64, u32), EndOfData> {
    let word = bits.peek();
    let ones = (word.leading_ones() as usize).min(LAST);
    let prefix = if ones == LAST { LAST } else { ones + 1 };
    let width = WIDTHS[ones];
    if prefix as u32 + width <= MIN_PEEKED {
        bits.skip(prefix + width as usize)?;
        return Ok((word << prefix, width));
    }
    bits.skip(prefix)?;
    Ok((bits.bits(width as usize)? << (64 - width), width))
}

#[inline(always)]
pub(crate) fn read_uint(bits: &mut BitReader<'_>) -> Result<u64, EndOfData> {
    let (word, width) = read(bits)?;
    Ok(if width == 0 { 0 } else { word >> (64 - width) })
}

#[inline(always)]
pub(crate) fn read_int(bits: &mut BitReader<'_>) -> Result<i64, EndOfData> {
    let (word, width) = read(bits)?;
    Ok(match width {
        0 => 0,
        64 => word as i64,
        _ => signed(word, width),
    })
}

/// Reads four signed numbers if each has at most nine bits. That needs one load and no branch for each number, which is twice as fast.
#[inline(always)]
pub(crate) fn read_four_small(bits: &mut BitReader<'_>) -> Option<[i64; 4]> {
    let mut word = bits.peek();
    let mut len = 0;
    let mut all_ones = 0;
    let mut numbers = [0; 4];
    for number in &mut numbers {
        // These numbers have three bits for each one in their prefix.
        let ones = word.leading_ones();
        let own = 4 * ones + 1;
        let limit = 1u64.wrapping_shl(3 * ones);
        let raw = word.rotate_left(own) & (limit - 1);
        *number = raw.wrapping_sub(if raw > limit / 2 { limit } else { 0 }) as i64;
        (word, len, all_ones) = (word.wrapping_shl(own), len + own as usize, all_ones | ones);
    }
    (all_ones < 4 && len <= bits.left()).then(|| {
        bits.at += len;
        numbers
    })
}

/// Returns the signed number in the top `width` bits. Its range is (-2^(n-1), 2^(n-1)]: the highest value has its top bit set and is not
/// negative.
#[inline(always)]
pub(crate) fn signed(word: u64, width: u32) -> i64 {
    (word.wrapping_sub(1 << (64 - width)) as i64 >> (64 - width)) + 1
}

pub(crate) fn write_uint(bits: &mut BitWriter, value: u64) {
    write(bits, value, |width| value < 1 << width);
}

pub(crate) fn write_int(bits: &mut BitWriter, value: i64) {
    write(bits, value as u64, |width| match width {
        0 => value == 0,
        _ => -((1i64 << (width - 1)) - 1) <= value && value <= 1 << (width - 1),
    });
}

fn write(bits: &mut BitWriter, value: u64, fits: impl Fn(u32) -> bool) {
    let ones = WIDTHS[..LAST].iter().position(|width| fits(*width)).unwrap_or(LAST);
    let prefix = (1u64 << ones) - 1;
    if ones == LAST {
        bits.bits(prefix, LAST as u32);
    } else {
        bits.bits(prefix << 1, ones as u32 + 1);
    }
    bits.bits(value, WIDTHS[ones]);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Values and the number of bits that they take, from the table in `varbit.go`.
    const SIGNED: [(i64, u32); 17] = [
        (0, 1),
        (-3, 5),
        (4, 5),
        (-4, 9),
        (32, 9),
        (33, 13),
        (256, 13),
        (257, 17),
        (2048, 17),
        (2049, 24),
        (131_072, 24),
        (131_073, 32),
        (16_777_216, 32),
        (16_777_217, 64),
        (36_028_797_018_963_968, 64),
        (36_028_797_018_963_969, 72),
        (i64::MIN, 72),
    ];

    #[test]
    fn signed_numbers_take_the_documented_width_and_can_be_read_back() {
        for (value, width) in SIGNED {
            let mut writer = BitWriter::default();
            write_int(&mut writer, value);
            let bytes = writer.into_bytes();
            assert_eq!(bytes.len() as u32, width.div_ceil(8), "{value}");
            let mut reader = BitReader::new(&bytes);
            assert_eq!(read_int(&mut reader), Ok(value));
            assert_eq!(reader.left(), bytes.len() * 8 - width as usize, "{value}");
        }
    }

    #[test]
    fn four_small_numbers_are_read_at_once_and_others_are_left() {
        for value in -300..300 {
            let numbers = [value / 70, value, 0, -value / 9];
            let mut writer = BitWriter::default();
            writer.bits(0, 7);
            numbers.iter().for_each(|number| write_int(&mut writer, *number));
            let bytes = writer.into_bytes();
            let mut one = BitReader { bytes: &bytes, at: 7 };
            let mut four = BitReader { bytes: &bytes, at: 7 };
            let expected = (-255..=256).contains(&value).then(|| numbers.map(|_| read_int(&mut one).unwrap()));
            assert_eq!((read_four_small(&mut four), four.at), (expected, one.at), "{value}");
            assert_eq!(read_four_small(&mut BitReader { bytes: &bytes[..bytes.len() - 1], at: 7 }), None);
        }
    }

    #[test]
    fn unsigned_numbers_can_be_read_back_at_every_power_of_two() {
        let around = (0..64).flat_map(|bit| [(1u64 << bit) - 1, 1 << bit, (1 << bit) + 1]);
        for value in around.chain([u64::MAX]) {
            let mut writer = BitWriter::default();
            write_uint(&mut writer, value);
            assert_eq!(read_uint(&mut BitReader::new(&writer.into_bytes())), Ok(value));
        }
    }
}
