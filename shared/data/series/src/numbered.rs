//! Series whose labels are numbers.
//!
//! A series of a mesh has 900 bytes of labels, and is in many blocks. Texts are therefore made only after the blocks have been merged, and
//! only for the labels that the reader needs. [`IndexLabels`] reads the numbers from an index, and [`NumberedMerge`] merges them.

mod index;
mod merge;
mod sets;
#[cfg(test)]
mod tests;

pub use index::IndexLabels;
pub use merge::NumberedMerge;
pub use sets::{Batch, LabelSets};
