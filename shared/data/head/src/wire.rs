//! Numbers and texts in records. Integers are varints as in protobuf, signed ones in zigzag encoding. Floats have 8 bytes, little endian.
//! Texts and byte strings follow their length.

use farview_model::varint;

/// The reason why records cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed record: {0}")]
pub struct RecordError(pub(crate) &'static str);

const TRUNCATED: RecordError = RecordError("it ends too early");

pub(crate) fn put_unsigned(out: &mut Vec<u8>, value: u64) {
    varint::encode(value, |byte| out.push(byte));
}

pub(crate) fn put_signed(out: &mut Vec<u8>, value: i64) {
    put_unsigned(out, varint::zigzag(value));
}

pub(crate) fn put_float(out: &mut Vec<u8>, value: f64) {
    out.extend_from_slice(&value.to_le_bytes());
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_unsigned(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// The bytes that have not been read yet.
#[derive(Debug, Clone)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn byte(&mut self) -> Result<u8, RecordError> {
        self.0.split_off_first().copied().ok_or(TRUNCATED)
    }

    pub(crate) fn unsigned(&mut self) -> Result<u64, RecordError> {
        let (value, len) =
            varint::decode(self.0.iter().copied()).ok_or(RecordError("an integer is cut off or too long"))?;
        self.0 = &self.0[len..];
        Ok(value)
    }

    pub(crate) fn signed(&mut self) -> Result<i64, RecordError> {
        self.unsigned().map(varint::unzigzag)
    }

    pub(crate) fn float(&mut self) -> Result<f64, RecordError> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(f64::from_le_bytes(*bytes))
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], RecordError> {
        let len = usize::try_from(self.unsigned()?).map_err(|_| TRUNCATED)?;
        self.0.split_off(..len).ok_or(TRUNCATED)
    }

    pub(crate) fn text(&mut self) -> Result<&'a str, RecordError> {
        std::str::from_utf8(self.bytes()?).map_err(|_| RecordError("a text is not UTF-8"))
    }

    /// Reads a count and as many items.
    pub(crate) fn list<T>(
        &mut self,
        item: impl Fn(&mut Self) -> Result<T, RecordError>,
    ) -> Result<Vec<T>, RecordError> {
        (0..self.unsigned()?).map(|_| item(self)).collect()
    }

    /// Reads items until the end or the first error.
    pub(crate) fn all<T>(
        mut self,
        item: impl Fn(&mut Self) -> Result<T, RecordError>,
    ) -> impl Iterator<Item = Result<T, RecordError>> {
        std::iter::from_fn(move || (!self.0.is_empty()).then(|| item(&mut self).inspect_err(|_| self.0 = &[])))
    }
}
