//! Reads from a server with Prometheus' remote read.

use super::spool::Spool;
use farview_httpclient::HttpClientConfig;
use farview_model::{Budget, Labels, Matcher, TimeRange};
use farview_prometheus::{Prometheus, ReadRequest};
use std::time::Duration;
use tokio::time::timeout;
use url::Url;

/// Maximum time without an answer.
const SILENCE: Duration = Duration::from_mins(10);
/// Maximum memory for the answer of a server that cannot stream it, in bytes.
const MAX_BUFFERED_BYTES: u64 = 1 << 30;

pub(super) struct Server(Prometheus);

impl Server {
    pub(super) fn new(base: Url, client: HttpClientConfig) -> anyhow::Result<Self> {
        Ok(Self(Prometheus::new(base, client)?))
    }

    pub(super) fn identity(&self) -> String {
        self.0.base().to_string()
    }

    pub(super) async fn read(&self, matchers: &[Matcher], range: TimeRange, spool: &mut Spool) -> anyhow::Result<()> {
        let budget =
            Budget::root("for an answer that is not streamed (use a shorter --block-duration)", MAX_BUFFERED_BYTES);
        let request =
            ReadRequest { matchers: matchers.to_vec(), range, hints: None, external: Labels::empty(), budget };
        let mut answer = timeout(SILENCE, self.0.remote_read(request)).await??;
        while let Some(series) = timeout(SILENCE, answer.next()).await?? {
            series.iter().try_for_each(|one| spool.add(&one.labels, &one.chunks))?;
        }
        Ok(())
    }
}
