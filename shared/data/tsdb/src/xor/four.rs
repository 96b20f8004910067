//! Decodes four XOR chunks at a time, each in one lane of AVX2 registers.
//!
//! The decoder for one chunk spends most of its time on mispredicted branches, for late scrapes and for values that only sometimes change.
//! This one computes all cases for each sample. It leaves errors and very long pauses to the other one.

use super::Sample;
use crate::bits::BitReader;
use crate::encoding::{Encoding, sample_count};
use farview_model::TimeRange;
use fearless_simd::prelude::*;
use fearless_simd::{Level, i64x4, u8x16};
use std::arch::x86_64::{
    __m256i, _mm256_add_epi64 as add, _mm256_and_si256 as and, _mm256_blendv_epi8 as blend,
    _mm256_broadcastsi128_si256 as twice, _mm256_cmpgt_epi64 as is_greater, _mm256_or_si256 as or,
    _mm256_set_m128i as join, _mm256_set1_epi64x as all, _mm256_shuffle_epi8 as shuffle, _mm256_sllv_epi64 as left,
    _mm256_srlv_epi64 as right, _mm256_sub_epi64 as sub, _mm256_unpackhi_epi64 as second_words,
    _mm256_unpacklo_epi64 as first_words, _mm256_xor_si256 as xor,
};
use std::cell::RefCell;

/// Maximum number of samples in a chunk.
const MAX_SAMPLES: usize = 1_024;
/// Maximum size of all four chunks, in bytes. As a power of two, it replaces bounds checks by a mask.
const MAX_BYTES: usize = 1 << 15;
/// The timestamps of a chunk cannot overflow if the first one and the first interval are below this value, in ms.
const MAX_TIME: i64 = 1 << 50;

/// Copies of the chunks, with room for one load after them.
type Input = [u8; MAX_BYTES + 16];
/// The timestamps and the bits of the values at one index of the chunks.
type Row = [[i64; 4]; 2];

thread_local! {
    static BUFFERS: RefCell<(Box<Input>, Vec<Row>)> = RefCell::new((Box::new([0; _]), vec![Row::default(); MAX_SAMPLES]));
}

/// The state of the chunks after their second sample.
#[derive(Default)]
struct Lanes {
    count: [i64; 4],
    /// Positions in the input, in bits.
    at: [i64; 4],
    end: [i64; 4],
    delta: [i64; 4],
    /// The zeros before the window of an XOR, and those on both of its sides.
    leading: [i64; 4],
    unused: [i64; 4],
}

/// Appends the samples in `range` of up to four chunks. Returns `None` and appends nothing if they must be decoded one by one, or if that
/// is faster.
pub(crate) fn decode(chunks: &[&[u8]], range: TimeRange, times: &mut Vec<i64>, values: &mut Vec<f64>) -> Option<()> {
    let mut lanes = Lanes::default();
    let mut longest = 0;
    let mut work = 0;
    for (lane, data) in chunks.iter().enumerate() {
        let count = sample_count(Encoding::Xor, data).ok().filter(|count| (1..=MAX_SAMPLES).contains(count))?;
        (lanes.count[lane], longest) = (count as i64, longest.max(count));
        // A constant that is scraped on time takes two bits for each sample, and is skipped quickly.
        work += if data.len() > 24 + count / 4 { count } else { 0 };
    }
    let avx2 = Level::new().as_avx2().filter(|_| longest > 2 && 2 * work > 3 * longest)?;
    BUFFERS.with_borrow_mut(|(input, rows)| {
        let mut used = 0;
        for (lane, data) in chunks.iter().enumerate() {
            input[..MAX_BYTES].get_mut(used..used + data.len())?.copy_from_slice(data);
            lanes.begin(lane, BitReader { bytes: &input[..used + data.len()], at: 8 * used + 16 }, rows)?;
            used += data.len();
        }
        decode_rows(avx2, &lanes, input, &mut rows[..longest]).then_some(())?;
        for lane in 0..4 {
            let mut rows = &rows[..lanes.count[lane] as usize];
            if rows.first().into_iter().chain(rows.last()).any(|[t, _]| !range.contains(t[lane])) {
                rows = &rows[..rows.partition_point(|[t, _]| t[lane] <= range.maxt)];
                rows = &rows[rows.partition_point(|[t, _]| t[lane] < range.mint)..];
            }
            times.extend(rows.iter().map(|[t, _]| t[lane]));
            values.extend(rows.iter().map(|[_, value]| f64::from_bits(value[lane] as u64)));
        }
        Some(())
    })
}

impl Lanes {
    /// Reads the first two samples of a chunk, which have their own encoding.
    fn begin(&mut self, lane: usize, mut bits: BitReader<'_>, rows: &mut [Row]) -> Option<()> {
        let mut sample = Sample::default();
        sample.first(&mut bits).ok().filter(|()| (-MAX_TIME..MAX_TIME).contains(&sample.t))?;
        (rows[0][0][lane], rows[0][1][lane]) = (sample.t, sample.value as i64);
        if self.count[lane] > 1 {
            sample.second(&mut bits).ok().filter(|()| (1..MAX_TIME).contains(&sample.delta))?;
            (rows[1][0][lane], rows[1][1][lane]) = (sample.t + sample.delta, sample.value as i64);
        }
        (self.at[lane], self.end[lane], self.delta[lane]) = (bits.at as i64, 8 * bits.bytes.len() as i64, sample.delta);
        self.unused[lane] = 64 - i64::from(sample.window.width);
        self.leading[lane] = self.unused[lane] - i64::from(sample.window.trailing);
        Some(())
    }
}

fearless_simd::kernel!(
    /// Fills the rows after the second one. Returns whether they are valid.
    fn decode_rows(avx2: Avx2, lanes: &Lanes, input: &Input, rows: &mut [Row]) -> bool {
        let vector = |numbers: [i64; 4]| __m256i::from(i64x4::simd_from(avx2, numbers));
        let numbers = |vector: __m256i| <[i64; 4]>::from(i64x4::simd_from(avx2, vector));
        let table = |bytes: [u8; 16]| twice(u8x16::simd_from(avx2, bytes).into());
        let load = |byte: i64| u8x16::from_slice(avx2, &input[byte as usize % MAX_BYTES..][..16]).into();
        let big_endian = table([7, 6, 5, 4, 3, 2, 1, 0, 15, 14, 13, 12, 11, 10, 9, 8]);
        // By the first four bits of a timestamp: its length after the first bit, and the width of its number.
        let lengths = table([0, 0, 0, 0, 0, 0, 0, 0, 15, 15, 15, 15, 19, 19, 23, 0]);
        let widths = table([0, 0, 0, 0, 0, 0, 0, 0, 14, 14, 14, 14, 17, 17, 20, 0]);

        let mut t = vector(rows[1][0]);
        let mut value = vector(rows[1][1]);
        let mut delta = vector(lanes.delta);
        let mut at = vector(lanes.at);
        let mut leading = vector(lanes.leading);
        let mut unused = vector(lanes.unused);
        // A lane is negative after a fault.
        let mut faults = all(0);
        let mut remaining = sub(vector(lanes.count), all(2));
        for row in &mut rows[2..] {
            let [a, b, c, d] = numbers(right(at, all(3)));
            let even = join(load(c), load(a));
            let odd = join(load(d), load(b));
            let first = shuffle(first_words(even, odd), big_endian);
            let second = shuffle(second_words(even, odd), big_endian);
            let skipped = and(at, all(7));
            let word = left(first, skipped);

            let prefix = right(word, all(60));
            let length = shuffle(lengths, prefix);
            let modulus = left(all(1), shuffle(widths, prefix));
            let change = and(right(word, sub(all(63), length)), sub(modulus, all(1)));
            delta = add(delta, sub(change, and(is_greater(change, right(modulus, all(1))), modulus)));
            t = add(t, delta);

            let word = left(add(word, word), length);
            let differs = is_greater(all(0), word);
            let has_window = is_greater(all(0), and(word, add(word, word)));
            leading = blend(leading, and(right(word, all(57)), all(31)), has_window);
            unused = blend(unused, and(sub(all(0), right(word, all(51))), all(63)), has_window);
            let header = add(add(length, all(2)), and(has_window, all(11)));
            let trailing = sub(unused, leading);
            let start = add(add(skipped, all(1)), header);
            let bits = or(left(first, start), right(second, sub(all(64), start)));
            value = xor(value, and(left(right(bits, unused), trailing), differs));

            let is_active = is_greater(remaining, all(0));
            at = add(at, and(add(header, and(sub(all(65), unused), differs)), is_active));
            faults = or(faults, and(or(or(trailing, sub(delta, all(1))), sub(all(14), prefix)), is_active));
            remaining = sub(remaining, all(1));
            *row = [numbers(t), numbers(value)];
        }
        numbers(or(faults, sub(vector(lanes.end), at))).iter().all(|lane| *lane >= 0)
    }
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_and_missed_scrapes_and_stale_markers_need_no_other_decoder() {
        let times = Vec::from_iter((0..120).filter(|n| n % 50 != 9).map(|n| n * 60_000 + n % 7 / 6));
        let mut values = Vec::from_iter(times.iter().map(|t| (t / 200_000) as f64 / 3.0));
        values[times.len() - 1] = f64::from_bits(farview_model::STALE_NAN_BITS);
        let chunk = crate::xor::encode(&times, &values);
        let mut found = Vec::new();
        let decoded = decode(&[&chunk[..]; 3], TimeRange::ALL, &mut found, &mut Vec::new());
        assert_eq!(decoded.map(|()| found), Level::new().as_avx2().map(|_| times.repeat(3)));
    }
}
