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
/// A roll-up knows the sample before each gap up to this length, in ms.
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
/// The label with the names of the replica labels that the series had, separated by commas. External labels are not among them.
pub const REPLICAS_LABEL: &str = "__rollup_replicas__";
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

/// Returns the timestamp for a gap from `from` to `to`: the end of the window of `to`, plus a millisecond for each window since that of `from`.
pub fn time_of_gap(from: i64, to: i64) -> i64 {
    let end = window_of(to);
    end.saturating_add((end.saturating_sub(window_of(from)) / WINDOW).clamp(0, WINDOW / 2))
}

/// Returns the ends of the two windows in a [`time_of_gap`].
pub fn gap_at(t: i64) -> (i64, i64) {
    let windows = t.rem_euclid(WINDOW);
    let end = t.saturating_sub(windows);
    (end.saturating_sub(windows * WINDOW), end)
}

/// Returns the first border of roll-ups after the window of `t`.
pub fn border_after(t: i64) -> i64 {
    let end = window_of(t);
    end.saturating_add(ALIGNMENT - end.rem_euclid(ALIGNMENT))
}

/// Returns the timestamp for [carried](windows::Growths::carried) growth in the window of `t`: five minutes after the next border, minus a
/// millisecond for each window up to that border. No [`time_of_gap`] is that late in its window.
pub fn time_of_carried(t: i64) -> i64 {
    let border = border_after(t);
    border.saturating_add(WINDOW - (border - window_of(t)) / WINDOW)
}

/// Returns the end of the window in a [`time_of_carried`], or `None` for another timestamp.
pub fn carried_at(t: i64) -> Option<i64> {
    let rest = t.rem_euclid(WINDOW);
    (rest > WINDOW / 2).then(|| t.saturating_sub(rest + (WINDOW - rest) * WINDOW))
}

/// Returns the value of [`BUCKETS_LABEL`] for a histogram.
pub fn buckets_of(histogram: &FloatHistogram) -> &'static str {
    if histogram.uses_custom_buckets() { "custom" } else { "exponential" }
}

/// A value that a roll-up has for each window, or for each gap.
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
    /// The growth across a gap, at its [`time_of_gap`]. As in PromQL, it counts only for a range that contains both ends of the gap.
    /// The column also has the growth with a [`time_of_carried`].
    Gap,
    /// The first values of counters that seem to be older than their first sample. They may have had a gap that began before the time that
    /// was read, so up to this growth is missing. The timestamp is the [`time_of_gap`] from the start of that time.
    Start,
}

impl Column {
    /// All columns.
    pub const ALL: [Self; 7] = [Self::Growth, Self::Sum, Self::Count, Self::Min, Self::Max, Self::Gap, Self::Start];

    /// Returns the column of a series of a roll-up.
    pub fn of(labels: &Labels) -> Option<Self> {
        Self::ALL.into_iter().find(|column| labels.get(COLUMN_LABEL) == Some(column.name()))
    }

    /// Returns the value of [`COLUMN_LABEL`].
    pub fn name(self) -> &'static str {
        match self {
            Self::Growth => "growth",
            Self::Sum => "sum",
            Self::Count => "count",
            Self::Min => "min",
            Self::Max => "max",
            Self::Gap => "gap",
            Self::Start => "start",
        }
    }

    /// Returns whether roll-ups of a metric have this column. Most series are buckets, which are read only with `rate` and `increase`.
    /// The extremes of a histogram's sum only tell the age of pods, and would take a seventh of the bytes.
    pub fn exists_for(self, metric: &str) -> bool {
        match self {
            Self::Growth | Self::Gap | Self::Start => true,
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
    /// The raw samples have expired. A store sends this marker only if the matcher for [`COLUMN_LABEL`] names it.
    Coarse,
}

impl Role {
    const ALL: [Self; 5] = [Self::Complete, Self::Partial, Self::Unusable, Self::Pending, Self::Coarse];

    /// Returns the value of [`COLUMN_LABEL`].
    pub fn name(self) -> &'static str {
        match self {
            Self::Complete => "complete",
            Self::Partial => "partial",
            Self::Unusable => "unusable",
            Self::Pending => "pending",
            Self::Coarse => "coarse",
        }
    }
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
    /// The reason for [`Role::Unusable`], or a limit of roll-ups that are used.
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
        labels.set(COLUMN_LABEL, self.role.name());
        labels.set(DETAILS_LABEL, &self.details.join(","));
        labels.set(REASON_LABEL, &self.reason);
        labels.set(EXPIRED_LABEL, if self.is_expired { "true" } else { "" });
        labels.build()
    }

    /// Reads the labels of a series. Returns `None` if it is not a marker.
    pub fn parse(labels: &Labels) -> Option<Self> {
        let role = Role::ALL.into_iter().find(|role| labels.get(COLUMN_LABEL) == Some(role.name()))?;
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

/// Returns the message for a query about times at which only roll-ups remain. `outcome` says what they do for the query.
pub fn expired_series(metric: &str, until: i64, outcome: &str) -> String {
    let until = crate::time::rfc3339_seconds(until.saturating_add(1));
    format!("series of {metric} have expired before {until}; {outcome}")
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
