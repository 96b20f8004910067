//! Collects the results that rulers have not stored, for the query of another ruler. Its alerts can then begin during an outage.

use crate::api::collector::Collector;
use crate::request::QueryRun;
use farview_model::{Matcher, Series};
use farview_storeapi::lists::{ListRequest, UNSTORED_RESULTS};
use farview_storeapi::request::matchers_to_proto;
use farview_storeapi::{StoreError, attached};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the series that match any of the selectors.
pub(super) async fn results(
    collector: &Collector,
    run: &Arc<QueryRun>,
    selectors: &[Vec<Matcher>],
) -> Result<Vec<Series>, StoreError> {
    let mut all = BTreeMap::new();
    for matchers in selectors {
        let targets = matchers_to_proto(matchers);
        let request =
            ListRequest { list: UNSTORED_RESULTS.to_owned(), targets, limit: u32::MAX, ..ListRequest::default() };
        let entries = collector.list(run, request).await?;
        let series = entries.iter().filter_map(|entry| attached::decode(entry.as_str()?).ok()).flatten();
        all.extend(series.map(|one| (one.labels.clone(), one)));
    }
    Ok(all.into_values().collect())
}
