//! Tries the rights that a service needs on a bucket, for the doctor.

use super::Bucket;
use crate::{BucketError, Purpose};
use bytes::Bytes;
use farview_facts::Reporter;
use farview_facts::bucket::{self as facts, FOLDER, Failure};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// Maximum time for trying all operations.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Time for which a result is reported again: if the request asks for a fresh one, after a failure, and otherwise.
const FRESH_FOR: Duration = Duration::from_secs(2);
const FAILED_FOR: Duration = Duration::from_secs(60);
const PASSED_FOR: Duration = Duration::from_secs(3_600);
/// Maximum number of keys that are listed to find an object to read.
const MAX_KEYS: usize = 20;

/// The operations that a service needs. Each level includes the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rights {
    /// Listing and reading.
    Read,
    /// Writing.
    Write,
    /// Deleting.
    Delete,
}

impl Bucket {
    /// Returns the facts that need no request.
    pub fn facts(&self) -> facts::Bucket {
        let name = self.shared.name.clone();
        let prefix = self.prefix.to_string();
        facts::Bucket { name, prefix, clock_ahead: self.clock.ahead(), ..facts::Bucket::default() }
    }

    /// Adds this bucket to the reports of a service that needs `rights`.
    pub fn report_to(&self, reporter: &Reporter, rights: Rights) {
        let bucket = self.purpose(Purpose::Tools);
        let last = Arc::new(Mutex::new(None::<(Instant, facts::Bucket)>));
        // A service that may not delete leaves its object, and overwrites it the next time.
        let host: String =
            reporter.identity().host.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').collect();
        // In a folder, everybody who may write may delete, and services on one machine must not write the same file at the same time.
        let own = if self.shared.store.folder.is_some() { &reporter.identity().id } else { &host };
        let key = format!("{FOLDER}/probe-{own}");
        reporter.add("the bucket", move |inquiry| {
            let bucket = bucket.clone();
            let last = Arc::clone(&last);
            let key = key.clone();
            async move {
                let mut last = last.lock().await;
                let is_current = |(at, known): &&(Instant, facts::Bucket)| match (inquiry.request.fresh, &known.failure) {
                    (true, _) => at.elapsed() < FRESH_FOR,
                    (false, Some(_)) => at.elapsed() < FAILED_FOR,
                    (false, None) => at.elapsed() < PASSED_FOR,
                };
                if last.as_ref().filter(is_current).is_none() {
                    let mut found = bucket.examine(&key, rights).await;
                    if let Some(failure) = &mut found.failure {
                        let before = last.as_ref().and_then(|(_, known)| known.failure.as_ref()?.since);
                        failure.since = before.or(Some(farview_facts::now()));
                    }
                    *last = Some((Instant::now(), found));
                }
                let is_folder = bucket.shared.store.folder.is_some();
                inquiry.own(|own| {
                    let Some((_, known)) = last.clone() else { return };
                    if !is_folder && known.failure.is_none() && (known.lifecycle.is_none() || known.is_versioned.is_none()) {
                        own.unknown.push(format!(
                            "the lifecycle rules and the versioning of bucket {}: they are read only from S3, with the rights \
                             s3:GetLifecycleConfiguration and s3:GetBucketVersioning",
                            known.name
                        ));
                    }
                    own.buckets.push(facts::Bucket { clock_ahead: bucket.clock.ahead(), ..known });
                });
            }
        });
    }

    async fn examine(&self, key: &str, rights: Rights) -> facts::Bucket {
        let mut operation = "list";
        let settings = async {
            let settings = self.shared.store.settings.as_ref()?;
            timeout(TIMEOUT, async { tokio::join!(settings.lifecycle(), settings.is_versioned()) }).await.ok()
        };
        let (tried, settings) = tokio::join!(timeout(TIMEOUT, self.try_rights(key, rights, &mut operation)), settings);
        let failed = |is_denied, error| Failure { operation: operation.to_owned(), is_denied, error, since: None };
        let failure = match tried {
            Ok(Ok(())) => None,
            Ok(Err(BucketError::Refused { reason, .. })) => Some(failed(true, reason)),
            Ok(Err(error)) => Some(failed(false, error.to_string())),
            Err(_) => Some(failed(false, format!("no successful response within {TIMEOUT:?}"))),
        };
        let (lifecycle, is_versioned) = settings.unwrap_or_default();
        facts::Bucket { failure, lifecycle, is_versioned, ..self.facts() }
    }

    /// Tries one operation after the other. `operation` has the name of the last one.
    async fn try_rights(&self, key: &str, rights: Rights, operation: &mut &'static str) -> Result<(), BucketError> {
        let mut listed = 0;
        let listing = self.list_while("", |_| {
            listed += 1;
            listed <= MAX_KEYS
        });
        let objects = match listing.await {
            // The listing of blocks skips such keys.
            Err(BucketError::ForeignKey { .. }) => Vec::new(),
            objects => objects?,
        };
        if rights != Rights::Read {
            *operation = "write";
            self.put(key, Bytes::from_static(b"written by farview doctor\n")).await?;
        }
        *operation = "read";
        let existing = objects.iter().find(|object| rights == Rights::Read && object.size > 0);
        // Another service may have deleted the object.
        let read = self.get_range(existing.map_or(key, |object| &object.key), 0..1).await.err();
        let read = read.filter(|error| !error.is_not_found()).map_or(Ok(()), Err);
        let deleted = if rights == Rights::Read { Ok(()) } else { self.delete(key).await };
        read?;
        *operation = "delete";
        deleted.or_else(|error| if rights == Rights::Delete { Err(error) } else { Ok(()) })
    }
}
