//! Annotations for results that the stored data cannot give exactly.

use crate::annotations::Annotations;
use crate::ast::Span;
use farview_model::Samples;
use farview_model::downsampled::{needs_raw_samples, sufficient_resolution};

/// A selector and the function that encloses it.
pub(super) struct ResolutionCheck {
    pub(super) func: String,
    /// Range of the selector, in ms; 0 for an instant selector.
    pub(super) range: i64,
    pub(super) span: Span,
}

/// Returns whether a function would be wrong if the samples were those of two servers, and they look like that. A counter is wrong only if
/// the two disagree, because each decrease counts as a reset.
fn has_two_senders(func: &str, samples: &Samples) -> bool {
    match func {
        "count_over_time" | "sum_over_time" => samples.runs_of_two_servers().next().is_some(),
        "rate" | "irate" | "increase" | "resets" => {
            samples.runs_of_two_servers().any(|values| values.array_windows().filter(|[a, b]| b < a).count() > 1)
        }
        _ => false,
    }
}

impl ResolutionCheck {
    /// Adds the annotations for the samples of one series.
    pub(super) fn annotate(&self, to: &Annotations, samples: &Samples) {
        let Self { func, range, span } = self;
        if samples.may_have_two_servers
            && let Some(text) = Samples::two_servers_info(func)
        {
            to.info(*span, text);
        }
        if has_two_senders(func, samples) {
            let text = "the samples of a series alternate between two rhythms; if two servers write it, give them a replica label";
            to.info(*span, format!("{func} may be too high, because {text}"));
        }
        let Some(coarsest) = samples.windows.iter().map(|window| window.resolution).max() else { return };
        if coarsest > sufficient_resolution(func, *range) {
            let need = if needs_raw_samples(func) { "raw samples" } else { "a longer range or finer data" };
            let minutes = coarsest / 60_000;
            to.warn(
                *span,
                format!(
                    "{func} needs {need}, and is not accurate where the data have a resolution of {minutes} minutes"
                ),
            );
        }
        let adds_samples = matches!(func.as_str(), "sum_over_time" | "count_over_time" | "avg_over_time");
        let is_of_counter = matches!(func.as_str(), "rate" | "irate" | "increase");
        let uncertain = samples.windows.iter().find(|window| window.is_uncertain);
        if is_of_counter && uncertain.is_some_and(|window| window.has_deltas) {
            to.warn(*span, format!("{func} may be too low where late deltas overlap a window of downsampled data"));
        } else if uncertain.is_some() && (adds_samples || is_of_counter) {
            let cause = "late samples, or those of another replica or receiver, overlap a window of downsampled data";
            to.info(*span, format!("{func} is an estimate where {cause}"));
        }
        // These functions treat NaN in the same way in all resolutions.
        let is_exact = adds_samples || matches!(func.as_str(), "min" | "max" | "min_over_time" | "max_over_time");
        let is_window = |t: &i64| samples.windows.binary_search_by_key(t, |window| window.t).is_ok();
        if !is_exact && samples.timestamps.iter().zip(&samples.values).any(|(t, value)| value.is_nan() && is_window(t))
        {
            let text = "a window of downsampled data is NaN if one of its samples is; min_over_time and max_over_time show the others";
            to.info(*span, text);
        }
    }
}
