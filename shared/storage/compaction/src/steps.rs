//! The `meta.json` of downsampled blocks.

use crate::Written;
use farview_block::{BlockFile, BlockId, BlockMeta, Source};

/// Creates `meta.json` for the result of [`downsample`](crate::downsample()), with the same fields as Thanos. `upload_time` is in RFC 3339 format.
pub fn describe_downsampled(
    input: &BlockMeta,
    id: BlockId,
    resolution: i64,
    written: &Written,
    upload_time: String,
) -> BlockMeta {
    let mut meta = BlockMeta { ulid: id, stats: written.stats.clone(), ..input.clone() };
    let thanos = meta.thanos.get_or_insert_default();
    thanos.downsample.resolution = resolution;
    thanos.source = Source("compactor".to_owned());
    thanos.set_files(written.files.iter().cloned().chain([BlockFile::meta_json()]).collect());
    thanos.index_stats = written.index_stats.clone();
    thanos.upload_time = Some(upload_time);
    meta
}
