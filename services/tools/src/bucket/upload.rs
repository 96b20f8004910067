//! `upload-blocks`: uploads the blocks of a folder to a bucket.

use super::{BucketFlags, label};
use clap::Args;
use farview_block::{
    BlockId, BlockMeta, Holders, Inventory, Provenance, Shipper, ShipperConfig, ShipperMetrics, Source, deletions,
};
use farview_bootstrap::Tool;
use farview_bootstrap::progress;
use farview_config::{Error, Flags};
use farview_model::{Deletion, Labels};
use farview_objstore::Bucket;
use farview_telemetry::logs::LogFlags;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

/// Interval for updating the progress bar.
const SHOWN_EVERY: Duration = Duration::from_millis(200);

/// Flags of `upload-blocks`.
#[derive(Debug, Args)]
pub(crate) struct UploadBlocks {
    #[command(flatten)]
    bucket: BucketFlags,
    /// Folder with the blocks.
    #[arg(long = "path", default_value = "./data")]
    path: PathBuf,
    /// External label to add to the blocks, as key="value". Repeatable.
    #[arg(long = "label", value_name = "LABEL", value_parser = label)]
    labels: Vec<(String, String)>,
    /// Also upload blocks that Prometheus has compacted.
    #[arg(long = "shipper.upload-compacted")]
    upload_compacted: bool,
    /// Number of files of a block to upload concurrently.
    #[arg(long = "shipper.upload-concurrency", default_value_t = 5)]
    concurrency: usize,
    /// Before uploading, re-encode blocks with chunks that Thanos' store and compactor cannot read. Start timestamps are lost.
    #[arg(long = "shipper.reencode-chunks")]
    reencode_chunks: bool,
}

impl Flags for UploadBlocks {
    const SERVICE: &'static str = "tools-bucket-upload-blocks";
    const ABOUT: &'static str = "Uploads the blocks of a folder to a bucket.";

    fn validate(&self) -> Result<(), Error> {
        if self.labels.is_empty() {
            return Err(Error::Usage(
                "--label is not set: blocks need external labels that identify their source".to_owned(),
            ));
        }
        self.bucket.validate()
    }
}

impl AsRef<LogFlags> for UploadBlocks {
    fn as_ref(&self) -> &LogFlags {
        self.bucket.as_ref()
    }
}

impl Tool for UploadBlocks {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let bucket = self.bucket.create()?;
        let config = ShipperConfig {
            folder: self.path.clone(),
            // A state file in the folder belongs to a sidecar and refers to its bucket.
            state_file: None,
            upload_compacted: self.upload_compacted,
            allow_out_of_order: false,
            skip_corrupted: false,
            concurrency: self.concurrency,
            hash: false,
            reencode: self.reencode_chunks,
            source: Source(Source::BUCKET_UPLOAD.to_owned()),
        };
        let metrics = ShipperMetrics::default();
        let mut shipper = Shipper::new(bucket.clone(), config, metrics.clone());
        let labels = Labels::from_pairs(self.labels);
        let bar = progress::bar(0, "uploading");
        let shown = async {
            loop {
                tokio::time::sleep(SHOWN_EVERY).await;
                let (done, left) = metrics.progress();
                bar.set_length(done + left);
                bar.set_position(done);
            }
        };
        let shipped = tokio::select! {
            shipped = shipper.pass(&labels) => shipped?,
            () = shown => unreachable!("the progress loop never ends"),
        };
        bar.finish_and_clear();
        for id in &shipped.uploaded {
            writeln!(out, "{id}: uploaded")?;
        }
        let say = |count| farview_model::number::counted(count, "block");
        if shipped.present > 0 {
            writeln!(out, "{} already in the bucket", say(shipped.present))?;
        }
        if shipped.compacted > 0 {
            let flag = "use --shipper.upload-compacted to include them";
            writeln!(out, "{} skipped because Prometheus has compacted them; {flag}", say(shipped.compacted))?;
        }
        writeln!(out, "{} uploaded", say(shipped.uploaded.len()))?;
        let deletions = deletions_of(&bucket, &shipped.uploaded).await?;
        for id in &deletions {
            writeln!(
                out,
                "the open deletion {id} also removes its series from these blocks; 'farview tools import --from-folder' writes them again"
            )?;
        }
        let has_tombstones = |id: &&BlockId| {
            let file = std::fs::read(self.path.join(format!("{id}/tombstones"))).unwrap_or_default();
            farview_tsdb::Tombstones::decode(&file).is_ok_and(|tombstones| !tombstones.is_empty())
        };
        let revived = Vec::from_iter(shipped.uploaded.iter().filter(has_tombstones));
        for id in &revived {
            writeln!(
                out,
                "{id}: the uploaded block still has series that were deleted in Prometheus; delete them with 'farview tools bucket delete-series'"
            )?;
        }
        let differences = if shipped.present > 0 {
            differences(&self.path, &labels, &Inventory::read(&bucket).await?)
        } else {
            Vec::new()
        };
        for (id, reason) in &differences {
            writeln!(out, "{id}: not uploaded again, although {reason}; use 'farview tools import --from-folder'")?;
        }
        Ok(differences.is_empty() && shipped.compacted == 0 && revived.is_empty() && deletions.is_empty())
    }
}

/// Returns the blocks of a folder that the bucket knows, but does not serve as they are, each with the reason.
fn differences(folder: &std::path::Path, labels: &Labels, inventory: &Inventory) -> Vec<(BlockId, &'static str)> {
    let known: Holders<'_> = inventory.described().map(|(_, block)| &*block.meta).collect();
    let in_use: Holders<'_> = super::blocks_in_use(inventory).collect();
    // A selector with these labels also finds a copy with further ones. A compactor may have removed replica labels.
    let has_labels = |copy: &BlockMeta| {
        let stored = Labels::from_pairs(farview_block::lineage::labels(copy).iter());
        labels.includes(&stored) || stored.includes(labels)
    };
    let compare = |own: BlockMeta| {
        let is_among = |holders: &Holders<'_>, fits: &dyn Fn(&BlockMeta) -> bool| {
            farview_block::lineage::sources(&own).iter().all(|id| holders.of(*id).iter().any(|copy| fits(copy)))
        };
        let reason = if !is_among(&in_use, &|_| true) {
            "its copy in the bucket is marked for deletion"
        } else if !is_among(&in_use, &has_labels) {
            "its copy in the bucket has other labels"
        } else if !is_among(&in_use, &|copy| Provenance::of(copy).deletions.is_subset(&Provenance::of(&own).deletions))
        {
            "series were deleted from its copy in the bucket"
        } else {
            return None;
        };
        is_among(&known, &|_| true).then_some((own.ulid, reason))
    };
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| BlockMeta::read(&entry.path()).ok()).filter_map(compare).collect()
}

/// Returns the IDs of the open deletions that apply to the labels and times of these blocks.
async fn deletions_of(bucket: &Bucket, blocks: &[BlockId]) -> anyhow::Result<Vec<BlockId>> {
    let mut open = deletions::read(bucket, deletions::OPEN, &[]).await?.requests;
    if !open.is_empty() {
        let inventory = Inventory::read(bucket).await?;
        open.retain(|request| {
            let Deletion { matchers, range } = &request.deletion;
            let mut uploaded = blocks.iter().filter_map(|id| inventory.block(*id)).map(|block| &block.meta);
            uploaded.any(|meta| meta.range().overlaps(*range) && meta.external_labels().strip(matchers).is_some())
        });
    }
    Ok(open.into_iter().map(|request| request.id).collect())
}
