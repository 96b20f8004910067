//! Listings.

use super::{Bucket, Object};
use crate::BucketError;
use crate::folder_objects::{self, ITSELF};
use futures::TryStreamExt;
use std::sync::atomic::Ordering;

impl Bucket {
    /// Lists all objects in a folder, or all objects if `folder` is empty, sorted by key.
    ///
    /// # Errors
    /// [`BucketError`] if the folder cannot be listed completely.
    pub async fn list(&self, folder: &str) -> Result<Vec<Object>, BucketError> {
        self.list_while(folder, |_| true).await
    }

    /// Like [`Bucket::list`], but ends before the first key for which `goes_on` returns false. It gets the keys in the order of the server,
    /// which is not always sorted.
    ///
    /// # Errors
    /// [`BucketError`] if a request fails.
    pub async fn list_while(
        &self,
        folder: &str,
        goes_on: impl FnMut(&str) -> bool,
    ) -> Result<Vec<Object>, BucketError> {
        let mut all = Vec::new();
        self.list_in_batches(folder, usize::MAX, goes_on, |objects| all = objects).await?;
        Ok(all)
    }

    /// Like [`Bucket::list_while`], but passes the objects to `each` in batches of about `size`. A batch ends between two top-level folders.
    ///
    /// # Errors
    /// [`BucketError`] if a request fails.
    pub async fn list_in_batches(
        &self,
        folder: &str,
        size: usize,
        mut goes_on: impl FnMut(&str) -> bool,
        mut each: impl FnMut(Vec<Object>),
    ) -> Result<(), BucketError> {
        let mut end_batch = |mut objects: Vec<Object>| {
            objects.sort_by(|a, b| a.key.cmp(&b.key));
            if folder_objects::remove(&mut objects, folder) {
                self.shared.lists_folders.store(true, Ordering::Relaxed);
            }
            each(objects);
        };
        let whole = match (&*self.prefix, folder) {
            ("", "") => None,
            _ => Some(self.key(folder)?),
        };
        let strip = if self.prefix.is_empty() { 0 } else { self.prefix.len() + 1 };
        self.counted("iter", async {
            let mut found = self.shared.store.list(whole.as_ref());
            let mut objects = Vec::new();
            while let Some(meta) = found.try_next().await.map_err(|error| self.error("list", folder, error))? {
                let key = meta.location.as_ref().get(strip..).unwrap_or_default().to_owned();
                if !goes_on(&key) {
                    break;
                }
                let is_elsewhere = |last: &Object| last.key.split('/').next() != key.split('/').next();
                if objects.len() >= size && objects.last().is_some_and(is_elsewhere) {
                    end_batch(std::mem::take(&mut objects));
                }
                objects.push(Object {
                    key,
                    size: meta.size,
                    modified: meta.last_modified.timestamp_millis(),
                    tag: meta.e_tag,
                });
            }
            end_batch(objects);
            Ok(())
        })
        .await
    }

    /// Returns the names of the top-level folders.
    ///
    /// # Errors
    /// [`BucketError`] if the bucket cannot be listed completely.
    pub async fn folders(&self) -> Result<Vec<String>, BucketError> {
        let prefix = (!self.prefix.is_empty()).then(|| self.key("")).transpose()?;
        self.counted("iter", async {
            let found = self.shared.store.list_with_delimiter(prefix.as_ref()).await;
            let found = found.map_err(|error| self.error("list", "", error))?;
            let names = found.common_prefixes.iter().filter_map(|folder| folder.filename().map(str::to_owned));
            Ok(names.collect())
        })
        .await
    }

    /// Deletes a folder without data and its empty subfolders, if listings have shown that the bucket keeps folders as objects. Nobody may
    /// write to the folder meanwhile, because some servers delete a folder with its content.
    ///
    /// # Errors
    /// [`BucketError`] if a request fails.
    pub async fn delete_empty_folder(&self, folder: &str) -> Result<(), BucketError> {
        if !self.shared.lists_folders.load(Ordering::Relaxed) {
            return Ok(());
        }
        let left = self.list(folder).await?;
        if left.iter().all(|object| object.size == 0) {
            for object in &left {
                self.delete(&format!("{}/{ITSELF}", object.key)).await?;
            }
            self.delete(&format!("{folder}/{ITSELF}")).await?;
        }
        Ok(())
    }
}
