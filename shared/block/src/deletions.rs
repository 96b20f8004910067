//! Requests to delete series, which are objects in the bucket.
//!
//! Stores announce the open requests, and query services hide their samples. When a request is due, the compactor rewrites the blocks. It
//! then replaces the request with a record that has no selector, because the selector may contain the text that had to be deleted.

use crate::{BlockError, BlockId};
use farview_model::{Deletion, MatchOp, Matcher, TimeRange};
use farview_objstore::Bucket;
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

/// The folder of the open requests.
pub const OPEN: &str = "farview/deletions";
/// The folder of the records of finished requests.
pub const FINISHED: &str = "farview/deleted";
/// Maximum size of a request, in bytes.
const MAX_BYTES: u64 = 1 << 20;
/// Number of requests that are read at a time.
const READS_AT_ONCE: usize = 8;

/// A request to delete series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Its ID, which contains the time at which it was made.
    pub id: BlockId,
    /// The samples to delete. A finished request has no matchers.
    pub deletion: Deletion,
    /// The time from which blocks are rewritten, in ms. Until then, the request can be cancelled.
    pub due: i64,
    /// The time at which the last object with the samples was gone, in ms.
    pub finished: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    id: BlockId,
    /// Name, operator and value.
    matchers: Vec<(String, String, String)>,
    min_time: i64,
    max_time: i64,
    due: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    finished: Option<i64>,
}

impl Request {
    fn key(&self) -> String {
        format!("{}/{}.json", if self.finished.is_some() { FINISHED } else { OPEN }, self.id)
    }

    fn to_json(&self) -> Vec<u8> {
        let Self { id, deletion: Deletion { matchers, range }, due, finished } = self.clone();
        let matchers =
            matchers.iter().map(|m| (m.name().to_owned(), m.op().as_str().to_owned(), m.value().to_owned())).collect();
        let stored = Stored { version: 1, id, matchers, min_time: range.mint, max_time: range.maxt, due, finished };
        serde_json::to_vec(&stored).unwrap_or_default()
    }

    /// Parses a request. The error does not quote it.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let Stored { version: 1, id, matchers, min_time, max_time, due, finished } =
            serde_json::from_slice(bytes).ok()?
        else {
            return None;
        };
        let matcher = |(name, op, value): (String, String, String)| {
            let all = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];
            Matcher::new(all.into_iter().find(|known| known.as_str() == op)?, name, value).ok()
        };
        let matchers: Vec<Matcher> = matchers.into_iter().map(matcher).collect::<Option<_>>()?;
        // Without such a matcher, an open request would delete everything.
        let is_limited = matchers.iter().any(|matcher| !matcher.matches_empty());
        let deletion = Deletion { matchers, range: TimeRange::new(min_time, max_time) };
        (is_limited != finished.is_some()).then_some(Self { id, deletion, due, finished })
    }

    /// Writes the request to the bucket.
    ///
    /// # Errors
    /// [`BlockError`] if it is too large or cannot be written.
    pub async fn write(&self, bucket: &Bucket) -> Result<(), BlockError> {
        let json = self.to_json();
        if json.len() as u64 > MAX_BYTES {
            return Err(BlockError::Content(format!(
                "the selector exceeds the limit of {MAX_BYTES} bytes for a deletion"
            )));
        }
        Ok(bucket.put(&self.key(), json.into()).await?)
    }

    /// Removes the request from the bucket.
    ///
    /// # Errors
    /// [`BlockError`] if it cannot be deleted.
    pub async fn remove(&self, bucket: &Bucket) -> Result<(), BlockError> {
        Ok(bucket.delete(&self.key()).await?)
    }

    /// Replaces the request with its record.
    ///
    /// # Errors
    /// [`BlockError`] if the bucket cannot be written.
    pub async fn finish(&self, bucket: &Bucket) -> Result<(), BlockError> {
        let deletion = Deletion { matchers: Vec::new(), range: self.deletion.range };
        Self { deletion, finished: Some(bucket.now()), ..self.clone() }.write(bucket).await?;
        self.remove(bucket).await
    }
}

/// The contents of the folder [`OPEN`] or [`FINISHED`].
#[derive(Debug, Default)]
pub struct Listed {
    /// The requests, the oldest first.
    pub requests: Vec<Request>,
    /// A message for each object that is not a request. Such an object does not stop the others.
    pub problems: Vec<String>,
}

/// Reads the folder [`OPEN`] or [`FINISHED`]. Requests never change, so those in `known` are not read again.
///
/// # Errors
/// [`BlockError`] if the bucket cannot be read.
pub async fn read(bucket: &Bucket, folder: &str, known: &[Request]) -> Result<Listed, BlockError> {
    let objects = bucket.list(folder).await?.into_iter().filter(|object| object.key.ends_with(".json"));
    let read = |key: String, size: u64| async move {
        let request = match known.iter().find(|known| known.key() == key) {
            Some(known) => Some(known.clone()),
            None if size > MAX_BYTES => None,
            None => match bucket.get(&key, MAX_BYTES).await {
                Ok(bytes) => Request::parse(&bytes).filter(|request| request.key() == key),
                Err(error) if error.is_not_found() => return Ok(None),
                Err(error) => return Err(BlockError::from(error)),
            },
        };
        Ok(Some(request.ok_or(key)))
    };
    let reads: Vec<_> = objects.map(|object| read(object.key, object.size)).collect();
    let all: Vec<_> = stream::iter(reads).buffered(READS_AT_ONCE).try_collect().await?;
    let mut listed = Listed::default();
    for one in all.into_iter().flatten() {
        match one {
            Ok(request) => listed.requests.push(request),
            Err(key) => listed.problems.push(format!(
                "{key} is not a deletion request of this version, and is ignored: remove it from the bucket, or update Farview"
            )),
        }
    }
    Ok(listed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_needs_a_matcher_that_limits_it() {
        let request = |op| {
            let matchers = vec![Matcher::new(op, "größe \"x\"", "a\n|b").unwrap()];
            Request {
                id: BlockId::generate(),
                deletion: Deletion { matchers, range: TimeRange::ALL },
                due: 5,
                finished: None,
            }
        };
        let limited = request(MatchOp::Regex);
        assert_eq!(Request::parse(&limited.to_json()), Some(limited));
        assert_eq!(Request::parse(&request(MatchOp::NotEqual).to_json()), None);
    }
}
