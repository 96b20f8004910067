//! The decoders without a journal, for fuzz targets.

use crate::intake::{Intake, Rules};
use crate::metrics::Metrics;
use crate::senders::Sender;
use crate::{Config, otlp, remote_write};
use bytes::Bytes;
use farview_journal::Batch;
use std::sync::Arc;

/// The decoders of a receiver with 16 MiB for each request.
pub struct Decoders {
    rules: Arc<Rules>,
    otlp: crate::config::OtlpFlags,
}

impl Decoders {
    /// Creates the decoders.
    ///
    /// # Errors
    /// If the flags that it uses are not valid.
    pub fn new() -> anyhow::Result<Self> {
        let flags = ["--farview.write-memory=16MiB", "--tsdb.max-exemplars=1", "--tsdb.out-of-order.time-window=100y"];
        let config = farview_config::parse::<Config>(flags.map(str::to_owned).to_vec())?;
        let rules = crate::app::rules(
            config.tenants,
            &config.write,
            &config.limits,
            &Metrics::register(&mut Default::default()),
        )?;
        Ok(Self { rules: Arc::new(rules), otlp: config.otlp })
    }

    /// Decodes a body as remote write 1.0, 2.0, OTLP or OTLP in JSON, for the formats 0 to 3. Returns the records, unless it is refused.
    pub fn decode(&self, format: u8, body: &[u8]) -> Option<Vec<u8>> {
        let sender = Sender { tenant: "t".to_owned(), ..Sender::default() };
        let memory = self.rules.memory.request().ok()?;
        let mut intake = Intake::new(Arc::clone(&self.rules), Arc::default(), sender, farview_facts::now(), memory);
        let body = Bytes::copy_from_slice(body);
        match format % 4 {
            0 => remote_write::decode(remote_write::Version::V1, &body, &mut intake),
            1 => remote_write::decode(remote_write::Version::V2, &body, &mut intake),
            2 => otlp::decode(otlp::Format::Protobuf, &body, &self.otlp, &mut intake),
            _ => otlp::decode(otlp::Format::Json, &body, &self.otlp, &mut intake),
        }
        .ok()?;
        let records = |batch: Batch| batch.parts.into_iter().flat_map(|part| part.records()).chain([batch.records]);
        Some(intake.finish().ok()?.take_batches().into_values().flat_map(records).flatten().collect())
    }
}
