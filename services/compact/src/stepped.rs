//! A compactor without a server and without loops, for simulations.

use crate::config::Config;
use crate::members::Members;
use crate::service::Service;
use farview_bootstrap::Process;
use farview_objstore::Bucket;

/// A compactor that works only when it is told to.
pub struct SteppedCompactor(Service);

impl SteppedCompactor {
    /// Creates a compactor for `bucket` instead of the configured one. The bucket must support conditional writes.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn new(config: &Config, bucket: Bucket) -> anyhow::Result<Self> {
        let service = crate::app::service(config, &Process::for_test("compact"), bucket, Members::alone())?;
        service.blocks.storage.set_atomic(true);
        service.rollups.storage.set_atomic(true);
        Ok(Self(service))
    }

    /// Marks the blocks that are older than their retention.
    ///
    /// # Errors
    /// If the bucket cannot be listed.
    pub async fn expire(&self) -> anyhow::Result<()> {
        self.0.expire().await.map(drop)
    }

    /// Does everything that is due.
    ///
    /// # Errors
    /// If something has failed, or an operator has to resolve a problem.
    pub async fn pass(&self) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.0.pass().await?,
            "some blocks could not be processed: {:?}",
            self.0.blocks.status.problems()
        );
        Ok(())
    }
}
