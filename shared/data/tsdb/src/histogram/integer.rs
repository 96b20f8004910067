//! Histograms with integer counts. The counts are stored as second differences. Each bucket is the difference to the bucket before it,
//! which is also stored as second differences over time.

use super::Counts;
use crate::bits::{BitReader, EndOfData};
use crate::varbit;
use crate::xor::Window;
use farview_model::{FloatHistogram, is_stale_nan, vectorized};

/// A number that is stored as second differences.
#[derive(Debug, Clone, Copy)]
struct Counter {
    value: i64,
    delta: i64,
}

impl Counter {
    fn first(value: i64) -> Self {
        Self { value, delta: 0 }
    }

    #[inline(always)]
    fn advance(&mut self, bits: &mut BitReader<'_>) -> Result<(), EndOfData> {
        self.add(varbit::read_int(bits)?);
        Ok(())
    }

    #[inline(always)]
    fn add(&mut self, change: i64) {
        self.delta = self.delta.wrapping_add(change);
        self.value = self.value.wrapping_add(self.delta);
    }
}

/// The counts of a histogram with integer counts.
#[derive(Debug)]
pub(crate) struct IntegerCounts {
    count: Counter,
    zero_count: Counter,
    sum: u64,
    window: Window,
    positive: Vec<Counter>,
    negative: Vec<Counter>,
}

impl Counts for IntegerCounts {
    fn first(bits: &mut BitReader<'_>, positive: usize, negative: usize) -> Result<Self, EndOfData> {
        let count = Counter::first(varbit::read_uint(bits)? as i64);
        let zero_count = Counter::first(varbit::read_uint(bits)? as i64);
        let sum = bits.bits(64)?;
        let mut buckets = |count: usize| -> Result<Vec<Counter>, EndOfData> {
            (0..count).map(|_| varbit::read_int(bits).map(Counter::first)).collect()
        };
        let positive = buckets(positive)?;
        let negative = buckets(negative)?;
        Ok(Self { count, zero_count, sum, window: Window::default(), positive, negative })
    }

    fn advance(&mut self, bits: &mut BitReader<'_>) -> Result<(), EndOfData> {
        self.count.advance(bits)?;
        self.zero_count.advance(bits)?;
        self.sum = self.window.next(bits, self.sum)?;
        if is_stale_nan(self.sum()) {
            return Ok(());
        }
        // A copy of the reader stays in registers.
        let mut reader = *bits;
        let sides = [&mut self.positive[..], &mut self.negative[..]];
        let result;
        (*bits, result) = vectorized(
            #[inline(always)]
            move || {
                for side in sides {
                    if let Err(error) = advance_all(side, &mut reader) {
                        return (reader, Err(error));
                    }
                }
                (reader, Ok(()))
            },
        );
        result
    }

    fn sum(&self) -> f64 {
        f64::from_bits(self.sum)
    }

    fn fill(&self, out: &mut FloatHistogram) {
        out.count = self.count.value as u64 as f64;
        out.zero_count = self.zero_count.value as u64 as f64;
        out.sum = self.sum();
        absolute(&self.positive, &mut out.positive_buckets);
        absolute(&self.negative, &mut out.negative_buckets);
    }
}

/// Advances all buckets of one sign.
#[inline(always)]
fn advance_all(buckets: &mut [Counter], bits: &mut BitReader<'_>) -> Result<(), EndOfData> {
    let (groups, rest) = buckets.as_chunks_mut::<4>();
    for group in groups {
        match varbit::read_four_small(bits) {
            Some(changes) => group.iter_mut().zip(changes).for_each(|(bucket, change)| bucket.add(change)),
            None => {
                for bucket in group {
                    bucket.advance(bits)?;
                }
            }
        }
    }
    for bucket in rest {
        bucket.advance(bits)?;
    }
    Ok(())
}

fn absolute(buckets: &[Counter], out: &mut Vec<f64>) {
    out.resize(buckets.len(), 0.0);
    let mut sum = 0i64;
    for (bucket, out) in buckets.iter().zip(out) {
        sum = sum.wrapping_add(bucket.value);
        *out = sum as f64;
    }
}
