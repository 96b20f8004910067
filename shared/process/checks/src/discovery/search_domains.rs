//! A DNS name that is found only after lookups in other search domains.

use crate::Severity::Advice;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "search-domains", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.names().filter(|(_, name)| name.wasted_lookups > 1).map(|(query, name)| {
        Finding::new(
            Advice,
            format!(
                "The name {} is found only after {} other names in the search domains.",
                name.target, name.wasted_lookups
            ),
            "Each start takes these lookups, and one of the names may resolve to something else.",
            format!("Use the absolute name: `--endpoint={}`.", name.absolute),
        )
        .in_flags_of(query)
    });
    findings.collect()
}
