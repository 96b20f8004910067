//! The form in which a leaf sends a resulting series. A message for each sample would take a twentieth of the time of a query.

use farview_model::{ErrorKind, Series};
use farview_proto::farview::Column;
use farview_storeapi::StoreError;
use farview_storeapi::query::{series_from_proto, series_to_proto};

pub(crate) fn to_column(mut series: Series) -> Column {
    let mut time_changes = std::mem::take(&mut series.timestamps);
    let values = std::mem::take(&mut series.values);
    let mut last = 0i64;
    let mut distance = 0i64;
    for time in &mut time_changes {
        let next = time.wrapping_sub(last);
        (last, distance, *time) = (*time, next, next.wrapping_sub(distance));
    }
    Column { rest: Some(series_to_proto(&series)), time_changes, values }
}

pub(crate) fn from_column(Column { rest, time_changes: mut timestamps, values }: Column) -> Result<Series, StoreError> {
    if timestamps.len() != values.len() {
        return Err(StoreError::new(ErrorKind::Corrupt, "the numbers of timestamps and values of a series differ"));
    }
    let mut last = 0i64;
    let mut distance = 0i64;
    for time in &mut timestamps {
        distance = distance.wrapping_add(*time);
        last = last.wrapping_add(distance);
        *time = last;
    }
    Ok(Series { timestamps, values, ..series_from_proto(rest.unwrap_or_default()) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::Labels;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_series_arrives_unchanged(samples in proptest::collection::vec((any::<i64>(), -1e9..1e9), 0..20)) {
            let (timestamps, values) = samples.into_iter().unzip();
            let series = Series { labels: Labels::from_pairs([("a", "b")]), timestamps, values, histograms: Vec::new() };
            let mut column = to_column(series.clone());
            prop_assert_eq!(from_column(column.clone()), Ok(series));
            column.values.push(1.0);
            prop_assert!(from_column(column).is_err());
        }
    }
}
