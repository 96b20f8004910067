//! Reads from the export API of VictoriaMetrics, which answers with a line of JSON for each part of a series.

use super::spool::Spool;
use super::writer::Writer;
use super::{Transient, wait};
use anyhow::{Context, bail, ensure};
use farview_httpclient::{HttpClient, HttpClientConfig, describe, root_cause};
use farview_model::{Labels, Matcher, STALE_NAN_BITS, TimeRange};
use farview_prometheus::{seconds, selector};
use serde::Deserialize;
use url::Url;

const MAX_SAMPLES_PER_LINE: usize = 10_080;
const MAX_LINE_BYTES: usize = 64 << 20;

#[derive(Deserialize)]
struct Line {
    metric: Labels,
    values: Vec<serde_json::Value>,
    timestamps: Vec<i64>,
}

pub(super) struct Server {
    url: Url,
    client: HttpClient,
}

/// VictoriaMetrics stores no other NaN than stale markers, and writes them as `null`.
fn float(value: &serde_json::Value) -> Option<f64> {
    value
        .as_f64()
        .or_else(|| value.as_str()?.parse().ok())
        .or(value.is_null().then_some(f64::from_bits(STALE_NAN_BITS)))
}

fn add(line: &[u8], spool: &mut Spool) -> anyhow::Result<()> {
    let invalid = || {
        format!(
            "VictoriaMetrics has sent {:?} instead of a series",
            String::from_utf8_lossy(&line[..line.len().min(300)])
        )
    };
    let Line { metric, values, timestamps } = serde_json::from_slice(line).with_context(invalid)?;
    let floats: Option<Vec<_>> =
        timestamps.iter().zip(&values).map(|(time, value)| Some((*time, float(value)?))).collect();
    spool.add_floats(&metric, floats.filter(|_| values.len() == timestamps.len()).with_context(invalid)?)
}

impl Server {
    pub(super) fn new(mut url: Url, client: HttpClientConfig) -> anyhow::Result<Self> {
        let client = HttpClient::new(client.with_user_of(&mut url))?;
        url.set_path(&format!("{}/api/v1/export", url.path().trim_end_matches('/')));
        Ok(Self { url, client })
    }

    pub(super) fn identity(&self) -> String {
        self.url.to_string()
    }

    pub(super) fn read(&self, matchers: &[Matcher], window: TimeRange, writer: &mut Writer<'_>) -> anyhow::Result<()> {
        // The times pass through floats, so the range has a margin. A cluster must not answer without one of its nodes.
        let form = [
            ("match[]", selector(matchers)),
            ("start", seconds(window.mint.saturating_sub(2).max(0))),
            ("end", seconds(window.maxt.saturating_add(2))),
            ("max_rows_per_line", MAX_SAMPLES_PER_LINE.to_string()),
            ("deny_partial_response", "1".to_owned()),
        ];
        // Compression would take more time than it saves in a local network.
        let request = self
            .client
            .request(reqwest::Method::POST, self.url.clone())
            .header("Accept-Encoding", "identity")
            .form(&form);
        let place = farview_config::redact_url(self.url.as_str());
        let mut response = wait(self.client.send(request))?.map_err(|error| Transient(format!("{place}: {error}")))?;
        let status = response.status();
        if !status.is_success() {
            let text = format!("{place} answered {}", wait(describe(response))?);
            if status.is_server_error() || status == reqwest::StatusCode::TOO_MANY_REQUESTS {
                bail!(Transient(text));
            }
            bail!(text);
        }
        let mut line = Vec::new();
        while let Some(piece) =
            wait(response.chunk())?.map_err(|error| Transient(format!("{place}: {}", root_cause(&error))))?
        {
            for part in piece.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                ensure!(line.len() <= MAX_LINE_BYTES, "{place} has sent a line of more than {MAX_LINE_BYTES} bytes");
                if part.ends_with(b"\n") {
                    add(&line, writer.spool()?)?;
                    line.clear();
                }
            }
        }
        ensure!(line.is_empty(), "the response of {place} ends within a line: {:.300}", String::from_utf8_lossy(&line));
        Ok(())
    }
}
