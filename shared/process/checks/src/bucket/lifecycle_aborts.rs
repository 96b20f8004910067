//! A lifecycle rule that aborts uploads that may still be running.

use super::lifecycle_deletes::rules;
use crate::Severity::Warning;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "lifecycle-aborts-uploads", run };

/// The time that a compactor allows for an upload, in days.
const UPLOAD_DAYS: u32 = 2;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let early =
        rules(installation).filter(|(.., rule)| rule.aborts_uploads_after.is_some_and(|days| days < UPLOAD_DAYS));
    let findings = early.map(|(service, bucket, rule)| {
        Finding::new(
            Warning,
            format!("The lifecycle rule {:?} of bucket {} aborts uploads after one day.", rule.id, bucket.name),
            "A large block that takes longer to compact or to upload is begun again and again.",
            "Set `AbortIncompleteMultipartUpload.DaysAfterInitiation` of the rule to 7.",
        )
        .at(service)
    });
    findings.collect()
}
