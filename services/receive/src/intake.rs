//! Checks the series of a request, and converts them to records for each stream and window.

use crate::admission::{Restriction, Verdict};
use crate::config::check_tenant;
use crate::deliveries::{Sampled, is_late_scrape};
use crate::memory::{Memory, Pool};
use crate::refusal::Refusal;
use crate::sample::{LONG_LABELS, Sample, Series, Value, check_sample, normalise, show};
use crate::senders::{Sender, Witness};
use crate::tenants::Tenants;
use axum::http::StatusCode;
use farview_head::point;
use farview_head::record::{self, MAX_KEY_BYTES, RecordWriter, SeriesId, put_key};
use farview_journal::{Batch, CompressedRecords, window_of};
use farview_model::metadata::Exemplar;
use farview_model::time::rfc3339_seconds;
use farview_model::{Labels, RelabelConfig, TimeRange, relabel};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// Upper bound for the size of a record without its key and value, in bytes.
const RECORD_OVERHEAD: usize = 32;
/// Memory of a window or stream of a request without its labels, in bytes.
const WINDOW_OVERHEAD: usize = 1024;
/// Records are copied when their buffer grows, and when they are joined to a segment.
const RECORD_COPIES: usize = 2;
/// Records are compressed in parts of this size, in bytes. Larger parts do not fit into the cache of a CPU.
const PART_BYTES: usize = 256 << 10;
/// Records of less than this size are compressed together with those of other requests, in bytes.
const MIN_PART_BYTES: usize = 64 << 10;
/// Maximum number of streams with replica labels in a request. Further series keep these labels.
const MAX_REPLICAS: usize = 256;
/// The first series of a request that are [`Sampled`], and the distance between the further ones.
const SAMPLED: (u64, u64) = (16, 64);
/// A series is also sampled if it is this much older than the previous ones, in ms.
const SAMPLED_IF_OLDER: i64 = 20_000;

/// The settings that apply to all requests.
pub(crate) struct Rules {
    pub(crate) tenants: Tenants,
    pub(crate) relabel: Vec<RelabelConfig>,
    /// In ms.
    pub(crate) max_age: i64,
    pub(crate) max_ahead: i64,
    pub(crate) keeps_exemplars: bool,
    pub(crate) memory: Pool,
}

/// The numbers of a request.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) sent_series: u64,
    pub(crate) sent_samples: u64,
    pub(crate) floats: u64,
    pub(crate) histograms: u64,
    pub(crate) exemplars: u64,
    /// For each status, the number of rejected samples and the reason for the first one.
    pub(crate) rejected: BTreeMap<StatusCode, (u64, String)>,
    /// Describes an attribute of OTLP that gets another name in Thanos.
    pub(crate) unclear_name: Option<String>,
}

impl Outcome {
    pub(crate) fn reject(&mut self, status: StatusCode, samples: usize, reason: impl FnOnce() -> String) {
        self.rejected.entry(status).or_insert_with(|| (0, reason())).0 += samples as u64;
    }

    pub(crate) fn rejected_samples(&self) -> u64 {
        self.rejected.values().map(|(count, _)| count).sum()
    }

    /// Returns the error for a request that the sender has to repeat, although its other samples are stored.
    pub(crate) fn take_passing_fault(&mut self) -> Option<Refusal> {
        self.rejected.remove(&StatusCode::SERVICE_UNAVAILABLE).map(|(_, reason)| Refusal::unavailable(reason))
    }

    /// Returns the error for a request of which a limit has refused everything. If some samples are stored, the status becomes 400
    /// instead: a sender that repeated the request would never get to its later samples.
    pub(crate) fn settle(&mut self) -> Result<(), Refusal> {
        for status in [StatusCode::TOO_MANY_REQUESTS, StatusCode::FORBIDDEN] {
            match self.rejected.remove(&status) {
                Some((_, reason)) if self.floats + self.histograms == 0 => return Err(Refusal::new(status, reason)),
                Some((count, reason)) => {
                    let (all, reasons) = self.rejected.entry(StatusCode::BAD_REQUEST).or_default();
                    (*all, *reasons) =
                        (*all + count, if reasons.is_empty() { reason } else { format!("{reason}; {reasons}") });
                }
                None => {}
            }
        }
        Ok(())
    }

    /// Describes the rejected samples, if there are any.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        let status = *self.rejected.keys().next()?;
        let reasons: Vec<&str> = self.rejected.values().map(|(_, reason)| reason.as_str()).collect();
        let stored = self.floats + self.histograms;
        let rejected = self.rejected_samples();
        Some(Refusal::new(status, format!("samples stored: {stored}, rejected: {rejected}; {}", reasons.join("; "))))
    }
}

/// A series that is stored only if it exists already.
struct LimitedSeries {
    key: Vec<u8>,
    samples: Vec<Sample>,
    restriction: Arc<Restriction>,
}

/// The position and the external labels of a stream, and slot and ID of its limited series.
type LimitedStream = (usize, Labels, Vec<(u8, SeriesId)>);

/// The records with the same external labels.
struct Stream {
    tenant: String,
    external: Labels,
    /// The reason why none of its samples are stored.
    refusal: Option<Refusal>,
    restrictions: Vec<Arc<Restriction>>,
    /// The writer has the records that are not in the batch yet.
    windows: BTreeMap<i64, (RecordWriter, Batch)>,
    limited: Vec<LimitedSeries>,
    /// The times of its samples.
    times: TimeRange,
}

impl Stream {
    /// Returns the writer for a record of `bytes` at `time`.
    fn window(&mut self, time: i64, bytes: usize, memory: &mut Memory) -> Result<&mut (RecordWriter, Batch), Refusal> {
        let mut bytes = bytes + RECORD_OVERHEAD;
        let window = self.windows.entry(window_of(time)).or_insert_with(|| {
            bytes += self.external.size_bytes() + WINDOW_OVERHEAD;
            (RecordWriter::new(&self.external), Batch::default())
        });
        memory.add(bytes * RECORD_COPIES)?;
        compress(window, PART_BYTES)?;
        Ok(window)
    }
}

/// Moves the records of a writer to its batch if they have at least `min_bytes`.
fn compress((writer, batch): &mut (RecordWriter, Batch), min_bytes: usize) -> Result<(), Refusal> {
    if writer.records().len() >= min_bytes {
        batch.parts.push(CompressedRecords::new(writer.records()).map_err(Refusal::unavailable)?);
        writer.clear();
    }
    Ok(())
}

/// Returns whether a sender drops the samples that get this status.
pub(crate) fn is_final(status: StatusCode) -> bool {
    status != StatusCode::SERVICE_UNAVAILABLE
}

/// A request that is being decoded.
pub(crate) struct Intake {
    pub(crate) memory: Memory,
    pub(crate) outcome: Outcome,
    /// The series with the least ID, by which senders are compared.
    pub(crate) witness: Option<Witness>,
    /// Some of its series, with an old one if there is any. If it is refused, they show when its sender has caught up.
    pub(crate) sampled: Vec<Sampled>,
    /// The series that would be in `sampled`, but were refused for good.
    pub(crate) rejected: Vec<Sampled>,
    /// All series with [late scrapes](is_late_scrape).
    pub(crate) late_scrapes: Vec<Sampled>,
    /// The number of series that are accepted in any case, and that of the others. Each kind is sampled.
    counts: [u64; 2],
    rules: Arc<Rules>,
    verdict: Arc<Verdict>,
    sender: Sender,
    now: i64,
    streams: Vec<Stream>,
    /// The positions in `streams`, by the encoded tenant and replica labels.
    places: BTreeMap<Vec<u8>, usize>,
    described: HashSet<String>,
    key: Vec<u8>,
    points: Vec<u8>,
}

impl Intake {
    pub(crate) fn new(rules: Arc<Rules>, verdict: Arc<Verdict>, sender: Sender, now: i64, memory: Memory) -> Self {
        let (outcome, witness, streams, places, described, key, points) = Default::default();
        Self {
            memory,
            outcome,
            witness,
            sampled: Vec::new(),
            rejected: Vec::new(),
            late_scrapes: Vec::new(),
            counts: [0; 2],
            rules,
            verdict,
            sender,
            now,
            streams,
            places,
            described,
            key,
            points,
        }
    }

    /// Adds a series and empties `series`. Invalid parts are recorded in the outcome; an error refuses the whole request.
    pub(crate) fn add(&mut self, series: &mut Series<'_>) -> Result<(), Refusal> {
        let Series { labels, samples, exemplars, fault } = series;
        self.outcome.sent_series += 1;
        self.outcome.sent_samples += samples.len() as u64;
        self.memory.work(labels.iter().map(|(name, value)| name.len() + value.len() + 2).sum())?;
        if let Some(fault) = fault.take().or_else(|| normalise(labels)) {
            self.outcome.reject(StatusCode::BAD_REQUEST, samples.len(), || format!("{}: {fault}", show(labels)));
        } else if self.rules.relabel.is_empty() || self.sender.is_relabelled {
            self.store(labels, samples, exemplars)?;
        } else if let Some(changed) = relabel(&Labels::from_pairs(labels.iter().copied()), &self.rules.relabel) {
            self.store(&changed.iter().collect::<Vec<_>>(), samples, exemplars)?;
        } else {
            // A sender of remote write 2.0 reports an error for samples that are not confirmed.
            let floats = samples.iter().filter(|sample| matches!(sample.value, Value::Float(_))).count();
            self.outcome.floats += floats as u64;
            self.outcome.histograms += (samples.len() - floats) as u64;
        }
        labels.clear();
        samples.clear();
        exemplars.clear();
        Ok(())
    }

    /// Returns the tenant of each stream, with the times of its samples.
    pub(crate) fn times(&self) -> impl Iterator<Item = (&str, TimeRange)> {
        self.streams.iter().map(|stream| (stream.tenant.as_str(), stream.times))
    }

    /// Returns the position of the stream of a tenant with these replica labels.
    fn stream(&mut self, tenant: Option<&str>, replica: &[(&str, &str)]) -> Result<usize, Refusal> {
        let tenant = tenant.unwrap_or(&self.sender.tenant);
        self.key.clear();
        put_key(&mut self.key, [("", tenant)].iter().chain(replica).copied());
        if let Some(place) = self.places.get(&self.key) {
            return Ok(*place);
        }
        if self.rules.tenants.is_of_others(tenant) {
            return Err(Refusal::unavailable(format!(
                "the tenant {tenant:?} belongs to another hashring; send its series to those receivers, or set --farview.receive-service \
                 if this one may store them"
            )));
        }
        let external = Labels::from_pairs(replica.iter().copied()).with(&self.rules.tenants.external_labels(tenant)?);
        self.memory.add(2 * external.size_bytes() + WINDOW_OVERHEAD)?;
        let refusal = self.sender.refusal(tenant).or(self.verdict.refusal(tenant));
        let restrictions = self.verdict.of(tenant);
        let (windows, limited) = Default::default();
        let tenant = tenant.to_owned();
        self.streams.push(Stream {
            tenant,
            external,
            refusal,
            restrictions,
            windows,
            limited,
            times: TimeRange::EMPTY,
        });
        self.places.insert(self.key.clone(), self.streams.len() - 1);
        Ok(self.streams.len() - 1)
    }

    /// Finds the stream of a series and encodes its other labels as `self.key`. Returns the position of the stream, or a fault.
    fn place(&mut self, labels: &[(&str, &str)]) -> Result<Result<usize, String>, Refusal> {
        let rules = Arc::clone(&self.rules);
        let split = rules.tenants.flags.split_label.as_deref();
        let names = &rules.tenants.flags.replica_labels;
        let tenant = labels.iter().find(|(name, _)| Some(*name) == split).map(|(_, value)| *value);
        if let Some(fault) = tenant.and_then(|name| check_tenant(name).err()) {
            return Ok(Err(fault));
        }
        let replica = labels.iter().position(|(name, _)| Some(*name) != split && names.iter().any(|own| own == name));
        let has_others = labels.len() > 1 + usize::from(tenant.is_some());
        let mut replica = replica.filter(|_| has_others).map_or(&[][..], |at| &labels[at..=at]);
        if let [label] = replica
            && (self.streams.len() > MAX_REPLICAS
                || !self.verdict.has_room(tenant.unwrap_or(&self.sender.tenant), *label))
        {
            replica = &[];
        }
        let place = self.stream(tenant, replica)?;
        self.key.clear();
        // A ruler restores an alert only if its state has all of its labels.
        let is_state = |(name, value): &(&str, &str)| {
            *name == farview_model::METRIC_NAME
                && (*value == "ALERTS_FOR_STATE" || value.starts_with("farview_rule_alert_"))
        };
        let split = split.filter(|name| *name == rules.tenants.flags.label_name || !labels.iter().any(is_state));
        let is_own = |(name, _): &&(&str, &str)| Some(*name) != split && replica.iter().all(|(other, _)| other != name);
        put_key(&mut self.key, labels.iter().filter(is_own).copied());
        Ok(match self.key.len() {
            0 => Err("the series has no labels".to_owned()),
            1..=MAX_KEY_BYTES => Ok(place),
            _ => Err(LONG_LABELS.to_owned()),
        })
    }

    fn store(
        &mut self,
        labels: &[(&str, &str)],
        samples: &mut Vec<Sample>,
        exemplars: &[Exemplar],
    ) -> Result<(), Refusal> {
        let place = match self.place(labels)? {
            Ok(place) => place,
            Err(fault) => {
                self.outcome.reject(StatusCode::BAD_REQUEST, samples.len(), || format!("{}: {fault}", show(labels)));
                return Ok(());
            }
        };
        let Self { rules, outcome, now, .. } = self;
        let accepted = TimeRange::new(now.saturating_sub(rules.max_age), now.saturating_add(rules.max_ahead));
        samples.retain_mut(|sample| {
            let Err(Refusal { status, text }) = check_sample(sample, accepted) else { return true };
            outcome.reject(status, 1, || format!("{} at {}: {text}", show(labels), rfc3339_seconds(sample.time)));
            false
        });
        samples.sort_by_key(|sample| sample.time);
        let stream = &mut self.streams[place];
        let restriction = stream.restrictions.iter().find(|restriction| restriction.applies_to(labels));
        if let Some((first, last)) = samples.first().zip(samples.last()) {
            let times = TimeRange::new(first.time, last.time);
            let is_rejected = stream.refusal.as_ref().is_some_and(|refusal| is_final(refusal.status));
            let count = &mut self.counts[usize::from(is_rejected || restriction.is_some())];
            *count += 1;
            let is_sampled = *count <= SAMPLED.0
                || count.is_multiple_of(SAMPLED.1)
                || first.time < stream.times.mint.saturating_sub(SAMPLED_IF_OLDER);
            stream.times = stream.times.union(times);
            let sampled = if is_rejected { &mut self.rejected } else { &mut self.sampled };
            let is_late = is_late_scrape(labels, first.time, self.now);
            let lists = [is_sampled.then_some(sampled), is_late.then_some(&mut self.late_scrapes)];
            for list in lists.into_iter().flatten() {
                self.memory.add(self.key.len() + size_of::<Sampled>())?;
                list.push(Sampled { external: stream.external.clone(), key: self.key.clone(), times });
            }
        }
        if let Some(refusal) = &stream.refusal {
            self.outcome.reject(refusal.status, samples.len(), || refusal.text.clone());
            return Ok(());
        }
        if let Some(restriction) = restriction {
            self.memory
                .add(self.key.len() + 2 * size_of::<LimitedSeries>() + samples.capacity() * size_of::<Sample>())?;
            let key = self.key.clone();
            let samples = std::mem::take(samples);
            stream.limited.push(LimitedSeries { key, samples, restriction: Arc::clone(restriction) });
            return Ok(());
        }
        for exemplar in
            exemplars.iter().filter(|exemplar| self.rules.keeps_exemplars && accepted.contains(exemplar.timestamp))
        {
            // Senders repeat old exemplars. In their own windows, these would start a new cut again and again.
            let bytes = self.key.len() + exemplar.labels.size_bytes();
            stream.window(self.now, bytes, &mut self.memory)?.0.exemplar(&self.key, exemplar);
            self.outcome.exemplars += 1;
        }
        if let Some(last) = samples.last() {
            Witness::keep_least(&mut self.witness, &stream.external, &self.key, last);
        }
        self.put(place, samples)
    }

    /// Adds the samples of the series `self.key`, which are sorted.
    fn put(&mut self, place: usize, samples: &[Sample]) -> Result<(), Refusal> {
        let Self { outcome, memory, key, points, streams, .. } = self;
        for run in samples.chunk_by(|a, b| window_of(a.time) == window_of(b.time)) {
            points.clear();
            for Sample { time, start, value } in run {
                let start = if (0..=*time).contains(start) { *start } else { 0 };
                match value {
                    Value::Float(value) => {
                        point::put_sample(points, *time, start, *value);
                        outcome.floats += 1;
                    }
                    Value::Histogram(histogram) => {
                        point::put_histogram(points, *time, start, histogram);
                        outcome.histograms += 1;
                    }
                }
            }
            let (records, batch) = streams[place].window(run[0].time, key.len() + points.len(), memory)?;
            records.series(key, points);
            batch.samples += run.len() as u64;
            batch.range = batch.range.union(TimeRange::new(run[0].time, run[run.len() - 1].time));
        }
        Ok(())
    }

    /// Adds the metadata of a metric, unless the request has already had some for it.
    pub(crate) fn describe(&mut self, metric: &str, metric_type: &str, help: &str, unit: &str) -> Result<(), Refusal> {
        let bytes = metric.len() + metric_type.len() + help.len() + unit.len();
        self.memory.work(metric.len())?;
        if metric.is_empty() || bytes > MAX_KEY_BYTES / 2 || self.described.contains(metric) {
            return Ok(());
        }
        self.memory.add(metric.len() + 2 * size_of::<String>())?;
        self.described.insert(metric.to_owned());
        // If the series name their tenants, that of the request need not be in a hashring.
        if let Ok(place) = self.stream(None, &[])
            && let stream @ Stream { refusal: None, .. } = &mut self.streams[place]
            && !stream.restrictions.iter().any(|restriction| restriction.is_new_name(metric))
        {
            stream.window(self.now, bytes, &mut self.memory)?.0.metadata(metric, metric_type, help, unit);
        }
        Ok(())
    }

    /// Ends the decoding, and frees the memory that the request does not need while it waits for its segment.
    pub(crate) fn finish(mut self) -> Result<Self, Refusal> {
        for window in self.streams.iter_mut().flat_map(|stream| stream.windows.values_mut()) {
            compress(window, MIN_PART_BYTES)?;
            window.0.shrink();
        }
        Ok(self)
    }

    /// Returns the series that are stored only if they exist already.
    pub(crate) fn limited_streams(&self) -> Vec<LimitedStream> {
        let streams = self.streams.iter().enumerate().filter(|(_, stream)| !stream.limited.is_empty());
        let limited = streams.map(|(place, stream)| {
            let writer = RecordWriter::new(&stream.external);
            let series = stream.limited.iter().map(|one| (writer.slot(&one.key), record::id(&one.key)));
            (place, stream.external.clone(), series.collect())
        });
        limited.collect()
    }

    /// Adds the limited series of a stream that exist or are admitted, and rejects the others. Returns the tenant if a limit of its own
    /// has refused any.
    pub(crate) fn resolve(&mut self, place: usize, known: &HashSet<SeriesId>) -> Result<Option<String>, Refusal> {
        let mut is_limited = false;
        let mut accepted = Vec::new();
        let mut rejected = HashSet::new();
        for LimitedSeries { key, samples, restriction } in std::mem::take(&mut self.streams[place].limited) {
            if known.contains(&record::id(&key)) || restriction.admit(self.now) {
                if let Some((first, last)) = samples.first().zip(samples.last())
                    && accepted.len() < SAMPLED.0 as usize
                {
                    let times = TimeRange::new(first.time, last.time);
                    accepted.push(Sampled { external: self.streams[place].external.clone(), key: key.clone(), times });
                }
                self.key = key;
                self.put(place, &samples)?;
            } else {
                is_limited |= restriction.status() == StatusCode::TOO_MANY_REQUESTS;
                self.outcome.reject(restriction.status(), samples.len(), || restriction.notice().text);
                rejected.extend(is_final(restriction.status()).then_some(key));
            }
        }
        let external = &self.streams[place].external;
        let is_rejected = |series: &mut Sampled| series.external == *external && rejected.contains(&series.key);
        self.rejected.extend(self.sampled.extract_if(.., is_rejected));
        self.sampled.append(&mut accepted);
        Ok(is_limited.then(|| self.streams[place].tenant.clone()))
    }

    /// Removes the records, and returns them by window.
    pub(crate) fn take_batches(&mut self) -> BTreeMap<i64, Batch> {
        let mut batches: BTreeMap<i64, Batch> = BTreeMap::new();
        for (window, (records, batch)) in
            std::mem::take(&mut self.streams).into_iter().flat_map(|stream| stream.windows)
        {
            batches.entry(window).or_default().append(Batch { records: records.finish(), ..batch });
        }
        batches
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn the_sampled_series_include_an_old_one_and_are_kept_beside_a_rejected_sample() {
        let config = farview_config::parse::<crate::Config>(Vec::<String>::new()).unwrap();
        let metrics = Metrics::register(&mut Default::default());
        let rules = Arc::new(crate::app::rules(config.tenants, &config.write, &config.limits, &metrics).unwrap());
        let memory = rules.memory.request().unwrap();
        let now = 2 * rules.max_age;
        let sender = Sender { tenant: "t".to_owned(), ..Sender::default() };
        let mut intake = Intake::new(rules, Arc::default(), sender, now, memory);
        for time in [0].into_iter().chain([now; 30]).chain([now - 60_000]) {
            let samples = vec![Sample { time, start: 0, value: Value::Float(1.0) }];
            intake.add(&mut Series { labels: vec![("__name__", "a")], samples, ..Series::default() }).unwrap();
        }
        assert_eq!(intake.outcome.rejected_samples(), 1);
        assert!(intake.rejected.is_empty());
        let times = Vec::from_iter(intake.sampled.iter().map(|series| series.times.mint));
        assert_eq!(times, [[now; 16].as_slice(), &[now - 60_000]].concat());
    }
}
