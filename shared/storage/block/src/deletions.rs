//! Requests to delete series, which are objects in the bucket.
//!
//! Stores announce the open requests, and query services hide their samples. When a request is due, the compactor rewrites the blocks. It
//! then replaces the request with a record that has no selector, because the selector may contain the text that had to be deleted.
//!
//! The old blocks stay until the request has an [`Outcome`], so that it can be cancelled: see [`Changes`].

mod changes;

pub use changes::Changes;

use crate::{BlockError, BlockId};
use farview_model::{Deletion, MatchOp, Matcher, TimeRange};
use farview_objstore::{Bucket, Object};
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The folder of the open requests.
pub const OPEN: &str = "farview/deletions";
/// The folder of the records of finished requests.
pub const FINISHED: &str = "farview/deleted";
/// Maximum size of a request, in bytes.
const MAX_BYTES: u64 = 1 << 20;
/// Number of requests that are read at a time.
const READS_AT_ONCE: usize = 8;

/// The decision about a request that is due. It is one object beside the request, so that only the first decision is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The old blocks are deleted.
    Final,
    /// The old blocks are restored.
    Cancelled,
}

impl Outcome {
    /// Returns the key of the object for a request.
    pub fn key(id: BlockId) -> String {
        format!("{OPEN}/{id}.outcome")
    }

    /// Returns the content of the object. The lengths differ, so that a listing shows the outcome.
    pub fn text(self) -> &'static str {
        match self {
            Self::Final => "final\n",
            Self::Cancelled => "cancelled\n",
        }
    }

    fn of(object: &Object) -> Option<(BlockId, (Self, i64))> {
        let id = object.key.strip_suffix(".outcome")?.rsplit('/').next()?.parse().ok()?;
        let outcome = [Self::Final, Self::Cancelled].into_iter().find(|one| one.text().len() as u64 == object.size)?;
        Some((id, (outcome, object.modified)))
    }
}

/// A request to delete series.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Its ID, which contains the time at which it was made.
    pub id: BlockId,
    /// The samples to delete. A finished request has no matchers.
    pub deletion: Deletion,
    /// The time from which blocks are rewritten, in ms.
    pub due: i64,
    /// Whether it can be cancelled after that time. The requests of older versions and those in a backup lack their old blocks.
    pub is_reversible: bool,
    /// The time at which the last object with the samples was gone, or at which it was cancelled, in ms.
    pub finished: Option<i64>,
    /// Whether it has ended without deleting anything.
    pub is_cancelled: bool,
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
    #[serde(default)]
    is_reversible: bool,
    #[serde(default)]
    is_cancelled: bool,
}

impl Request {
    /// Creates an open request. The times are in ms.
    pub fn new(deletion: Deletion, now: i64, due: i64) -> Self {
        Self { id: BlockId::generate_at(now), deletion, due, is_reversible: true, finished: None, is_cancelled: false }
    }

    fn key(&self) -> String {
        format!("{}/{}.json", if self.finished.is_some() { FINISHED } else { OPEN }, self.id)
    }

    /// Returns the request as it is stored.
    pub fn to_json(&self) -> Vec<u8> {
        let Self { id, deletion: Deletion { matchers, range }, due, finished, is_reversible, is_cancelled } =
            self.clone();
        let matchers =
            matchers.iter().map(|m| (m.name().to_owned(), m.op().as_str().to_owned(), m.value().to_owned())).collect();
        let stored = Stored {
            version: 1,
            id,
            matchers,
            min_time: range.mint,
            max_time: range.maxt,
            due,
            finished,
            is_reversible,
            is_cancelled,
        };
        serde_json::to_vec(&stored).unwrap_or_default()
    }

    /// Parses a request. The error does not quote it.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let Stored { version: 1, id, matchers, min_time, max_time, due, finished, is_reversible, is_cancelled } =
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
        (is_limited != finished.is_some()).then_some(Self { id, deletion, due, is_reversible, finished, is_cancelled })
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
    pub async fn finish(&self, bucket: &Bucket, outcome: Outcome) -> Result<(), BlockError> {
        let deletion = Deletion { matchers: Vec::new(), range: self.deletion.range };
        let is_cancelled = outcome == Outcome::Cancelled;
        Self { deletion, finished: Some(bucket.now()), is_cancelled, ..self.clone() }.write(bucket).await?;
        self.remove(bucket).await
    }
}

/// The contents of the folder [`OPEN`] or [`FINISHED`].
#[derive(Debug, Clone, Default)]
pub struct Listed {
    /// The requests, the oldest first.
    pub requests: Vec<Request>,
    /// A message for each object that is not a request. Such an object does not stop the others.
    pub problems: Vec<String>,
    /// The outcomes by the IDs of their requests, each with its time in ms. They stay for some days after the request.
    pub outcomes: BTreeMap<BlockId, (Outcome, i64)>,
}

impl Listed {
    /// Returns the outcome of a request that is due, if it has one.
    pub fn outcome(&self, request: &Request) -> Option<Outcome> {
        let stored = self.outcomes.get(&request.id).map(|(outcome, _)| *outcome);
        stored.or((!request.is_reversible).then_some(Outcome::Final))
    }

    /// Returns the IDs of the requests that were cancelled in the last days.
    pub fn cancelled(&self) -> impl Iterator<Item = BlockId> {
        self.outcomes.iter().filter(|(_, (outcome, _))| *outcome == Outcome::Cancelled).map(|(id, _)| *id)
    }

    /// Returns the IDs of the requests whose changes may have to be taken back.
    pub fn reversible(&self) -> impl Iterator<Item = BlockId> {
        let undecided = self.requests.iter().filter(|request| self.outcome(request).is_none());
        undecided.map(|request| request.id).chain(self.cancelled())
    }
}

/// Reads the folder [`OPEN`] or [`FINISHED`]. Requests never change, so those in `known` are not read again.
///
/// # Errors
/// [`BlockError`] if the bucket cannot be read.
pub async fn read(bucket: &Bucket, folder: &str, known: &[Request]) -> Result<Listed, BlockError> {
    let objects = bucket.list(folder).await?;
    let mut listed = Listed { outcomes: objects.iter().filter_map(Outcome::of).collect(), ..Listed::default() };
    let objects = objects.into_iter().filter(|object| object.key.ends_with(".json"));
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
            Request::new(Deletion { matchers, range: TimeRange::ALL }, 1, 5)
        };
        let limited = request(MatchOp::Regex);
        assert_eq!(Request::parse(&limited.to_json()), Some(limited));
        assert_eq!(Request::parse(&request(MatchOp::NotEqual).to_json()), None);
    }

    #[test]
    fn a_request_of_an_older_version_is_final_when_it_is_due() {
        let json = r#"{"version":1,"id":"01ARZ3NDEKTSV4RRFFQ69G5FAV","matchers":[["a","=","b"]],"min_time":0,"max_time":1,"due":2}"#;
        let request = Request::parse(json.as_bytes()).unwrap();
        assert_eq!(Listed::default().outcome(&request), Some(Outcome::Final));
    }
}
