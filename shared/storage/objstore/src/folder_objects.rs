//! Folders that are objects: some servers and consoles create an empty object whose key ends with a slash for each folder.
//!
//! `object_store` removes that slash, both from the keys in listings and from the keys in requests.

use crate::Object;
use object_store::client::HttpRequest;

/// A file name that stands for its folder in a deletion. [`restore_slash`] removes it from the request.
pub(crate) const ITSELF: &str = "FarviewFolderItself";

/// Turns the deletion of [`ITSELF`] into that of its folder. Call it before the request is signed.
pub(crate) fn restore_slash(request: &mut HttpRequest) {
    if request.method() == http::Method::DELETE
        && let Some(Ok(uri)) = request.uri().to_string().strip_suffix(ITSELF).map(str::parse)
    {
        *request.uri_mut() = uri;
    }
}

/// Removes the folders from the sorted listing of `folder`, and returns whether there were any. An empty subfolder remains, because it
/// looks like an empty file.
pub(crate) fn remove(objects: &mut Vec<Object>, folder: &str) -> bool {
    let has_content = |key: &str| {
        let prefix = format!("{key}/");
        objects
            .get(objects.partition_point(|other| other.key < prefix))
            .is_some_and(|next| next.key.starts_with(&prefix))
    };
    let is_folder =
        |object: &Object| object.size == 0 && (object.key == folder.trim_end_matches('/') || has_content(&object.key));
    let before = objects.len();
    let mut are_folders = objects.iter().map(is_folder).collect::<Vec<_>>().into_iter();
    objects.retain(|_| are_folders.next() == Some(false));
    objects.len() < before
}
