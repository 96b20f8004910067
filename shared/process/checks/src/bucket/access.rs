//! A service that cannot use its bucket.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "bucket-access", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.buckets().filter_map(|(service, bucket)| {
        let failure = bucket.failure.as_ref()?;
        let name = &bucket.name;
        let consequence = match service.component.as_str() {
            "sidecar" => "Blocks are not uploaded. Samples are lost at the end of the retention of Prometheus.",
            "store" => "Queries lack the data in the bucket.",
            "compact" => "Blocks are not compacted, downsampled or deleted.",
            _ if failure.operation == "delete" => "The journal is never deleted, so that it grows without limit.",
            _ => "New samples cannot be stored.",
        };
        let action = match failure.operation.as_str() {
            "list" => "s3:ListBucket",
            "read" => "s3:GetObject",
            "write" => "s3:PutObject",
            "delete" => "s3:DeleteObject",
            _ => "s3:PutObject and s3:DeleteObject",
        };
        let operation = &failure.operation;
        let error = &failure.error;
        let (summary, remedy) = match failure.is_denied {
            true => (
                format!("Bucket {name} denies the right to {operation} objects."),
                format!("Check the credentials in `--objstore.config`, and allow them to {operation} objects. On S3, that is {action}."),
            ),
            false if error.contains("corrupt message") => (
                format!("The endpoint of bucket {name} does not answer with TLS."),
                "Set `insecure: true` in `--objstore.config` if it speaks plain HTTP, or correct its port.".to_owned(),
            ),
            false => (
                format!("The service cannot {operation} objects of bucket {name}: {error}."),
                "Check the name and the endpoint in `--objstore.config`, and that the service can reach this endpoint.".to_owned(),
            ),
        };
        Some(Finding::new(Critical, summary, consequence, remedy).at(service).since(failure.since))
    });
    findings.collect()
}
