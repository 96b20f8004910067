//! Lets a query see all samples of a write request or none of them.
//!
//! The series of a request are in different slots, and each member adds them at its own time. The members therefore remember for a few
//! seconds which samples each [`Write`] has added. All of them leave out the same writes for a query: those that were acknowledged less
//! than two seconds before the query began. A member without peers leaves out only those that it has added since then.
//!
//! Only samples after the last one of their series can be left out. Late samples are visible at once.

use crate::record::SeriesId;
use farview_model::TimeRange;
use hashbrown::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

/// Time within which every member that answers without waiting has added an acknowledged write, in ms.
const ADDED_WITHIN: i64 = 2_000;
/// Maximum age of a [`View`] when it is created, in ms.
const MAX_AGE: i64 = 5_000;
/// Time for which a write is remembered, in ms. A member may wait two seconds before it uses a view.
const REMEMBERED_FOR: i64 = ADDED_WITHIN + MAX_AGE + 2_000;

/// The requests that one member has acknowledged within one second. Times are in Unix ms.
#[derive(Debug)]
pub struct Write {
    /// The end of the second.
    acknowledged: i64,
    added: AtomicI64,
}

impl Write {
    /// Creates a write that is being added.
    pub fn new(acknowledged: i64) -> Arc<Self> {
        Arc::new(Self { acknowledged, added: AtomicI64::new(i64::MAX) })
    }

    /// Records that the memory has all of its samples.
    pub fn finish(&self, now: i64) {
        self.added.store(now, Ordering::Release);
    }
}

/// The writes that a query sees.
#[derive(Debug, Clone, Copy)]
pub struct View {
    began: i64,
    is_alone: bool,
}

impl View {
    /// All writes.
    pub const ALL: Self = Self { began: i64::MAX, is_alone: false };

    /// Returns the view of a query that began at a time by its own clock. Times are in Unix ms.
    pub fn new(began: i64, now: i64, is_alone: bool) -> Self {
        Self { began: began.clamp(now - MAX_AGE, now + ADDED_WITHIN), is_alone }
    }

    /// Returns the time up to which the query sees all acknowledged writes, in Unix ms.
    pub fn acknowledged_until(self) -> i64 {
        self.began - ADDED_WITHIN
    }

    /// Returns whether the writes that it hides are still remembered at the time `now`, in Unix ms.
    pub fn is_remembered(self, now: i64) -> bool {
        now - self.acknowledged_until() <= REMEMBERED_FOR
    }

    /// Returns whether it is the view of a query that began at this time, in Unix ms. That of a much older query is replaced.
    pub fn is_of(self, began: i64) -> bool {
        self.began == began
    }

    fn hides(self, write: &Write) -> bool {
        write.acknowledged > self.acknowledged_until()
            && (!self.is_alone || write.added.load(Ordering::Acquire) > self.began)
    }
}

/// The samples that a write has added to one stream.
#[derive(Debug)]
struct Added {
    write: Arc<Write>,
    range: TimeRange,
    /// For each series, the time of its last sample before the write, and the time after which the write has samples.
    series: HashMap<u64, (i64, i64)>,
}

/// The last writes to a stream.
#[derive(Debug, Default)]
pub(crate) struct Writes(Vec<Added>);

fn key(id: &SeriesId) -> u64 {
    id.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

impl Writes {
    /// Records samples in `range` of a series that do not belong to the writes which were acknowledged after the time `acknowledged`.
    ///
    /// Those writes may have been added first, for example while a member loads its series. Their samples up to the end of `range` are
    /// then late ones, and must not hide these.
    pub(crate) fn reveal(&mut self, acknowledged: i64, id: &SeriesId, range: TimeRange) {
        let hides = |other: &&mut Added| other.write.acknowledged > acknowledged && other.range.mint <= range.maxt;
        for (_, after) in self.0.iter_mut().filter(hides).filter_map(|other| other.series.get_mut(&key(id))) {
            *after = range.maxt.max(*after);
        }
    }

    /// Records samples in `range` of a series whose last sample was at the time `last`.
    pub(crate) fn add(&mut self, write: &Arc<Write>, id: &SeriesId, mut last: i64, range: TimeRange) {
        self.reveal(write.acknowledged, id, range);
        if range.mint <= last {
            // A later request of the sender may have arrived first, from another writer.
            let later = self.0.iter().filter(|other| other.write.acknowledged >= write.acknowledged);
            last =
                later.filter_map(|other| other.series.get(&key(id))).fold(last, |last, (before, _)| last.min(*before));
        }
        if range.maxt <= last {
            return;
        }
        let at = self.0.iter().rposition(|known| Arc::ptr_eq(&known.write, write)).unwrap_or_else(|| {
            self.0.retain(|known| known.write.acknowledged.abs_diff(write.acknowledged) <= REMEMBERED_FOR as u64);
            self.0.push(Added { write: Arc::clone(write), range: TimeRange::EMPTY, series: HashMap::new() });
            self.0.len() - 1
        });
        let after = last.max(range.mint.saturating_sub(1));
        let added = &mut self.0[at];
        added.range = added.range.union(TimeRange::new(after + 1, range.maxt));
        let known = added.series.entry(key(id)).or_insert((last, after));
        known.1 = known.1.min(after);
    }

    /// Returns a function that gives the time up to which a query sees the samples of a series.
    pub(crate) fn visible_until(&self, view: View) -> impl Fn(&SeriesId) -> i64 {
        let hidden: Vec<&Added> = self.0.iter().filter(|added| view.hides(&added.write)).collect();
        move |id| {
            let entries = hidden.iter().filter_map(|added| added.series.get(&key(id)));
            entries.fold(i64::MAX, |until, (_, after)| until.min(*after))
        }
    }

    /// Returns the times of the samples that some query may not see, at the time `now` or later.
    pub(crate) fn unsettled(&self, now: i64) -> Vec<TimeRange> {
        let oldest = View::new(i64::MIN, now, false);
        self.0.iter().filter(|added| oldest.hides(&added.write)).map(|added| added.range).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::record::{RecordWriter, key};
    use crate::{Head, View, Write, point};
    use farview_model::{Labels, Samples, Slots, TimeRange};

    fn records(times: std::ops::Range<i64>) -> Vec<u8> {
        let mut records = RecordWriter::new(&Labels::empty());
        let mut points = Vec::new();
        times.for_each(|time| point::put_sample(&mut points, time, 0, 1.0));
        records.series(&key(&Labels::from_pairs([("a", "1")])), &points);
        records.finish()
    }

    fn add(head: &Head, acknowledged: i64, added: i64, times: std::ops::Range<i64>) {
        let write = Write::new(acknowledged);
        head.add_write(0, &records(times), Slots::ALL, Some(&write)).unwrap();
        write.finish(added);
    }

    fn count(head: &Head, began: i64, is_alone: bool) -> usize {
        let view = View::new(began, began, is_alone);
        let found = head.streams()[0].select_with_points(&[], TimeRange::ALL, Slots::ALL, view, &mut 100_000);
        let mut samples = Samples::default();
        for chunk in found.iter().flat_map(|series| series.points().unwrap().chunks().unwrap()) {
            chunk.raw().unwrap().decode(TimeRange::ALL, &mut samples).unwrap();
        }
        samples.len()
    }

    #[test]
    fn writes_of_the_same_second_are_hidden_together_in_any_order() {
        let head = Head::new(0);
        for times in [0..20, 40..60, 20..40] {
            let acknowledged = if times.start == 0 { 1_000 } else { 11_000 };
            add(&head, acknowledged, acknowledged, times);
        }
        assert_eq!([12_999, 13_000].map(|began| count(&head, began, false)), [20, 60]);
    }

    #[test]
    fn a_write_with_late_samples_hides_no_earlier_write_that_is_added_after_it() {
        for is_loaded in [false, true] {
            let head = Head::new(0);
            add(&head, 20_000, 20_000, 0..20);
            if is_loaded {
                head.add(0, &records(20..40), Slots::ALL).unwrap();
            } else {
                add(&head, 15_000, 20_000, 20..40);
            }
            assert_eq!(count(&head, 20_000, false), 40);
        }
    }

    #[test]
    fn members_show_the_same_writes_in_whichever_order_they_have_added_them() {
        for order in [[1, 2], [2, 1]] {
            let head = Head::new(0);
            add(&head, 1_000, 1_000, 0..20);
            for number in order {
                add(&head, 10_000 + number * 1_000, 12_500, number * 20..number * 20 + 20);
            }
            // A repeated request hides nothing.
            add(&head, 14_000, 13_900, 0..20);
            assert_eq!([12_999, 13_000, 14_000].map(|began| count(&head, began, false)), [20, 40, 60]);
            assert_eq!([12_499, 12_500].map(|began| count(&head, began, true)), [20, 60]);
            assert_eq!([18_999, 19_000].map(|now| head.streams()[0].unsettled(now).len()), [1, 0]);
        }
    }
}
