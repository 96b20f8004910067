//! Query services that ask themselves.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "query-loop", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let finding = Finding::new(
        Critical,
        "A query service is its own endpoint, directly or through other query services.",
        "Requests go round in a circle until they time out.",
        "Remove the name or address that leads back to it from `--endpoint`.",
    );
    let looping = installation.all("query").filter(|query| installation.reads(query, query));
    looping.map(|query| finding.clone().in_flags_of(query)).collect()
}
