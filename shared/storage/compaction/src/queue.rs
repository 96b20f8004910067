//! Reads the series of several blocks in the order of their labels.

use crate::CompactionError;
use crate::input::{BlockReader, InputChunk};
use farview_model::TimeRange;

/// The inputs, sorted by their current series. A pod is in few of them, so comparing all for each series would take much longer.
pub(crate) struct Queue<'a> {
    inputs: &'a mut [BlockReader],
    /// The numbers of the inputs that have a series, by descending labels and then by descending number.
    order: Vec<usize>,
    /// The inputs that have advanced since they were sorted.
    moved: Vec<usize>,
}

impl<'a> Queue<'a> {
    pub(crate) fn new(inputs: &'a mut [BlockReader]) -> Self {
        Self { moved: (0..inputs.len()).collect(), order: Vec::new(), inputs }
    }

    /// Replaces `labels` and `pieces` by the next series and its chunks that overlap `range`. Returns false at the end.
    pub(crate) fn next(
        &mut self,
        range: TimeRange,
        labels: &mut Vec<(u32, u32)>,
        pieces: &mut Vec<InputChunk>,
    ) -> Result<bool, CompactionError> {
        let Self { inputs, order, moved } = self;
        for number in moved.drain(..).rev().filter(|number| !inputs[*number].is_done) {
            let is_later = |other: &usize| (&inputs[*other].labels, *other) > (&inputs[number].labels, number);
            // The next series is usually in the same inputs.
            let at = if order.last().is_none_or(is_later) { order.len() } else { order.partition_point(is_later) };
            order.insert(at, number);
        }
        let Some(first) = order.last() else { return Ok(false) };
        labels.clone_from(&inputs[*first].labels);
        pieces.clear();
        while let Some(number) = order.pop_if(|number| inputs[*number].labels == *labels) {
            inputs[number].limit_to(range);
            inputs[number].read_chunks(number, pieces)?;
            inputs[number].advance()?;
            moved.push(number);
        }
        Ok(true)
    }
}
