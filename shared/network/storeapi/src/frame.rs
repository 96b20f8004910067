//! Hand-written encoding and decoding of the frames of a Series response.
//!
//! Generated code allocates two strings per label and a struct per chunk. This decoder writes labels directly in their
//! packed form and keeps chunk data as slices of the frame. The format is `thanos.SeriesResponse`
//! (`proto/store/storepb/rpc.proto`, `types.proto`). Tests compare both directions with the generated code.

mod sources;

use crate::Notice;
use crate::wire::{Cursor, Field, FrameError, LabelFields, LabelsDecoder};
use bytes::{BufMut, Bytes, BytesMut};
use farview_model::Labels;
use farview_model::time::unix_millis;
use farview_proto::thanos::{SeriesResponse, series_response};
use farview_series::chunk_series::Aggregated;
use farview_series::{AggrChunk, ChunkData, ChunkSeries, Source};
use farview_tsdb::{Chunk, Encoding};
use prost::Message;
use prost_types::Any;
use smallvec::SmallVec;
use sources::Sources;
use std::sync::Arc;
use std::time::SystemTime;

/// gRPC metadata key with which a client asks for [`LabelFormat::Changes`].
pub(crate) const LABELS_METADATA_KEY: &str = "farview-labels";
/// Field number of the changed label values in a series.
const CHANGES: u64 = 1_000;
/// Field number of the meaning of a warning.
const NOTICE: u64 = 1_000;
/// Maximum size of the labels that a frame sends as changes, in bytes. A server puts at most 4 MiB of series into a frame.
const MAX_CHANGED_BYTES: usize = 16 << 20;

/// The forms in which a frame has the labels of its series.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LabelFormat {
    /// Each series has all of its labels, as in Thanos.
    #[default]
    Whole,
    /// A series with the same names as the previous one has only the values that differ.
    Changes,
}

/// A message of a Series response.
#[derive(Debug, Clone, PartialEq)]
pub enum Frame {
    /// Series, sorted by labels.
    Series(Vec<ChunkSeries>),
    /// A description of missing data.
    Warning(Notice),
    /// Hints, identified by type (`hintspb.SeriesResponseHints`).
    Hints(Any),
}

/// A received frame.
#[derive(Debug, Clone, PartialEq)]
pub struct DecodedFrame {
    /// The content of the frame.
    pub frame: Frame,
    /// The encoded size in bytes.
    pub bytes: usize,
    /// Unknown chunk encodings, by their numbers in Prometheus. Chunks with these encodings are missing from the frame,
    /// so the response must include a warning.
    pub unknown_encodings: Vec<String>,
}

impl DecodedFrame {
    /// Decodes a `thanos.SeriesResponse`. Chunk data are slices of `frame`.
    ///
    /// # Errors
    /// [`FrameError`] with the position if the frame is malformed: invalid lengths, unsorted labels, text that is not
    /// UTF-8, or chunks that end before they start.
    pub fn decode(frame: Bytes) -> Result<Self, FrameError> {
        let mut unknown_encodings = Vec::new();
        let mut cursor = Cursor::new(&frame);
        let mut content = None;
        let mut meaning = None;
        while let Some((number, field)) = cursor.field()? {
            let Field::Bytes(start, end) = field else { continue };
            content = match number {
                1 => Some(Frame::Series(vec![series(
                    cursor.within(start, end),
                    &[],
                    &mut Decoding::default(),
                    &mut unknown_encodings,
                )?])),
                2 => Some(Frame::Warning(Notice::parse(cursor.text(start, end)?, unix_millis(SystemTime::now())))),
                3 => {
                    let any = Any::decode(&frame[start..end])
                        .map_err(|_| cursor.within(start, end).error("the hints are not a google.protobuf.Any"))?;
                    Some(Frame::Hints(any))
                }
                4 => Some(Frame::Series(batch(cursor.within(start, end), &mut unknown_encodings)?)),
                NOTICE => {
                    let invalid =
                        |_| cursor.within(start, end).error("the meaning of a warning is not a FarviewNotice");
                    meaning = Some(Message::decode(&frame[start..end]).map_err(invalid)?);
                    content
                }
                _ => content,
            };
        }
        if let (Some(Frame::Warning(notice)), Some(meaning)) = (&mut content, meaning) {
            notice.set_meaning(meaning);
        }
        let bytes = frame.len();
        // An empty message is valid protobuf. It is treated as a frame without series.
        Ok(Self { frame: content.unwrap_or_else(|| Frame::Series(Vec::new())), bytes, unknown_encodings })
    }
}

/// The state of the labels while a frame is decoded.
#[derive(Default)]
struct Decoding {
    labels: LabelsDecoder,
    changed_bytes: usize,
}

fn batch(mut cursor: Cursor<'_>, unknown: &mut Vec<String>) -> Result<Vec<ChunkSeries>, FrameError> {
    let mut all = Vec::with_capacity(64);
    let mut decoding = Decoding::default();
    // Sources are read first because they may follow the series that refer to them.
    let sources = sources::read(cursor)?;
    while let Some((number, field)) = cursor.field()? {
        if let (1, Field::Bytes(start, end)) = (number, field) {
            all.push(series(cursor.within(start, end), &sources, &mut decoding, unknown)?);
        }
    }
    Ok(all)
}

fn series(
    mut cursor: Cursor<'_>,
    sources: &[Arc<Source>],
    decoding: &mut Decoding,
    unknown: &mut Vec<String>,
) -> Result<ChunkSeries, FrameError> {
    let mut fields = LabelFields::new();
    let mut changes = None;
    let mut chunks = Vec::new();
    while let Some((number, field)) = cursor.field()? {
        match (number, field) {
            (1, Field::Bytes(start, end)) => fields.push((start, end)),
            (CHANGES, Field::Bytes(start, end)) => changes = Some(cursor.within(start, end)),
            (2, Field::Bytes(start, end)) => {
                if let Some(chunk) = aggr_chunk(cursor.within(start, end), sources, unknown)? {
                    chunks.push(chunk);
                }
            }
            _ => {}
        }
    }
    let Some(changes) = changes else {
        return Ok(ChunkSeries { labels: decoding.labels.labels(cursor, &fields)?, chunks });
    };
    let labels = decoding.labels.changed(changes)?;
    decoding.changed_bytes += labels.size_bytes();
    if decoding.changed_bytes > MAX_CHANGED_BYTES {
        return Err(cursor.error("the labels that are sent as changes take more than 16 MiB"));
    }
    Ok(ChunkSeries { labels, chunks })
}

/// Returns `None` if all chunks in it have unknown encodings.
fn aggr_chunk(
    mut cursor: Cursor<'_>,
    sources: &[Arc<Source>],
    unknown: &mut Vec<String>,
) -> Result<Option<AggrChunk>, FrameError> {
    let mut mint = 0;
    let mut maxt = 0;
    let mut source = 0;
    let mut raw = None;
    let mut aggregated: Option<Box<Aggregated>> = None;
    while let Some((number, field)) = cursor.field()? {
        match (number, field) {
            (1, Field::Varint(value)) => mint = value as i64,
            (2, Field::Varint(value)) => maxt = value as i64,
            (sources::NUMBER, Field::Varint(value)) => source = value,
            (3..=8, Field::Bytes(start, end)) => {
                let Some(chunk) = chunk(cursor.within(start, end), unknown)? else { continue };
                if number == 3 {
                    raw = Some(chunk);
                    continue;
                }
                let aggregated = aggregated.get_or_insert_default();
                let slot = match number {
                    4 => &mut aggregated.count,
                    5 => &mut aggregated.sum,
                    6 => &mut aggregated.min,
                    7 => &mut aggregated.max,
                    _ => &mut aggregated.counter,
                };
                *slot = Some(chunk);
            }
            _ => {}
        }
    }
    if mint > maxt {
        return Err(cursor.error("a chunk ends before it begins"));
    }
    let data = match (raw, aggregated) {
        (Some(raw), _) => ChunkData::Raw(raw),
        (None, Some(aggregated)) => ChunkData::Aggregated(aggregated),
        (None, None) => return Ok(None),
    };
    let source = source.checked_sub(1).and_then(|at| sources.get(usize::try_from(at).ok()?)).cloned();
    Ok(Some(AggrChunk { mint, maxt, data, source }))
}

fn chunk(mut cursor: Cursor<'_>, unknown: &mut Vec<String>) -> Result<Option<Chunk>, FrameError> {
    let mut wire_type = 0u64;
    let mut data = Bytes::new();
    while let Some((number, field)) = cursor.field()? {
        match (number, field) {
            (1, Field::Varint(value)) => wire_type = value,
            (2, Field::Bytes(start, end)) => data = cursor.bytes(start, end),
            _ => {}
        }
    }
    // StoreAPI numbers encodings from 0, Prometheus from 1.
    let number = (wire_type as i32).wrapping_add(1);
    if let Some(encoding) = u8::try_from(number).ok().and_then(Encoding::from_byte) {
        return Ok(Some(Chunk { encoding, data }));
    }
    let name = number.to_string();
    if !unknown.contains(&name) {
        unknown.push(name);
    }
    Ok(None)
}

// === Encoding ===

fn varint_len(value: u64) -> usize {
    // A varint has 7 bits per byte, and at least one byte.
    (70 - (value | 1).leading_zeros() as usize) / 7
}

fn put_varint(out: &mut BytesMut, value: u64) {
    farview_model::varint::encode(value, |byte| out.put_u8(byte));
}

/// Returns the encoded size of a length-delimited field with a number below 16.
fn field_len(len: usize) -> usize {
    1 + varint_len(len as u64) + len
}

fn put_key_len(out: &mut BytesMut, number: u8, len: usize) {
    out.put_u8(number << 3 | 2);
    put_varint(out, len as u64);
}

fn optional_text_len(text: &str) -> usize {
    if text.is_empty() { 0 } else { field_len(text.len()) }
}

fn label_len(name: &str, value: &str) -> usize {
    optional_text_len(name) + optional_text_len(value)
}

fn wire_type(chunk: &Chunk) -> u64 {
    chunk.encoding as u64 - 1
}

fn chunk_len(chunk: &Chunk) -> usize {
    let kind = wire_type(chunk);
    let data = if chunk.data.is_empty() { 0 } else { field_len(chunk.data.len()) };
    (if kind == 0 { 0 } else { 1 + varint_len(kind) }) + data
}

fn put_chunk(out: &mut BytesMut, number: u8, chunk: &Chunk) {
    put_key_len(out, number, chunk_len(chunk));
    let kind = wire_type(chunk);
    if kind != 0 {
        out.put_u8(1 << 3);
        put_varint(out, kind);
    }
    if !chunk.data.is_empty() {
        put_key_len(out, 2, chunk.data.len());
        out.put_slice(&chunk.data);
    }
}

fn time_len(time: i64) -> usize {
    if time == 0 { 0 } else { 1 + varint_len(time as u64) }
}

/// Returns the field number and data of each chunk in an aggregate chunk.
fn parts(chunk: &AggrChunk) -> SmallVec<(u8, &Chunk), 5> {
    match &chunk.data {
        ChunkData::Raw(raw) => SmallVec::from_iter([(3, raw)]),
        ChunkData::Aggregated(a) => {
            let all = [(4, &a.count), (5, &a.sum), (6, &a.min), (7, &a.max), (8, &a.counter)];
            all.into_iter().filter_map(|(number, chunk)| Some((number, chunk.as_ref()?))).collect()
        }
    }
}

fn aggr_chunk_len(chunk: &AggrChunk, sources: &Sources<'_>) -> usize {
    time_len(chunk.mint)
        + time_len(chunk.maxt)
        + sources.number_len(chunk)
        + parts(chunk).iter().map(|(_, chunk)| field_len(chunk_len(chunk))).sum::<usize>()
}

fn put_labels(out: &mut BytesMut, labels: &Labels) {
    for (name, value) in labels.iter() {
        put_key_len(out, 1, label_len(name, value));
        for (number, text) in [(1, name), (2, value)] {
            if !text.is_empty() {
                put_key_len(out, number, text.len());
                out.put_slice(text.as_bytes());
            }
        }
    }
}

/// Encodes labels as changes to the previous ones. Returns false, and writes nothing, if they have other names.
fn put_changes(out: &mut BytesMut, previous: &Labels, labels: &Labels) -> bool {
    let mut changes: SmallVec<(u64, &str), 8> = SmallVec::new();
    if !previous.changes_to(labels, |index, value| changes.push(((index as u64 + 1) << 3 | 2, value))) {
        return false;
    }
    let len = |(key, value): &(u64, &str)| varint_len(*key) + varint_len(value.len() as u64) + value.len();
    put_varint(out, CHANGES << 3 | 2);
    put_varint(out, changes.iter().map(len).sum::<usize>() as u64);
    for (key, value) in changes {
        put_varint(out, key);
        put_varint(out, value.len() as u64);
        out.put_slice(value.as_bytes());
    }
    true
}

/// Encodes a series, given its encoded labels and the length of the whole message.
fn put_series(out: &mut BytesMut, series: &ChunkSeries, (labels, len): (&[u8], usize), sources: &Sources<'_>) {
    put_key_len(out, 1, len);
    out.put_slice(labels);
    for chunk in &series.chunks {
        put_key_len(out, 2, aggr_chunk_len(chunk, sources));
        for (number, time) in [(1, chunk.mint), (2, chunk.maxt)] {
            if time != 0 {
                out.put_u8(number << 3);
                put_varint(out, time as u64);
            }
        }
        for (number, part) in parts(chunk) {
            put_chunk(out, number, part);
        }
        sources.put_number(out, chunk);
    }
}

fn put_all_series(out: &mut BytesMut, all: &[ChunkSeries], format: LabelFormat) {
    let sources = Sources::of(all);
    let mut labels = BytesMut::new();
    let mut previous = None;
    // The position of the labels of each series, and the length of its message.
    let mut places = Vec::with_capacity(all.len());
    for series in all {
        let start = labels.len();
        let before = previous.replace(&series.labels).filter(|_| format == LabelFormat::Changes);
        if !before.is_some_and(|before| put_changes(&mut labels, before, &series.labels)) {
            put_labels(&mut labels, &series.labels);
        }
        let chunks: usize = series.chunks.iter().map(|chunk| field_len(aggr_chunk_len(chunk, &sources))).sum();
        places.push((start..labels.len(), labels.len() - start + chunks));
    }
    let len = places.iter().map(|(_, len)| field_len(*len)).sum::<usize>() + sources.len();
    out.reserve(field_len(len));
    if all.len() != 1 || !sources.is_empty() {
        put_key_len(out, 4, len);
    }
    for (series, (place, len)) in all.iter().zip(places) {
        put_series(out, series, (&labels[place], len), &sources);
    }
    sources.put(out);
}

impl Frame {
    /// Encodes the frame as a `thanos.SeriesResponse`. A single series without sources is encoded as `series`,
    /// otherwise as `batch`. Chunk data are copied only once, into `out`.
    pub fn encode(&self, format: LabelFormat, out: &mut BytesMut) {
        match self {
            Self::Series(series) => put_all_series(out, series, format),
            Self::Warning(notice) => {
                let result = Some(series_response::Result::Warning(notice.to_string()));
                out.put_slice(&SeriesResponse { result, farview_notice: Some(notice.meaning()) }.encode_to_vec());
            }
            Self::Hints(any) => {
                put_key_len(out, 3, any.encoded_len());
                any.encode(out).expect("a BytesMut grows as needed");
            }
        }
    }
}

#[cfg(test)]
#[path = "frame/tests.rs"]
mod tests;
