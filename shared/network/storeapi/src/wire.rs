//! Reads the fields of a protobuf message without decoding it to a struct.

use bytes::Bytes;
use farview_model::Labels;
use farview_model::labels::LabelsTemplate;
use smallvec::SmallVec;

/// The reason why a frame is malformed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed frame at byte {offset} of {len}: {reason}")]
pub struct FrameError {
    /// The position in the frame.
    pub offset: usize,
    /// The size of the frame.
    pub len: usize,
    /// The problem at this position.
    pub reason: &'static str,
}

/// A cursor over a message within a frame.
#[derive(Debug, Clone, Copy)]
pub struct Cursor<'a> {
    frame: &'a Bytes,
    at: usize,
    end: usize,
}

/// The content of a field.
#[derive(Debug, Clone, Copy)]
pub enum Field {
    /// An integer.
    Varint(u64),
    /// The start and end of the data within the frame.
    Bytes(usize, usize),
}

/// The start and end of each label of a series within its frame.
pub type LabelFields = SmallVec<(usize, usize), 40>;

impl<'a> Cursor<'a> {
    /// Creates a cursor for a message that is the whole frame.
    pub fn new(frame: &'a Bytes) -> Self {
        Self { frame, at: 0, end: frame.len() }
    }

    /// Returns an error with the current position.
    pub fn error(&self, reason: &'static str) -> FrameError {
        FrameError { offset: self.at, len: self.frame.len(), reason }
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<u64, FrameError> {
        let bytes = &self.frame[self.at..self.end];
        if let Some(first) = bytes.first()
            && *first < 0x80
        {
            self.at += 1;
            return Ok(u64::from(*first));
        }
        let number = farview_model::varint::decode(bytes.iter().copied());
        let (value, len) = number.ok_or_else(|| self.error("an integer is longer than 10 bytes or truncated"))?;
        self.at += len;
        Ok(value)
    }

    /// Returns the number and content of the next field, or `None` at the end of the message.
    ///
    /// # Errors
    /// [`FrameError`] if the field is malformed.
    #[inline(always)]
    pub fn field(&mut self) -> Result<Option<(u64, Field)>, FrameError> {
        if self.at == self.end {
            return Ok(None);
        }
        let key = self.varint()?;
        let field = match key & 7 {
            0 => Field::Varint(self.varint()?),
            2 => {
                let len = self.varint()?;
                if len > (self.end - self.at) as u64 {
                    return Err(self.error("a field extends beyond its message"));
                }
                let start = self.at;
                self.at += len as usize;
                Field::Bytes(start, self.at)
            }
            1 => self.skip(8)?,
            5 => self.skip(4)?,
            _ => return Err(self.error("unknown wire type")),
        };
        Ok(Some((key >> 3, field)))
    }

    fn skip(&mut self, len: usize) -> Result<Field, FrameError> {
        if self.end - self.at < len {
            return Err(self.error("a field extends beyond its message"));
        }
        let start = self.at;
        self.at += len;
        Ok(Field::Bytes(start, self.at))
    }

    /// Returns a cursor for the message in a field.
    pub fn within(&self, start: usize, end: usize) -> Self {
        Self { frame: self.frame, at: start, end }
    }

    /// Returns the text in a field.
    ///
    /// # Errors
    /// [`FrameError`] if it is not UTF-8.
    pub fn text(&self, start: usize, end: usize) -> Result<&'a str, FrameError> {
        std::str::from_utf8(&self.frame[start..end]).map_err(|_| FrameError {
            offset: start,
            len: self.frame.len(),
            reason: "a text is not UTF-8",
        })
    }

    /// Returns the bytes in a field as a slice of the frame.
    pub fn bytes(&self, start: usize, end: usize) -> Bytes {
        self.frame.slice(start..end)
    }

    /// Decodes the message as a label, whose format is the same in Prometheus and Thanos.
    ///
    /// # Errors
    /// [`FrameError`] if it is malformed.
    pub fn label(mut self) -> Result<(&'a str, &'a str), FrameError> {
        let mut name = "";
        let mut value = "";
        while let Some((number, field)) = self.field()? {
            match (number, field) {
                (1, Field::Bytes(start, end)) => name = self.text(start, end)?,
                (2, Field::Bytes(start, end)) => value = self.text(start, end)?,
                _ => {}
            }
        }
        Ok((name, value))
    }
}

/// Decodes the labels of consecutive series. Most labels equal those of the previous series, and are not decoded again.
#[derive(Debug, Default)]
pub struct LabelsDecoder {
    /// The labels of the previous series, and their number.
    template: LabelsTemplate,
    count: usize,
    /// Its frame and its fields, if it had all of its labels.
    frame: Bytes,
    fields: LabelFields,
}

type Changes<'a> = SmallVec<(usize, &'a str), 8>;

impl LabelsDecoder {
    /// Decodes the labels of a series, given their fields.
    ///
    /// # Errors
    /// [`FrameError`] if they are malformed or not sorted.
    pub fn labels(&mut self, series: Cursor<'_>, fields: &LabelFields) -> Result<Labels, FrameError> {
        if let Some(changes) = self.changes(series, fields)? {
            self.template.replace(changes);
        } else {
            let pairs = fields.iter().map(|(start, end)| series.within(*start, *end).label());
            let pairs: SmallVec<_, 40> = pairs.collect::<Result<_, _>>()?;
            if !self.template.reset(pairs.iter().copied()) {
                *self = Self::default();
                let reason = "the labels of a series are not sorted by name, or a name occurs twice";
                return Labels::from_sorted(pairs).ok_or_else(|| series.error(reason));
            }
        }
        if !std::ptr::eq(&self.frame[..], &series.frame[..]) {
            self.frame = series.frame.clone();
        }
        self.count = fields.len();
        self.fields.clone_from(fields);
        Ok(self.template.labels())
    }

    /// Returns the values in which a series differs from the previous one, or `None` if it has other names.
    fn changes<'a>(&self, series: Cursor<'a>, fields: &LabelFields) -> Result<Option<Changes<'a>>, FrameError> {
        if fields.len() != self.fields.len() || fields.is_empty() {
            return Ok(None);
        }
        let mut changes = Changes::new();
        for (index, (new, old)) in fields.iter().zip(&self.fields).enumerate() {
            if series.frame[new.0..new.1] != self.frame[old.0..old.1] {
                let (name, value) = series.within(new.0, new.1).label()?;
                if value.is_empty() || name != Cursor::new(&self.frame).within(old.0, old.1).label()?.0 {
                    return Ok(None);
                }
                changes.push((index, value));
            }
        }
        Ok(Some(changes))
    }

    /// Returns the labels of the previous series with other values. The number of each field is the position of a label, starting at 1.
    pub(crate) fn changed(&mut self, mut values: Cursor<'_>) -> Result<Labels, FrameError> {
        let mut changes = Changes::new();
        while let Some((number, field)) = values.field()? {
            let allowed = changes.last().map_or(0, |(index, _)| *index as u64 + 1) + 1..=self.count as u64;
            match field {
                Field::Bytes(start, end) if start < end && allowed.contains(&number) => {
                    changes.push((number as usize - 1, values.text(start, end)?));
                }
                _ => return Err(values.error("a changed value does not fit the labels of the previous series")),
            }
        }
        self.fields.clear();
        self.template.replace(changes);
        Ok(self.template.labels())
    }
}
