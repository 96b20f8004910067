//! Downloads blocks.

use crate::{BlockError, BlockMeta, FetchedBlock};
use farview_objstore::Bucket;
use std::path::Path;
use tokio::io::AsyncWriteExt;

/// Size of the ranges in which objects are downloaded, in bytes.
pub(crate) const PART: u64 = 16 << 20;

/// Downloads a block into a folder, without the external labels in `meta.json`, so that its series have only the labels in the index.
///
/// # Errors
/// [`BlockError`] if the files differ from those in the metadata, or cannot be read or written.
pub async fn download(bucket: &Bucket, block: &FetchedBlock, folder: &Path) -> Result<(), BlockError> {
    let id = block.meta.ulid;
    let chunks = folder.join("chunks");
    tokio::fs::create_dir_all(&chunks).await.map_err(BlockError::io(&chunks))?;
    let path = folder.join("meta.json");
    let bare = BlockMeta { thanos: None, ..block.meta.as_ref().clone() };
    tokio::fs::write(&path, bare.to_json()).await.map_err(BlockError::io(&path))?;
    let listed = block.meta.thanos.iter().flat_map(|thanos| &thanos.files);
    for file in listed.filter(|file| file.rel_path != "meta.json") {
        let size = block.objects.files.get(&*file.rel_path);
        if size != Some(&file.size_bytes) {
            let found = size.map_or("is missing".to_owned(), |size| format!("has {size}"));
            let reason = format!("{} should have {} bytes but {found}", file.rel_path, file.size_bytes);
            return Err(BlockError::Content(reason));
        }
    }
    for (path, size) in &block.objects.files {
        let wanted = path == "index" || path == "tombstones" || path.starts_with("chunks/");
        if !wanted || path.split('/').any(|part| part == "..") {
            continue;
        }
        fetch(bucket, &format!("{id}/{path}"), *size, &folder.join(path)).await?;
    }
    Ok(())
}

async fn fetch(bucket: &Bucket, key: &str, size: u64, into: &Path) -> Result<(), BlockError> {
    let mut file = tokio::fs::File::create(into).await.map_err(BlockError::io(into))?;
    let mut at = 0;
    while at < size {
        let end = (at + PART).min(size);
        let bytes = bucket.get_range(key, at..end).await?;
        file.write_all(&bytes).await.map_err(BlockError::io(into))?;
        at = end;
    }
    file.flush().await.map_err(BlockError::io(into))
}
