//! The rules for samples of one series that contradict each other. Receivers, stores and the compactor all apply them, so that an
//! answer stays the same while its samples move from memory to blocks.

use farview_model::is_stale_nan;

/// Returns the order of samples with the same time, of which the greatest is kept. `value` is the float, or the count of a histogram.
///
/// A stale marker is the least, followed by NaN. A histogram is greater than a float. Otherwise, the values decide, except that the
/// zero before a [delta](farview_model::deltas) never replaces a negative one.
pub fn rank(value: f64, is_histogram: bool) -> (bool, bool, bool, i64) {
    let bits = value.to_bits().cast_signed();
    let order = if bits < 0 && !farview_model::deltas::is_reset(value) { bits ^ i64::MAX } else { bits };
    (!is_stale_nan(value), !value.is_nan(), is_histogram, order)
}

/// Returns whether the third of four consecutive samples is a stale marker between scrapes of which none is missing. Such a marker comes
/// from a sender that has stopped while another one continues the series. Each sample is a time and a value.
pub fn interrupts(samples: [(i64, f64); 4]) -> bool {
    let [earlier, previous, marker, next] = samples.map(|(time, _)| i128::from(time));
    // A marker with the offset of the scrapes is one of them. Their distances can be longer if another receiver has some.
    let offset = marker.rem_euclid(1_000);
    let is_scrape = offset != 0 && [earlier, previous, next].iter().all(|time| time.rem_euclid(1_000) == offset);
    samples.map(|(_, value)| is_stale_nan(value)) == [false, false, true, false]
        && !is_scrape
        && (next - previous) * 2 <= (previous - earlier) * 3
}

#[cfg(test)]
mod tests {
    use crate::{AggrChunk, ChunkData, merge_overlaps};
    use farview_model::{STALE_NAN_BITS, Samples, TimeRange};

    const STALE: f64 = f64::from_bits(STALE_NAN_BITS);

    #[test]
    fn a_failed_scrape_stays_in_a_share_of_the_scrapes() {
        let interrupts = |marker: i64| super::interrupts([(123, 1.0), (150_123, 1.0), (marker, STALE), (330_123, 1.0)]);
        assert_eq!([210_123, 210_456].map(interrupts), [false, true]);
    }

    fn merged(lists: [&[(i64, f64)]; 2]) -> String {
        let pack = |list: &[(i64, f64)]| {
            let mut samples = Samples::default();
            list.iter().for_each(|(time, value)| samples.push_with_start(*time, *value, 0));
            AggrChunk::pack(&samples).unwrap()
        };
        let mut chunks = lists.map(pack).concat();
        let mut all = Samples::default();
        chunks.sort_by_key(|chunk| chunk.mint);
        for chunk in merge_overlaps(&chunks).unwrap() {
            let ChunkData::Raw(raw) = chunk.data else { panic!("not raw") };
            raw.decode(TimeRange::ALL, &mut all).unwrap();
        }
        format!("{:?}", all.values)
    }

    #[test]
    fn the_order_of_blocks_does_not_decide_between_equal_times() {
        let one = [(0, 1.0), (10, STALE), (20, -2.0), (30, f64::NAN)];
        let other = [(0, 5.0), (10, 1.0), (20, -3.0), (30, -1.0)];
        assert_eq!([merged([&one, &other]), merged([&other, &one])], ["[5.0, 1.0, -2.0, -1.0]"; 2]);
    }

    #[test]
    fn a_late_stale_marker_stays_only_where_a_scrape_is_missing() {
        let live = [(0, 1.0), (10, 2.0), (20, 3.0), (40, 4.0)];
        assert_eq!(merged([&live, &[(13, STALE)]]), "[1.0, 2.0, 3.0, 4.0]");
        assert_eq!(merged([&live, &[(30, STALE)]]), "[1.0, 2.0, 3.0, NaN, 4.0]");
    }
}
