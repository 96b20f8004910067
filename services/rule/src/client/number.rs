//! Numbers in the JSON of Prometheus' HTTP API.

use farview_model::number::parse_float;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// A number in a string.
#[derive(Debug, Clone, Copy)]
pub(super) struct Number(pub(super) f64);

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let text = <&str>::deserialize(input)?;
        parse_float(text).map(Self).ok_or_else(|| D::Error::custom(format!("{text:?} is not a number")))
    }
}
