//! Decodes series, and keeps the last ones, because neighbours in the order of labels often have the same samples.

use crate::error::SourceError;
use crate::source::SampleSource;
use farview_model::{Samples, TimeRange};

/// Number of series that are kept.
const KEPT: usize = 8;
/// Maximum compressed size of a series that is kept, in bytes.
const MAX_BYTES: usize = 16 << 10;

#[derive(Default)]
pub(super) struct Decoded {
    small: [(Option<Box<dyn SampleSource>>, Samples); KEPT],
    /// The entry of `small` that is replaced next.
    oldest: usize,
    large: Samples,
}

impl Decoded {
    /// Returns the samples of a series. The caller may change them only in ways that it would repeat.
    pub(super) fn read(
        &mut self,
        source: Box<dyn SampleSource>,
        range: TimeRange,
    ) -> Result<&mut Samples, SourceError> {
        let is_same = |(known, _): &(Option<Box<dyn SampleSource>>, _)| {
            known.as_ref().is_some_and(|known| source.is_same(&**known))
        };
        if let Some(at) = self.small.iter().position(is_same) {
            return Ok(&mut self.small[at].1);
        }
        if source.size_bytes() > MAX_BYTES {
            self.large.clear();
            return source.read(range, &mut self.large).map(|()| &mut self.large);
        }
        self.oldest = (self.oldest + 1) % KEPT;
        let (known, samples) = &mut self.small[self.oldest];
        *known = None;
        samples.clear();
        source.read(range, samples)?;
        *known = Some(source);
        Ok(samples)
    }

    /// Drops the compressed series, whose memory is reserved only for their batch.
    pub(super) fn forget(&mut self) {
        self.small.iter_mut().for_each(|(known, _)| *known = None);
    }
}
