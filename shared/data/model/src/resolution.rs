//! Resolution and aggregates of downsampled data.

/// Interval between the samples of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub enum Resolution {
    /// Raw data.
    #[default]
    Raw,
    /// One sample every 5 minutes.
    FiveMinutes,
    /// One sample every hour.
    OneHour,
}

impl Resolution {
    /// Returns the interval in ms; 0 for raw data.
    pub const fn millis(self) -> i64 {
        match self {
            Self::Raw => 0,
            Self::FiveMinutes => 300_000,
            Self::OneHour => 3_600_000,
        }
    }
}

/// One of the values that downsampled data contains for each window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Aggregate {
    /// The samples themselves.
    Raw,
    /// Number of samples in the window.
    Count,
    /// Sum of the samples.
    Sum,
    /// Minimum of the samples.
    Min,
    /// Maximum of the samples.
    Max,
    /// Value of the counter, corrected for resets.
    Counter,
}
