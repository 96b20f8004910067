//! Has aggregations evaluated where their series are, so that only the results are transferred.
//!
//! - [`leaves`] divides the steps among endpoints by their timelines. After any failure, the query reads the series instead.
//! - [`distribute`] is `--query.mode=distributed`. It leaves all steps to the query services below, and a failure causes a warning.

pub(crate) mod distribute;
pub(crate) mod leaves;

use farview_model::Labels;
use farview_promql::SourceError;
use farview_promql::distribute::{Distributed, PartAnswer};

/// Reports whether no series belongs to both parts of the data: any two of their label sets differ in a label that `counts`.
fn are_disjoint<'a>(
    one: impl IntoIterator<Item = &'a Labels>,
    other: impl IntoIterator<Item = &'a Labels> + Copy,
    counts: impl Fn(&str) -> bool,
) -> bool {
    let differ = |a: &Labels, b: &Labels| {
        a.iter().any(|(name, value)| counts(name) && b.get(name).is_some_and(|other| other != value))
    };
    one.into_iter().all(|a| other.into_iter().all(|b| differ(a, b)))
}

/// An aggregation that would be evaluated in other services, for `explain`.
struct Explained {
    variant: usize,
    places: Vec<String>,
}

impl Distributed for Explained {
    fn variant(&self) -> usize {
        self.variant
    }

    fn places(&self) -> Vec<String> {
        self.places.clone()
    }

    fn answers(self: Box<Self>) -> Result<Option<Vec<PartAnswer>>, SourceError> {
        Ok(None)
    }
}
