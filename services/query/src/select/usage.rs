//! Records which metrics requests use.
//!
//! A query service stores no data, and sees only its share of the requests. It therefore exposes the recent uses as a
//! metric. Once that is scraped, every query service can read the uses of all others, also after a restart.

use farview_model::time::unix_millis;
use farview_model::{METRIC_NAME, MatchOp, Matcher};
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::{MetricType, gauge::ConstGauge};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Time for which a use is exposed, ms. A shorter interruption of the scrapes loses no use.
pub(crate) const EXPOSED_FOR: i64 = 86_400_000;
/// Time after which a metric counts as unused, ms.
pub(crate) const PERIOD: i64 = 30 * 86_400_000;
/// The metric with the uses, and its label.
pub(crate) const USED: (&str, &str) = ("farview_query_metric_used", "metric");
/// The metric that tells whether [`USED`] has all uses.
pub(crate) const COMPLETE: &str = "farview_query_metric_usage_complete";
/// Distinguishes a regular expression from a name.
pub(crate) const PATTERN: &str = "=~";
/// Maximum size of a recorded name or regular expression, in bytes.
const MAX_NAME_BYTES: usize = 2_000;

/// Returns a matcher for all names. A selector with it surveys metrics and does not use them.
pub(crate) fn survey() -> Option<Matcher> {
    Matcher::new(MatchOp::Regex, METRIC_NAME, ".+").ok()
}

/// Returns the names and regular expressions by which a selector chooses metrics.
pub(crate) fn names_in(matchers: &[Matcher]) -> Vec<String> {
    let mut names = Vec::new();
    for matcher in matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME) {
        match (matcher.op(), matcher.value(), matcher.set_matches()) {
            (MatchOp::Regex, ".+" | ".*", _) => return Vec::new(),
            (MatchOp::Equal, name, _) => names.push(name.to_owned()),
            (MatchOp::Regex, _, Some(all)) => names.extend_from_slice(all),
            (MatchOp::Regex, pattern, None) => names.push(format!("{PATTERN}{pattern}")),
            (MatchOp::NotEqual | MatchOp::NotRegex, ..) => {}
        }
    }
    names
}

/// The uses that this process has seen. Cheap to clone. Times are Unix ms.
#[derive(Debug, Clone)]
pub(crate) struct Usage {
    /// `--query.max-used-metrics`
    limit: usize,
    started: i64,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// Time of the last use, by tenant and name. The tenant is empty unless tenancy is enforced.
    used: BTreeMap<(String, String), i64>,
    /// Last time at which a use could not be recorded.
    lost: Option<i64>,
    /// Last time at which old uses were removed.
    cleaned: i64,
}

impl Usage {
    pub(crate) fn new(limit: usize, now: i64) -> Self {
        Self { limit, started: now, state: Arc::default() }
    }

    /// Records the metrics of a selector.
    pub(crate) fn record(&self, tenant: &str, matchers: &[Matcher], now: i64) {
        let names = names_in(matchers);
        let mut state = self.state.lock();
        if now - state.cleaned > EXPOSED_FOR {
            state.used.retain(|_, last| now - *last <= PERIOD);
            state.cleaned = now;
        }
        for name in names {
            let fits = tenant.len() + name.len() <= MAX_NAME_BYTES;
            let key = (tenant.to_owned(), name);
            if fits && (state.used.len() < self.limit || state.used.contains_key(&key)) {
                state.used.insert(key, now);
            } else {
                state.lost = Some(now);
            }
        }
    }

    /// Returns the names that a tenant has used since a time.
    pub(crate) fn used_since(&self, tenant: &str, since: i64) -> Vec<String> {
        let state = self.state.lock();
        let recent = state.used.iter().filter(|((user, _), last)| user == tenant && **last >= since);
        recent.map(|((_, name), _)| name.clone()).collect()
    }

    /// Returns the time since which all uses are known. `scraped` are the values of [`COMPLETE`], the oldest first.
    pub(crate) fn known_since(&self, scraped: &[(i64, f64)], now: i64) -> i64 {
        if self.limit == 0 {
            return now;
        }
        let mut since = self.started;
        for &(t, complete) in scraped.iter().rev() {
            if t < since - EXPOSED_FOR {
                break;
            }
            if complete < 1.0 {
                since = t;
                break;
            }
            since = since.min(t);
        }
        since.max(self.state.lock().lost.unwrap_or(since)).clamp(now - PERIOD, now)
    }
}

impl Collector for Usage {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let since = unix_millis(farview_host::now()) - EXPOSED_FOR;
        let is_complete = self.state.lock().lost.is_none_or(|lost| lost < since);
        let help = "Whether all metrics that were used in the last day are recorded (--query.max-used-metrics).";
        ConstGauge::new(i64::from(is_complete)).encode(encoder.encode_descriptor(
            COMPLETE,
            help,
            None,
            MetricType::Gauge,
        )?)?;
        let help = "Names of metrics, or regular expressions after =~, that requests have used in the last day.";
        let mut family = encoder.encode_descriptor(USED.0, help, None, MetricType::Gauge)?;
        for name in self.used_since("", since) {
            ConstGauge::new(1i64).encode(family.encode_family(&[(USED.1, name)])?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    #[test]
    fn scraped_uses_extend_the_known_time_up_to_a_gap_or_a_loss() {
        let usage = Usage::new(1, 99 * DAY);
        let since = |value: fn(i64) -> Option<f64>| {
            let scraped: Vec<_> = (60..100).filter_map(|day| Some((day * DAY, value(day)?))).collect();
            usage.known_since(&scraped, 100 * DAY) / DAY
        };
        assert_eq!(since(|_| None), 99);
        assert_eq!(since(|_| Some(1.0)), 70);
        assert_eq!(since(|day| (day != 80).then_some(1.0)), 81);
        assert_eq!(since(|day| Some(f64::from(day != 90))), 90);
    }

    #[test]
    fn a_full_record_shortens_the_known_time_until_old_uses_expire() {
        let usage = Usage::new(1, 0);
        for (name, day) in [("a", 1), ("a", 2), ("b", 20), ("c", 40)] {
            usage.record("team", &[Matcher::equal(METRIC_NAME, name)], day * DAY);
        }
        assert_eq!(usage.known_since(&[], 41 * DAY), 20 * DAY);
        assert_eq!(usage.used_since("team", 0), ["c"]);
        assert!(usage.used_since("other", 0).is_empty());
    }
}
