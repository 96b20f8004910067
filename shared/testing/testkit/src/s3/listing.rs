//! Lists the objects below a folder in one blocking task.
//!
//! s3s-fs walks the whole bucket, and waits for another thread for each object. On a busy machine, the thousand segments of a journal then
//! take longer than a client waits.

use hyper::http::Extensions;
use hyper::{HeaderMap, Method, Uri};
use s3s::dto::{ListObjectsV2Output, Object};
use s3s::route::S3Route;
use s3s::xml::{Serialize, Serializer};
use s3s::{Body, S3Error, S3Request, S3Response, S3Result, s3_error};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Default number of objects in a page (Amazon S3 API Reference, `ListObjectsV2`).
const MAX_KEYS: usize = 1_000;

/// Answers `ListObjectsV2` for folders of the buckets in a root folder. Requests with further parameters are left to s3s-fs.
pub(super) struct FolderListing(pub(super) PathBuf);

impl FolderListing {
    /// Returns the bucket, the prefix, and the key after which the page begins.
    fn parse(&self, uri: &Uri) -> Option<(PathBuf, String, String)> {
        let url = reqwest::Url::parse(&format!("s3:?{}", uri.query()?)).ok()?;
        let mut params = BTreeMap::from_iter(url.query_pairs().into_owned());
        params.remove("list-type")?;
        let prefix = params.remove("prefix")?;
        let after = params.remove("continuation-token").unwrap_or_default();
        let bucket = self.0.join(uri.path().trim_matches('/'));
        (params.is_empty() && prefix.ends_with('/') && bucket.is_dir()).then_some((bucket, prefix, after))
    }
}

fn page(bucket: &Path, prefix: String, after: &str) -> ListObjectsV2Output {
    let mut folders = vec![prefix];
    let mut files = BTreeMap::new();
    while let Some(folder) = folders.pop() {
        // Other requests may delete objects meanwhile.
        for entry in std::fs::read_dir(bucket.join(&folder)).into_iter().flatten().flatten() {
            let key = format!("{folder}{}", entry.file_name().display());
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => folders.push(key + "/"),
                Ok(metadata) if key.as_str() > after => _ = files.insert(key, metadata),
                _ => {}
            }
        }
    }
    let next = files.keys().nth(MAX_KEYS - 1).filter(|_| files.len() > MAX_KEYS).cloned();
    let objects = files.into_iter().take(MAX_KEYS).map(|(key, metadata)| Object {
        key: Some(key),
        last_modified: metadata.modified().ok().map(Into::into),
        size: metadata.len().try_into().ok(),
        ..Object::default()
    });
    ListObjectsV2Output {
        contents: Some(objects.collect()),
        is_truncated: Some(next.is_some()),
        next_continuation_token: next,
        ..ListObjectsV2Output::default()
    }
}

#[async_trait::async_trait]
impl S3Route for FolderListing {
    fn is_match(&self, method: &Method, uri: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        method == Method::GET && self.parse(uri).is_some()
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        let (bucket, prefix, after) = self.parse(&request.uri).ok_or_else(|| s3_error!(NoSuchBucket))?;
        let page = tokio::task::spawn_blocking(move || page(&bucket, prefix, &after))
            .await
            .map_err(S3Error::internal_error)?;
        let mut xml = Vec::new();
        page.serialize(&mut Serializer::new(&mut xml)).map_err(S3Error::internal_error)?;
        Ok(S3Response::new(xml.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_have_each_object_of_the_folder_once() {
        let root = tempfile::tempdir().unwrap();
        let keys = Vec::from_iter((0..=MAX_KEYS).map(|number| format!("a/b/{number:04}")));
        std::fs::create_dir_all(root.path().join("bucket/a/b")).unwrap();
        keys.iter()
            .chain([&"ab".to_owned()])
            .for_each(|key| std::fs::write(root.path().join("bucket").join(key), "").unwrap());
        let ask = |more: &str| {
            let uri = format!("/bucket?list-type=2&prefix=a%2F{more}").parse().unwrap();
            FolderListing(root.path().to_owned())
                .parse(&uri)
                .map(|(bucket, prefix, after)| page(&bucket, prefix, &after))
        };
        let first = ask("").unwrap();
        let second = ask(&format!("&continuation-token={}", first.next_continuation_token.unwrap())).unwrap();
        assert!(second.next_continuation_token.is_none() && ask("&delimiter=%2F").is_none());
        assert!(
            [first.contents, second.contents].into_iter().flatten().flatten().filter_map(|object| object.key).eq(keys)
        );
    }
}
