//! Simulates counters whose growth is known at every moment, and replicas that scrape them with realistic faults.

use farview_model::{Labels, STALE_NAN_BITS};
use farview_series::{AggrChunk, ChunkData, Source};
use farview_tsdb::{Chunk, MAX_SAMPLES};
use std::sync::Arc;

/// A deterministic random number generator (SplitMix64).
#[derive(Debug)]
pub(crate) struct Random(pub(crate) u64);

impl Random {
    /// Returns a number between 0 and 1.
    pub(crate) fn part(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut x = self.0;
        x = (x ^ x >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        x = (x ^ x >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        (x ^ x >> 31) as f64 / u64::MAX as f64
    }

    /// Returns an integer from `low` to `high`, both inclusive.
    pub(crate) fn within(&mut self, low: i64, high: i64) -> i64 {
        (low + (self.part() * (high - low + 1) as f64) as i64).min(high)
    }

    pub(crate) fn chance(&mut self, part: f64) -> bool {
        self.part() < part
    }

    pub(crate) fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.within(0, all.len() as i64 - 1) as usize]
    }
}

/// The growth of a counter over time.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Growth {
    Constant,
    /// The rate varies between half and one and a half of the average, with this period in ms.
    Slow(f64),
    /// The counter grows in steps, one each time this many ms have passed.
    Steps(f64),
}

/// A counter and its resets.
#[derive(Debug)]
pub(crate) struct Counter {
    growth: Growth,
    /// Average growth per ms.
    rate: f64,
    /// Value at time 0.
    first: f64,
    /// Time ranges in which the target is down, in ms. The counter restarts at 0.
    pub(crate) downtimes: Vec<(i64, i64)>,
}

impl Counter {
    fn grown(&self, t: f64) -> f64 {
        self.rate
            * match self.growth {
                Growth::Constant => t,
                Growth::Slow(period) => t - period / 2.0 * (t / period).cos(),
                Growth::Steps(step) => (t / step).floor() * step,
            }
    }

    /// Returns the value at `t`; `None` while the target is down.
    pub(crate) fn value(&self, t: f64) -> Option<f64> {
        if self.downtimes.iter().any(|(from, to)| t >= *from as f64 && t < *to as f64) {
            return None;
        }
        let restarted_at = self.downtimes.iter().map(|(_, to)| *to as f64).rfind(|to| *to <= t);
        Some(match restarted_at {
            Some(restarted_at) => self.grown(t) - self.grown(restarted_at),
            None => self.first + self.grown(t) - self.grown(0.0),
        })
    }

    /// Returns the true growth between two points in time.
    pub(crate) fn growth(&self, from: f64, to: f64) -> f64 {
        let downtimes = self.downtimes.iter().map(|(begin, end)| {
            let begin = (*begin as f64).clamp(from, to);
            let end = (*end as f64).clamp(from, to);
            self.grown(end) - self.grown(begin)
        });
        self.grown(to) - self.grown(from) - downtimes.sum::<f64>()
    }

    pub(crate) fn is_smooth(&self) -> bool {
        !matches!(self.growth, Growth::Steps(_))
    }

    /// Returns the average growth in `time` ms.
    pub(crate) fn average_growth(&self, time: i64) -> f64 {
        self.rate * time as f64
    }
}

/// The samples that one Prometheus server has of a counter.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) interval: i64,
    pub(crate) samples: Vec<(i64, f64)>,
}

pub(crate) fn is_stale_marker(value: f64) -> bool {
    value.to_bits() == STALE_NAN_BITS
}

impl Replica {
    /// Returns the samples that are not stale markers.
    pub(crate) fn without_markers(&self) -> impl DoubleEndedIterator<Item = (i64, f64)> + Clone + '_ {
        self.samples.iter().copied().filter(|(_, value)| !is_stale_marker(*value))
    }

    /// Returns the time ranges in which the samples have no gap.
    pub(crate) fn covered(&self) -> Vec<(i64, i64)> {
        let times: Vec<i64> = self.without_markers().map(|(t, _)| t).collect();
        let mut covered: Vec<(i64, i64)> = Vec::new();
        for pair in times.windows(2).filter(|pair| (pair[1] - pair[0]) * 2 <= self.interval * 3) {
            match covered.last_mut() {
                Some(last) if last.1 == pair[0] => last.1 = pair[1],
                _ => covered.push((pair[0], pair[1])),
            }
        }
        covered
    }

    /// Returns the samples as chunks, split like Prometheus does.
    pub(crate) fn chunks(&self, first: usize, source: Option<&Arc<Source>>) -> Vec<AggrChunk> {
        let mut chunks = Vec::new();
        let mut rest = &self.samples[..];
        let mut most = first;
        while let Some((begin, _)) = rest.first() {
            let day = begin / 7_200_000;
            let len = rest.iter().take(most).take_while(|(t, _)| t / 7_200_000 == day).count();
            let (chunk, later) = rest.split_at(len);
            let (times, values): (Vec<i64>, Vec<f64>) = chunk.iter().copied().unzip();
            let data = ChunkData::Raw(Chunk::encode_xor(&times, &values));
            chunks.push(AggrChunk { mint: times[0], maxt: times[len - 1], data, source: source.cloned() });
            (rest, most) = (later, MAX_SAMPLES);
        }
        chunks
    }
}

/// One counter and its replicas.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) counter: Counter,
    pub(crate) replicas: Vec<Replica>,
    /// Approximate time of the last scrape, in ms.
    pub(crate) end: i64,
}

impl World {
    /// Creates a counter and its replicas. If `reliable` is set, there are two replicas that scrape at exact times and miss
    /// few scrapes.
    pub(crate) fn new(random: &mut Random, reliable: bool) -> Self {
        let interval = random.one_of(&[15_000, 30_000, 60_000]);
        let end = interval * random.within(150, 500);
        let counter = Self::counter(random, interval, end);
        let count = if reliable { 2 } else { random.within(2, 4) };
        // Prometheus and the target may run on one machine and restart together.
        let restart = counter.downtimes.first().map(|(from, _)| *from).filter(|_| random.chance(0.25));
        let replicas = (0..count).map(|_| Self::replica(random, &counter, interval, end, restart, reliable)).collect();
        Self { counter, replicas, end }
    }

    fn counter(random: &mut Random, interval: i64, end: i64) -> Counter {
        let growth = match random.within(0, 2) {
            0 => Growth::Constant,
            1 => Growth::Slow((interval * random.within(100, 1_000)) as f64),
            _ => Growth::Steps((interval * random.within(1, 10)) as f64),
        };
        let rate = 10f64.powf(random.part() * 5.0 - 3.0) / 1_000.0;
        let age = if random.chance(0.3) { 0 } else { random.within(0, 100_000) };
        let mut downtimes: Vec<(i64, i64)> = Vec::new();
        for _ in 0..random.within(0, 3) {
            let from = random.within(0, end);
            let to = from + if random.chance(0.5) { interval / 10 } else { random.within(1, 12 * interval) };
            if downtimes.iter().all(|(begin, end)| to < *begin || from > *end) {
                downtimes.push((from, to));
            }
        }
        downtimes.sort_unstable();
        Counter { growth, rate, first: rate * (age * interval) as f64, downtimes }
    }

    fn replica(
        random: &mut Random,
        counter: &Counter,
        usual: i64,
        end: i64,
        restart: Option<i64>,
        reliable: bool,
    ) -> Replica {
        let interval = match random.within(0, 99) {
            0..=3 if !reliable => usual / 2,
            4..=6 if !reliable => usual * 2,
            _ => usual,
        };
        let phase = random.within(0, interval - 1);
        let jitter = if reliable || random.chance(0.5) { 0 } else { random.within(0, interval / 2 - 1) };
        let most = if reliable { 0.02 } else { random.one_of(&[0.03, 0.03, 0.03, 0.25]) };
        let delay = random.part() * most * interval as f64;
        let missed = random.part() * if reliable { 0.005 } else { 0.05 };
        let marks = random.chance(0.8);
        let mut gone: Vec<(i64, i64)> = Vec::new();
        for _ in 0..random.within(0, if reliable { 1 } else { 3 }) {
            let from = random.within(0, end);
            gone.push((from, from + random.within(60_000, 1_200_000)));
        }
        if let Some(from) = restart {
            gone.push((from - random.within(0, interval), from + random.within(60_000, 1_200_000)));
        }
        if !reliable && random.chance(0.1) {
            gone.push((0, random.within(0, end)));
        }
        if !reliable && random.chance(0.06) {
            gone.push((random.within(0, end), i64::MAX));
        }
        let step =
            (!reliable && random.chance(0.08)).then(|| (random.within(0, end), random.within(-interval, interval)));
        let mut samples: Vec<(i64, f64)> = Vec::new();
        let mut missing = 0;
        for scrape in 0..end / interval {
            let t = phase + scrape * interval + random.within(0, jitter);
            let read = t as f64 + if reliable { delay } else { delay * random.part() };
            if gone.iter().any(|(from, to)| t >= *from && t < *to) {
                continue;
            }
            missing = match missing {
                0 if random.chance(missed) => {
                    if reliable || random.chance(0.9) {
                        1
                    } else {
                        random.within(2, 10)
                    }
                }
                0 => 0,
                more => more - 1,
            };
            let shown = t + step.filter(|(from, _)| t >= *from).map_or(0, |(_, by)| by);
            if samples.last().is_some_and(|(last, _)| shown <= *last) {
                continue;
            }
            match counter.value(read).filter(|_| missing == 0) {
                Some(value) => samples.push((shown, value)),
                // Prometheus writes one stale marker, not one for each missed scrape.
                None if marks && samples.last().is_some_and(|(_, value)| !is_stale_marker(*value)) => {
                    samples.push((shown, f64::from_bits(STALE_NAN_BITS)));
                }
                None => {}
            }
        }
        Replica { interval, samples }
    }

    /// Returns the source of a replica.
    pub(crate) fn source(replica: usize, endpoint: &str) -> Arc<Source> {
        let labels = Labels::from_pairs([("replica", format!("r{replica}"))]);
        Arc::new(Source { replica: labels, endpoint: endpoint.to_owned(), ..Source::default() })
    }

    /// Returns whether at each moment from `from` to `to` some replica has no gap.
    pub(crate) fn is_covered(&self, from: i64, to: i64) -> bool {
        let mut covered: Vec<(i64, i64)> = self.replicas.iter().flat_map(Replica::covered).collect();
        covered.sort_unstable();
        let mut at = from;
        for (begin, end) in covered {
            if begin > at {
                break;
            }
            at = at.max(end);
        }
        at >= to
    }
}
