//! Trace sampling.

use opentelemetry::trace::{Link, SpanKind, TraceId};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::trace::{Sampler, SamplingDecision, SamplingResult, ShouldSample};

use crate::spans::Forced;

/// Returns the configured sampler. The default follows the decision of the caller, and samples a fraction of the traces that start here.
pub(super) fn of(kind: &str, param: &str) -> Result<Forcible, String> {
    let ratio = || match param {
        "" => Ok(1.0),
        text => text.parse::<f64>().map_err(|_| format!("sampler_param {text:?} is not a number, for example 0.1")),
    };
    let parent = |inner: Sampler| Sampler::ParentBased(Box::new(inner));
    Ok(Forcible(match kind.to_ascii_lowercase().as_str() {
        "alwayssample" => Sampler::AlwaysOn,
        "neversample" => Sampler::AlwaysOff,
        "traceidratiobased" | "probabilistic" => Sampler::TraceIdRatioBased(ratio()?),
        "parentbasedalwayssample" => parent(Sampler::AlwaysOn),
        "parentbasedneversample" => parent(Sampler::AlwaysOff),
        "" | "parentbasedtraceidratiobased" | "parentbasedtraceidratio" | "parentbased" => {
            parent(Sampler::TraceIdRatioBased(ratio()?))
        }
        other => return Err(format!("sampler_type {other:?} is not known")),
    }))
}

/// Wraps a sampler so that explicitly requested traces are always sampled.
#[derive(Debug, Clone)]
pub(super) struct Forcible(Sampler);

impl ShouldSample for Forcible {
    fn should_sample(
        &self,
        parent: Option<&Context>,
        trace_id: TraceId,
        name: &str,
        kind: &SpanKind,
        attributes: &[KeyValue],
        links: &[Link],
    ) -> SamplingResult {
        let mut result = self.0.should_sample(parent, trace_id, name, kind, attributes, links);
        if parent.is_some_and(|context| context.get::<Forced>().is_some()) {
            result.decision = SamplingDecision::RecordAndSample;
        }
        result
    }
}
