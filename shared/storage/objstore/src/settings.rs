//! Reads the lifecycle rules and the versioning of an S3 bucket (`GetBucketLifecycleConfiguration`, `GetBucketVersioning`).

use farview_facts::bucket::LifecycleRule;
use futures::StreamExt;
use http::StatusCode;
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

/// Maximum size of a response, in bytes. A bucket has at most 1,000 rules.
const MAX_RESPONSE_LEN: usize = 2 << 20;

/// The client for the settings of a bucket.
pub(crate) struct Settings {
    /// It signs the requests.
    pub(crate) client: HttpClient,
    pub(crate) bucket_url: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Lifecycle {
    rule: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Rule {
    #[serde(rename = "ID")]
    id: String,
    status: String,
    /// The deprecated form of `filter`.
    prefix: String,
    filter: Filter,
    expiration: Expiration,
    transition: Vec<Transition>,
    abort_incomplete_multipart_upload: Abort,
    noncurrent_version_expiration: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Filter {
    prefix: String,
    tag: Vec<IgnoredAny>,
    and: Option<Box<Filter>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Expiration {
    days: Option<u32>,
    date: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Transition {
    storage_class: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Abort {
    days_after_initiation: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Versioning {
    status: String,
}

impl Settings {
    /// Returns the enabled rules, or `None` if they cannot be read.
    pub(crate) async fn lifecycle(&self) -> Option<Vec<LifecycleRule>> {
        self.get("lifecycle").await.map(enabled_rules)
    }

    /// Returns whether versioning is enabled, or `None` if that cannot be read.
    pub(crate) async fn is_versioned(&self) -> Option<bool> {
        self.get("versioning").await.map(|versioning: Versioning| versioning.status == "Enabled")
    }

    async fn get<T: DeserializeOwned + Default>(&self, setting: &str) -> Option<T> {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = format!("{}?{setting}=", self.bucket_url).parse().ok()?;
        let response = self.client.execute(request).await.ok()?;
        // The bucket does not have the setting, or the server does not have the feature.
        if matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::NOT_IMPLEMENTED) {
            return Some(T::default());
        }
        let mut body = Some(response).filter(|one| one.status().is_success())?.into_body().bytes_stream();
        let mut text = Vec::new();
        while let Some(piece) = body.next().await {
            text.extend_from_slice(&piece.ok().filter(|piece| text.len() + piece.len() <= MAX_RESPONSE_LEN)?);
        }
        quick_xml::de::from_reader(text.as_slice()).ok()
    }
}

fn enabled_rules(lifecycle: Lifecycle) -> Vec<LifecycleRule> {
    let convert = |mut rule: Rule| {
        let filter = rule.filter.and.take().map_or(rule.filter, |and| *and);
        let days = rule.expiration.days.map(|days| format!("after {days} days"));
        LifecycleRule {
            id: rule.id,
            prefix: if filter.prefix.is_empty() { rule.prefix } else { filter.prefix },
            needs_tags: !filter.tag.is_empty(),
            deletes: days.or(rule.expiration.date.map(|date| format!("from {date} on"))),
            storage_classes: rule.transition.into_iter().map(|transition| transition.storage_class).collect(),
            aborts_uploads_after: rule.abort_incomplete_multipart_upload.days_after_initiation,
            deletes_versions: rule.noncurrent_version_expiration.is_some(),
        }
    };
    lifecycle.rule.into_iter().filter(|rule| rule.status == "Enabled").map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_of_filters_and_actions_are_read() {
        let xml = r#"<?xml version="1.0" encoding="UTF-8"?>
            <LifecycleConfiguration xmlns="http://s3.amazonaws.com/doc/2006-03-01/">
              <Rule><ID>off</ID><Status>Disabled</Status><Expiration><Days>1</Days></Expiration></Rule>
              <Rule><ID>old</ID><Prefix>a/</Prefix><Status>Enabled</Status><Expiration><Date>2030-01-01</Date></Expiration></Rule>
              <Rule><Filter><And><Prefix>b/</Prefix><Tag><Key>k</Key><Value>v</Value></Tag></And></Filter><Status>Enabled</Status>
                <Transition><Days>30</Days><StorageClass>GLACIER</StorageClass></Transition></Rule>
              <Rule><Filter/><Status>Enabled</Status><Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>
                <NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration>
                <AbortIncompleteMultipartUpload><DaysAfterInitiation>3</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule>
            </LifecycleConfiguration>"#;
        let rule = LifecycleRule::default;
        let expected = [
            LifecycleRule {
                id: "old".into(),
                prefix: "a/".into(),
                deletes: Some("from 2030-01-01 on".into()),
                ..rule()
            },
            LifecycleRule { prefix: "b/".into(), needs_tags: true, storage_classes: vec!["GLACIER".into()], ..rule() },
            LifecycleRule { aborts_uploads_after: Some(3), deletes_versions: true, ..rule() },
        ];
        assert_eq!(enabled_rules(quick_xml::de::from_str(xml).unwrap()), expected);
    }
}
