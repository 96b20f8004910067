//! Roll-ups: metrics that are added up over their detail labels, such as `pod`.
//!
//! A roll-up has a series for each [`Column`], with a sample at the end of each window of five minutes, `(T - 5m, T]`. The compactor fills
//! the columns with the functions in [`windows`], and a query applies the same functions to the times that have no roll-up.
//!
//! Roll-ups are requested through StoreAPI, with the function hint [`FUNC`] and a matcher for [`COLUMN_LABEL`]. A server that does not know
//! them finds no series. The answer also has [`Marker`]s, which describe the times of the roll-ups.

pub mod windows;

use crate::{FloatHistogram, Labels, LabelsBuilder, METRIC_NAME, TimeRange, TimeSet};

/// Length of a window, in ms.
pub const WINDOW: i64 = 5 * 60_000;
/// Roll-ups begin and end at multiples of this time, in ms.
pub const ALIGNMENT: i64 = 8 * 3_600_000;
/// A counter without a sample for longer than this has ended, in ms.
pub const MAX_GAP: i64 = 3_600_000;
/// A window can depend on samples this long before its end, in ms.
pub const MARGIN: i64 = MAX_GAP + 2 * WINDOW;

/// The function in the hints of a request for roll-ups.
pub const FUNC: &str = "rollup";
/// The label with the [`Column`] of a series, or with the [`Role`] of a marker.
pub const COLUMN_LABEL: &str = "__rollup__";
/// The label with the names of the detail labels that have been removed, separated by commas.
pub const DETAILS_LABEL: &str = "__rollup_details__";
/// The label that separates floats from the two kinds of native histograms, which cannot be added to each other.
pub const BUCKETS_LABEL: &str = "__rollup_buckets__";
const REASON_LABEL: &str = "__rollup_reason__";
const EXPIRED_LABEL: &str = "__rollup_expired__";

/// Returns whether a label belongs to the format of roll-ups.
pub fn is_internal(name: &str) -> bool {
    name.starts_with("__rollup_")
}

/// Returns the end of the window that contains `t`.
#[inline]
pub fn window_of(t: i64) -> i64 {
    t.saturating_add((WINDOW - t.rem_euclid(WINDOW)) % WINDOW)
}

/// Returns the value of [`BUCKETS_LABEL`] for a histogram.
pub fn buckets_of(histogram: &FloatHistogram) -> &'static str {
    if histogram.uses_custom_buckets() { "custom" } else { "exponential" }
}

/// A value that a roll-up has for each window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Column {
    /// The growth of the counters within the window. Growths can be added over windows, blocks and clusters.
    Growth,
    /// The sum of the values that a selector sees at the end of the window.
    Sum,
    /// The number of these values.
    Count,
    /// The smallest sample in the window.
    Min,
    /// The largest sample in the window.
    Max,
}

impl Column {
    /// All columns.
    pub const ALL: [Self; 5] = [Self::Growth, Self::Sum, Self::Count, Self::Min, Self::Max];

    /// Returns the value of [`COLUMN_LABEL`].
    pub fn name(self) -> &'static str {
        match self {
            Self::Growth => "growth",
            Self::Sum => "sum",
            Self::Count => "count",
            Self::Min => "min",
            Self::Max => "max",
        }
    }

    /// Returns whether roll-ups of a metric have this column. Most series are buckets, which are read only with `rate` and `increase`.
    /// The extremes of a histogram's sum only tell the age of pods, and would take a seventh of the bytes.
    pub fn exists_for(self, metric: &str) -> bool {
        match self {
            Self::Growth => true,
            Self::Sum | Self::Count => !metric.ends_with("_bucket"),
            Self::Min | Self::Max => !metric.ends_with("_bucket") && !metric.ends_with("_sum"),
        }
    }
}

/// The meaning of a [`Marker`] for its times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The roll-ups in the answer have all samples with these external labels.
    Complete,
    /// The roll-ups in the answer lack late samples.
    Partial,
    /// Roll-ups exist, but cannot answer the request.
    Unusable,
    /// A receiver or ruler has samples that roll-ups may lack.
    Pending,
}

impl Role {
    const NAMES: [(Self, &str); 4] = [
        (Self::Complete, "complete"),
        (Self::Partial, "partial"),
        (Self::Unusable, "unusable"),
        (Self::Pending, "pending"),
    ];
}

/// The labels of a series that describes roll-ups. The time ranges of its chunks are the times that it describes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Marker {
    /// The meaning of the times.
    pub role: Role,
    /// External labels, including replica labels.
    pub external: Labels,
    /// The detail labels of the metric.
    pub details: Vec<String>,
    /// The reason for [`Role::Unusable`].
    pub reason: String,
    /// Whether the series with detail labels have expired.
    pub is_expired: bool,
}

impl Marker {
    /// Creates a marker without details.
    pub fn new(role: Role, external: Labels) -> Self {
        Self { role, external, details: Vec::new(), reason: String::new(), is_expired: false }
    }

    /// Returns the labels of its series.
    pub fn labels(&self) -> Labels {
        let mut labels = LabelsBuilder::new(&self.external);
        Role::NAMES
            .iter()
            .filter(|(role, _)| *role == self.role)
            .for_each(|(_, name)| _ = labels.set(COLUMN_LABEL, name));
        labels.set(DETAILS_LABEL, &self.details.join(","));
        labels.set(REASON_LABEL, &self.reason);
        labels.set(EXPIRED_LABEL, if self.is_expired { "true" } else { "" });
        labels.build()
    }

    /// Reads the labels of a series. Returns `None` if it is not a marker.
    pub fn parse(labels: &Labels) -> Option<Self> {
        let (role, _) = Role::NAMES.into_iter().find(|(_, name)| labels.get(COLUMN_LABEL) == Some(name))?;
        Some(Self {
            role,
            external: labels.without(|name| is_internal(name) || name == METRIC_NAME),
            details: details_of(labels).map(str::to_owned).collect(),
            reason: labels.get(REASON_LABEL).unwrap_or_default().to_owned(),
            is_expired: labels.get(EXPIRED_LABEL).is_some(),
        })
    }
}

/// Returns the message for a query that needs a detail label at times at which only roll-ups remain.
pub fn expired_label(metric: &str, label: &str, until: i64) -> String {
    let until = crate::time::rfc3339_seconds(until.saturating_add(1));
    format!("the label {label} of {metric} has expired before {until}; only totals without it remain for that time")
}

/// Returns the message for a query that roll-ups cannot answer, at times at which only they remain.
pub fn expired_series(metric: &str, until: i64) -> String {
    let until = crate::time::rfc3339_seconds(until.saturating_add(1));
    format!("series of {metric} have expired before {until}; their roll-ups remain, but cannot answer this query")
}

/// Returns whether a message is one of [`expired_label`] and [`expired_series`].
pub fn is_about_expiry(text: &str) -> bool {
    text.contains(" expired before ")
}

/// Returns the names in [`DETAILS_LABEL`].
pub fn details_of(labels: &Labels) -> impl Iterator<Item = &str> {
    labels.get(DETAILS_LABEL).into_iter().flat_map(|names| names.split(','))
}

/// The times that a query takes from roll-ups, by external labels. An endpoint may leave their samples out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Covered(pub std::collections::BTreeMap<Labels, TimeSet>);

impl Covered {
    /// Returns whether the query uses no roll-ups.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the times that are covered for any external labels.
    pub fn any(&self) -> TimeSet {
        self.0.values().flat_map(TimeSet::iter).collect()
    }

    /// Returns the part of `range` from the first to the last time at which samples with these external labels are needed.
    pub fn needed(&self, external: &Labels, range: TimeRange) -> TimeRange {
        self.0.get(external).map_or(range, |covered| covered.outside(range).hull())
    }
}
