//! A bucket that may create an object twice.

use crate::Severity::Advice;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "conditional-writes", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.buckets().filter(|(_, bucket)| bucket.has_conditional_writes == Some(false)).map(|(service, bucket)| {
        Finding::new(Advice,
            format!("Bucket {} has no atomic conditional writes.", bucket.name),
            "Only one compactor works at a time, and the bucket cannot hold the journal of receivers or rulers.",
            "Update the object store to a version that supports `If-None-Match: *` for writes, or run only one compactor.")
        .in_flags_of(service)
    });
    findings.collect()
}
