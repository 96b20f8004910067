//! One series in blocks of any resolution, as an engine gets it from stores.

use farview_model::downsampled::whole_windows;
use farview_model::{Aggregate, FloatHistogram, Labels, Samples, Span, TimeRange};
use farview_promql::annotations::Severity;
use farview_promql::engine::{Engine, EngineOptions, QueryContext, Value};
use farview_promql::{Queryable, SampleSource, Select, SeriesStream, SourceError, SourceSeries, parse};
use farview_series::downsample::{downsample_aggregates, downsample_raw};
use farview_series::{AggrChunk, ChunkData, DedupFunc, SeriesReader, Source};
use std::sync::{Arc, LazyLock};

pub(crate) const MINUTE: i64 = 60_000;
pub(crate) const HOUR: i64 = 60 * MINUTE;
/// The replica of a block without a source. Stores take a block with many source blocks for one of several replicas, also if late samples
/// are the cause.
pub(crate) const UNKNOWN: &str = "unknown";

static ENGINE: LazyLock<Engine> = LazyLock::new(|| {
    Engine::new(EngineOptions { workers: 1, parse: parse::Options::all(), ..EngineOptions::default() }).unwrap()
});

#[derive(Default)]
pub(crate) struct Stored {
    /// Whether values are stored as histograms with that count and sum.
    pub(crate) has_histograms: bool,
    /// Whether chunks lack the time of their first sample, as from a store of Thanos.
    pub(crate) lacks_starts: bool,
    pub(crate) chunks: Vec<AggrChunk>,
}

pub(crate) struct Answer {
    /// The value, or the sum of a histogram.
    pub(crate) value: Option<f64>,
    pub(crate) warnings: Vec<String>,
    pub(crate) infos: Vec<String>,
}

impl Stored {
    pub(crate) fn new(has_histograms: bool) -> Self {
        Self { has_histograms, ..Self::default() }
    }

    /// Adds a block.
    pub(crate) fn with(mut self, replica: &str, resolution: i64, points: &[(i64, f64)]) -> Self {
        let mut samples = Samples::default();
        for (t, value) in points.iter().copied() {
            if self.has_histograms {
                let count = if value.is_nan() { 0.0 } else { value };
                let positive_spans = vec![Span { offset: 0, length: 1 }];
                let histogram = FloatHistogram {
                    count,
                    sum: value,
                    positive_spans,
                    positive_buckets: vec![count],
                    ..FloatHistogram::default()
                };
                samples.push_histogram(t, Arc::new(histogram));
            } else {
                samples.push(t, value);
            }
        }
        let chunks = match resolution {
            0 => AggrChunk::pack(&samples).unwrap(),
            HOUR => downsample_aggregates(&downsample_raw(&samples, 5 * MINUTE).unwrap(), 5 * MINUTE, HOUR).unwrap(),
            _ => downsample_raw(&samples, resolution).unwrap(),
        };
        let source =
            Arc::new(Source { replica: Labels::from_pairs([("replica", replica)]), resolution, ..Source::default() });
        let source = (replica != UNKNOWN).then_some(source);
        self.chunks.extend(chunks.into_iter().map(|chunk| AggrChunk { source: source.clone(), ..chunk }));
        self.chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
        self
    }

    /// Adds consecutive blocks, each given by its length in ms and its resolution. The list is repeated as needed.
    pub(crate) fn with_blocks(mut self, replica: &str, blocks: &[(i64, i64)], mut points: &[(i64, f64)]) -> Self {
        let mut blocks = blocks.iter().cycle();
        while let (Some((first, _)), Some((length, resolution))) = (points.first(), blocks.next()) {
            let (own, rest) = points.split_at(points.partition_point(|(t, _)| *t < first + length));
            (self, points) = (self.with(replica, *resolution, own), rest);
        }
        self
    }

    pub(crate) fn ask(&self, query: &str, t: i64) -> Answer {
        let cx = QueryContext { lookback_delta: Some(HOUR), ..QueryContext::default() };
        let answer = ENGINE.instant(&cx, self, query, t).unwrap();
        let Value::Vector(series) = &answer.value else { panic!("{query} is no vector") };
        let value =
            series.first().map(|series| series.values.first().copied().unwrap_or_else(|| series.histograms[0].1.sum));
        let texts = |severity| answer.annotations.texts(severity, query);
        Answer { value, warnings: texts(Severity::Warning), infos: texts(Severity::Info) }
    }

    pub(crate) fn value(&self, query: &str, t: i64) -> Option<f64> {
        self.ask(query, t).value
    }
}

impl Queryable for Stored {
    fn select(&self, select: &Select) -> Result<Box<dyn SeriesStream>, SourceError> {
        let reader = SeriesReader::new(&select.func, DedupFunc::Fill);
        let range = whole_windows(select.range, HOUR);
        let mut chunks: Vec<_> = self.chunks.iter().filter(|chunk| chunk.range().overlaps(range)).cloned().collect();
        for chunk in chunks.iter_mut().filter(|_| !reader.reading.aggregates().contains(&Aggregate::Counter)) {
            match &mut chunk.data {
                ChunkData::Aggregated(parts) if self.lacks_starts => parts.counter = None,
                ChunkData::Aggregated(parts) => parts.reduce_counter_to_start(chunk.mint),
                ChunkData::Raw(_) => {}
            }
        }
        let labels = Labels::from_pairs([("__name__", "x")]);
        Ok(Box::new(Once(Some(vec![SourceSeries { labels, samples: Box::new(Chunks(reader, chunks)) }]))))
    }
}

struct Once(Option<Vec<SourceSeries>>);

impl SeriesStream for Once {
    fn next(&mut self) -> Result<Option<Vec<SourceSeries>>, SourceError> {
        Ok(self.0.take())
    }
}

struct Chunks(SeriesReader, Vec<AggrChunk>);

impl SampleSource for Chunks {
    fn read(&self, range: TimeRange, out: &mut Samples) -> Result<(), SourceError> {
        self.0.read(&self.1, range, out).unwrap();
        for times in [&out.timestamps, &out.histogram_timestamps] {
            assert!(times.is_sorted_by(|a, b| a < b) && times.iter().all(|t| range.contains(*t)), "{times:?}");
        }
        Ok(())
    }

    fn size_bytes(&self) -> usize {
        0
    }

    fn is_downsampled(&self) -> bool {
        self.1.iter().any(AggrChunk::is_downsampled)
    }
}
