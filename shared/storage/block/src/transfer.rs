//! Uploads blocks.

use crate::{BlockError, BlockFile, BlockMeta, BlockObjects};
use farview_objstore::Bucket;
use futures::{StreamExt, TryStreamExt, stream};
use sha2::Digest;
use std::path::Path;

/// Returns the files of the block in a folder as they are listed in its metadata: segments, index, and `meta.json` without a size. With
/// `hash`, the SHA-256 of each file is included.
///
/// # Errors
/// [`BlockError`] if a file is missing or cannot be read.
pub fn describe(folder: &Path, hash: bool) -> Result<Vec<BlockFile>, BlockError> {
    let chunks = folder.join("chunks");
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(&chunks).map_err(BlockError::io(&chunks))? {
        let name = entry.map_err(BlockError::io(&chunks))?.file_name().to_string_lossy().into_owned();
        // Other files are left over from interrupted writes.
        if name.len() == 6 && name.bytes().all(|b| b.is_ascii_digit()) {
            paths.push(format!("chunks/{name}"));
        }
    }
    paths.sort();
    paths.push("index".to_owned());
    let mut files = Vec::with_capacity(paths.len() + 1);
    for rel_path in paths {
        let path = folder.join(&rel_path);
        let size_bytes = std::fs::metadata(&path).map_err(BlockError::io(&path))?.len();
        let hash = if hash { Some(serde_json::json!({"hashFunc": "SHA256", "value": sha256(&path)?})) } else { None };
        files.push(BlockFile { rel_path, size_bytes, hash: hash.map(Box::new) });
    }
    files.push(BlockFile::meta_json());
    Ok(files)
}

fn sha256(path: &Path) -> Result<String, BlockError> {
    let mut file = std::fs::File::open(path).map_err(BlockError::io(path))?;
    let mut hasher = sha2::Sha256::new();
    let mut buffer = vec![0; 1 << 20];
    loop {
        let read = std::io::Read::read(&mut file, &mut buffer).map_err(BlockError::io(path))?;
        if read == 0 {
            return Ok(hex::encode(hasher.finalize()));
        }
        hasher.update(&buffer[..read]);
    }
}

/// Uploads the block in `folder` under the ID in `meta`, whose section `thanos` must list the files ([`describe`]). Segments are uploaded
/// first, `concurrency` at a time, then the index, then `meta.json`, so that no reader sees an incomplete block. Files in `present` with the
/// right size are skipped. Returns the number of bytes written.
///
/// # Errors
/// [`BlockError`] if a file cannot be read or written. A retry continues where the upload has stopped.
pub async fn upload(
    bucket: &Bucket,
    folder: &Path,
    meta: &BlockMeta,
    concurrency: usize,
    present: &BlockObjects,
) -> Result<u64, BlockError> {
    if present.meta.is_some() {
        return Err(BlockError::Exists(meta.ulid));
    }
    let id = meta.ulid;
    let files = meta.thanos.as_ref().map(|thanos| thanos.files.as_slice()).unwrap_or_default();
    if !files.iter().any(|file| file.rel_path == "index") {
        let reason = "the section thanos does not list the files of the block".to_owned();
        return Err(BlockError::Meta { place: folder.join("meta.json").display().to_string(), reason });
    }
    let missing = |file: &&BlockFile| present.files.get(&*file.rel_path) != Some(&file.size_bytes);
    let put = |file: BlockFile| async move {
        let size = bucket.upload(&format!("{id}/{}", file.rel_path), &folder.join(&file.rel_path)).await?;
        if size == file.size_bytes {
            return Ok(size);
        }
        let reason = format!("{} has {size} bytes, expected {}", file.rel_path, file.size_bytes);
        Err(BlockError::Meta { place: folder.display().to_string(), reason })
    };
    let segments: Vec<BlockFile> =
        files.iter().filter(|file| file.rel_path.starts_with("chunks/")).filter(missing).cloned().collect();
    let index: Vec<BlockFile> = files.iter().filter(|file| file.rel_path == "index").filter(missing).cloned().collect();
    let mut written = 0;
    for group in [segments, index] {
        let sizes = stream::iter(group.into_iter().map(put)).buffer_unordered(concurrency.max(1));
        written += sizes.try_fold(0, |sum, size| async move { Ok(sum + size) }).await?;
    }
    let json = meta.to_json();
    written += json.len() as u64;
    let key = format!("{id}/meta.json");
    bucket.put(&key, json.into()).await?;
    // A compactor deletes files without `meta.json` after two days, and this upload may have been interrupted for that long.
    let objects = bucket.list(&id.to_string()).await?;
    let is_there = |file: &BlockFile| {
        file.rel_path == "meta.json"
            || objects
                .iter()
                .any(|object| object.size == file.size_bytes && object.key == format!("{id}/{}", file.rel_path))
    };
    if let Some(gone) = files.iter().find(|file| !is_there(file)) {
        bucket.delete(&key).await?;
        return Err(BlockError::Vanished { block: id, file: gone.rel_path.clone() });
    }
    bucket.block_uploaded();
    Ok(written)
}
