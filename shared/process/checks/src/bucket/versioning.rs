//! A bucket that keeps deleted blocks for ever.

use super::lifecycle_deletes::applies;
use crate::Severity::Warning;
use crate::finding::quoted;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "versioning", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let keeping = installation.buckets().filter(|(_, bucket)| {
        let never_deletes = |rules: &Vec<_>| !rules.iter().any(|rule| applies(rule, bucket) && rule.deletes_versions);
        bucket.is_versioned == Some(true) && bucket.lifecycle.as_ref().is_some_and(never_deletes)
    });
    let findings = keeping.map(|(service, bucket)| {
        Finding::new(
            Warning,
            format!("Bucket {} keeps deleted objects as old versions for ever.", bucket.name),
            "Compaction and retention free no storage. Each sample is paid for several times.",
            "Add a lifecycle rule with `NoncurrentVersionExpiration`, or suspend versioning.",
        )
        .command(format!(
            "aws s3api put-bucket-versioning --bucket {} --versioning-configuration Status=Suspended",
            quoted(&bucket.name)
        ))
        .at(service)
    });
    findings.collect()
}
