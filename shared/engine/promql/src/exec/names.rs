//! The removal of metric names.

use super::{Column, without_name};
use crate::run::Run;

/// Whether and when the metric name is removed.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Names {
    Keep,
    DropNow,
    DropLater,
}

impl Names {
    pub(super) fn of(run: &Run<'_>, keep: bool) -> Self {
        match (keep, run.options().delayed_name_removal) {
            (true, _) => Self::Keep,
            (false, true) => Self::DropLater,
            (false, false) => Self::DropNow,
        }
    }

    pub(super) fn apply(self, column: &mut Column) {
        match self {
            Self::Keep => {}
            Self::DropNow => column.labels = without_name(&column.labels),
            Self::DropLater => column.drop_name = true,
        }
    }
}
