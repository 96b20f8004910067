//! Reads from a server with Prometheus' remote read.

use super::writer::Writer;
use super::{Transient, wait};
use farview_httpclient::HttpClientConfig;
use farview_model::ErrorKind;
use farview_model::{Budget, Labels, Matcher, TimeRange};
use farview_prometheus::{Prometheus, ReadRequest};
use url::Url;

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

    pub(super) fn read(&self, matchers: &[Matcher], range: TimeRange, writer: &mut Writer<'_>) -> anyhow::Result<()> {
        let budget =
            Budget::root("for an answer that is not streamed (use a shorter --block-duration)", MAX_BUFFERED_BYTES);
        let request =
            ReadRequest { matchers: matchers.to_vec(), range, hints: None, external: Labels::empty(), budget };
        let classify = |kind: ErrorKind, text: String| match kind {
            ErrorKind::Unavailable | ErrorKind::Timeout => Transient(text).into(),
            _ => anyhow::Error::msg(text),
        };
        let mut answer = wait(self.0.remote_read(request))?.map_err(|error| classify(error.kind, error.message))?;
        while let Some(series) = wait(answer.next())?.map_err(|error| classify(error.kind, error.message))? {
            series.iter().try_for_each(|one| writer.spool()?.add(&one.labels, &one.chunks))?;
        }
        Ok(())
    }
}
