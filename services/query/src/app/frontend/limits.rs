//! Applies the flags of a frontend that restrict requests.

use crate::api::error::ApiError;
use crate::api::params::{Params, check_length};
use crate::config::frontend::FrontendFlags;
use farview_model::time::{rfc3339, unix_millis};
use url::Url;

/// Refuses a request that exceeds a limit, and adds the default parameters to its URL.
pub(super) fn apply(flags: &FrontendFlags, params: &Params, url: &mut Url) -> Result<(), ApiError> {
    let path = url.path().rsplit_once("/api/v1/").map_or("", |(_, path)| path).to_owned();
    let is_for_labels = ["labels", "series"].contains(&&*path) || path.starts_with("label/");
    let is_query = ["query", "query_range"].contains(&&*path);
    if path == "query_range"
        && let Some((start, end)) = params.time("start")?.zip(params.time("end")?)
    {
        check_length(end.saturating_sub(start), flags.max_length.as_millis())?;
    }
    if (is_query && !flags.query_partial || is_for_labels && !flags.labels_partial)
        && params.get("partial_response").is_none()
    {
        url.query_pairs_mut().append_pair("partial_response", "false");
    }
    if let Some(range) =
        flags.labels_range.filter(|range| is_for_labels && !range.is_zero() && params.get("start").is_none())
    {
        let end = params.time("end")?.unwrap_or_else(|| unix_millis(farview_host::now()));
        url.query_pairs_mut().append_pair("start", &rfc3339(end.saturating_sub(range.as_millis())));
    }
    Ok(())
}
