//! The results of rules, on their way to storage and back.
//!
//! [`output`] stores them. [`recent`] reads them from the journal, and a [`probe`] looks for them in a query service. [`history`] derives from
//! them, and from the [`volume`] of Thanos, where a group has stopped. [`unsent`] describes the results that Thanos has not sent.

pub(crate) mod checkpoint;
pub(crate) mod earlier;
pub(crate) mod flush;
pub(crate) mod history;
pub(crate) mod holds;
pub(crate) mod old_series;
pub(crate) mod output;
pub(crate) mod probe;
pub(crate) mod recent;
pub(crate) mod unsent;
pub(crate) mod volume;
