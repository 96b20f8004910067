//! Block IDs.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use ulid::Ulid;

/// The ID of a block: a ULID in its canonical form.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlockId(Ulid);

/// The text is not a block ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a ULID")]
pub struct NoBlockId(String);

impl BlockId {
    /// Generates the ID of a new block.
    pub fn generate() -> Self {
        Self(Ulid::generate())
    }

    /// Generates the ID of a new block whose creation time (ms since the epoch) is that of another clock.
    pub fn generate_at(time: i64) -> Self {
        Self::from_parts(time, Ulid::generate().random())
    }

    /// Like [`Self::generate_at`], for a block with a source that is derived from its content. Its random part ends like that of the source.
    /// So an interrupted upload can be told from a block that has lost its `meta.json`, once another attempt has succeeded.
    pub fn generate_for(source: Self, time: i64) -> Self {
        Self::from_parts(time, Ulid::generate().random() << 64 | u128::from(source.0.random() as u64))
    }

    /// Returns whether this ID is that of a source, or was [generated for it](Self::generate_for).
    pub fn is_for(self, source: Self) -> bool {
        self.0.random() as u64 == source.0.random() as u64
    }

    /// Returns the ID with this creation time (ms since the epoch) and this random part, of which the lowest 80 bits count.
    pub fn from_parts(time: i64, random: u128) -> Self {
        Self(Ulid::from_parts(u64::try_from(time).unwrap_or_default(), random))
    }

    /// Returns the creation time of the block, in ms since the epoch.
    pub fn time(self) -> i64 {
        i64::try_from(self.0.timestamp_ms()).unwrap_or(i64::MAX)
    }
}

impl FromStr for BlockId {
    type Err = NoBlockId;

    fn from_str(text: &str) -> Result<Self, NoBlockId> {
        // Only the canonical form is accepted: any other spelling is the name of another folder.
        let id = Ulid::from_string(text).ok().filter(|id| id.to_string() == text);
        id.map(Self).ok_or_else(|| NoBlockId(text.chars().take(64).collect()))
    }
}

impl fmt::Display for BlockId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Serialize for BlockId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for BlockId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_canonical_form_is_accepted() {
        let text = "01ARZ3NDEKTSV4RRFFQ69G5FAV";
        let id: BlockId = text.parse().unwrap();
        assert_eq!((id.to_string().as_str(), id.time()), (text, 1_469_922_850_259));
        for wrong in [
            "",
            "01arz3ndektsv4rrffq69g5fav",
            "../../etc/passwd",
            "01ARZ3NDEKTSV4RRFFQ69G5FA",
            "81ARZ3NDEKTSV4RRFFQ69G5FAV0",
        ] {
            assert!(wrong.parse::<BlockId>().is_err(), "{wrong}");
        }
    }
}
