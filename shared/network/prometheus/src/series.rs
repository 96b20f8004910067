//! Lists series without their samples.

use crate::{Prometheus, selector, times};
use farview_model::{Labels, Matcher, TimeRange};
use farview_storeapi::StoreError;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use std::time::Duration;

impl Prometheus {
    /// Returns the label sets of the matching series from `/api/v1/series`, and the warnings. Prometheus 2.42 ignores `limit`.
    pub async fn series(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        limit: usize,
        timeout: Duration,
    ) -> Result<(Vec<Labels>, Vec<String>), StoreError> {
        let mut params = vec![("match[]", selector(matchers))];
        params.extend(times(range));
        if limit > 0 {
            params.push(("limit", limit.to_string()));
        }
        let answer = self.call::<Vec<JsonLabels>>("/api/v1/series", &params, timeout, None).await?;
        Ok((answer.data.into_iter().map(|labels| labels.0).collect(), answer.warnings))
    }
}

/// A label set in JSON. It is decoded without allocating a string for each name and value.
pub(crate) struct JsonLabels(pub(crate) Labels);

#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

struct LabelsVisitor;

impl<'de> Visitor<'de> for LabelsVisitor {
    type Value = Labels;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a label set")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Labels, A::Error> {
        let mut texts: Vec<(Text<'de>, Text<'de>)> = Vec::with_capacity(16);
        while let Some(pair) = map.next_entry()? {
            texts.push(pair);
        }
        let pairs = || texts.iter().map(|(name, value)| (&*name.0, &*value.0));
        Ok(Labels::from_sorted(pairs()).unwrap_or_else(|| Labels::from_pairs(pairs())))
    }
}

impl<'de> Deserialize<'de> for JsonLabels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(LabelsVisitor).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_may_be_escaped_and_in_any_order() {
        for json in [r#"{"a":"x\n\"","b":"é"}"#, r#"{"b":"\u00e9","c":"","\u0061":"x\n\""}"#] {
            let JsonLabels(labels) = serde_json::from_str(json).unwrap();
            assert_eq!(labels, Labels::from_pairs([("a", "x\n\""), ("b", "é")]));
        }
    }
}
