//! The field `thanos.extensions` of `meta.json`.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// JSON that is kept as text. Services hold the metadata of all blocks, and a parsed value takes three to twenty times the memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Extensions(Box<str>);

impl Extensions {
    /// Returns the JSON, without spaces.
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Parses the JSON.
    pub fn value(&self) -> Value {
        serde_json::from_str(&self.0).unwrap_or_default()
    }
}

impl From<Value> for Extensions {
    fn from(value: Value) -> Self {
        Self(value.to_string().as_str().into())
    }
}

impl Serialize for Extensions {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        self.value().serialize(out)
    }
}

impl<'de> Deserialize<'de> for Extensions {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Value::deserialize(from).map(Self::from)
    }
}
