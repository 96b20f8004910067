//! Recent series in memory, and the records in which they arrive.
//!
//! The content of a [`Head`] is a set: samples can be added in any order and any number of times, with the same result. Of two values at
//! the same time, the larger one is kept. Each sample belongs to a cut, which is the unit in which samples become blocks and leave the
//! memory.
//!
//! [`record`] and [`point`] define the encoding that segments of the journal, messages between members and the memory have in common. This
//! crate does no I/O and reads no clock.

mod changes;
mod head;
mod index;
mod isolation;
mod order;
mod pairs;
pub mod point;
pub mod record;
mod run;
mod selection;
mod statistics;
mod stream;
#[cfg(test)]
mod tests;
mod wire;

pub use head::Head;
pub use isolation::{View, Write};
pub use order::{Ordered, Texts, in_order};
pub use run::{chunks, count_samples};
pub use selection::{Points, Selection, SeriesRef};
pub use statistics::statistics;
pub use stream::{Stream, Usage};
pub use wire::RecordError;
