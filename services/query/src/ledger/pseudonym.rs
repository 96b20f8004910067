//! Replaces the names of tenants and rules in the records that are shared with siblings, because every client of the gRPC port can request these.

use farview_model::{Labels, MatchOp, Matcher};
use sha2::{Digest, Sha256};

/// The name of a tenant has no slash.
const PREFIX: &str = "hidden/";

/// Returns the pseudonym of a tenant or a rule.
pub(super) fn of(name: &str) -> String {
    if name.starts_with(PREFIX) {
        return name.to_owned();
    }
    format!("{PREFIX}{}", hex::encode(&Sha256::digest(name)[..8]))
}

pub(super) fn is_hidden(labels: &Labels, tenant_label: &str) -> bool {
    labels.get(tenant_label).is_some_and(|tenant| tenant.starts_with(PREFIX))
}

/// Returns the labels with a pseudonym for their tenant.
pub(super) fn hide(labels: &Labels, tenant_label: &str) -> Labels {
    match labels.get(tenant_label) {
        Some(tenant) => labels.with(&Labels::from_pairs([(tenant_label, of(tenant).as_str())])),
        None => labels.clone(),
    }
}

/// Reports whether a value is the pseudonym of one that a matcher may accept.
pub(super) fn may_match(matcher: &Matcher, value: &str) -> bool {
    value.starts_with(PREFIX) && (matcher.op() != MatchOp::Equal || of(matcher.value()) == value)
}
