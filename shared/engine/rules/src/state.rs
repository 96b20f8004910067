//! The state of a rule between its evaluations.

use crate::alert::ALERT_NAME;
use crate::template::{Environment, Value};
use crate::{AffectedResults, Alert, Alerting, Notification, QueryFn, Rule, Sample};
use farview_model::rules::AlertState;
use farview_model::{ErrorKind, Labels, LabelsBuilder, METRIC_NAME};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

/// The time and the settings of an evaluation.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    /// The evaluation time. The rule's query is evaluated at `t - query_offset`.
    pub t: i64,
    /// The interval of the group.
    pub interval: i64,
    /// The query offset of the group.
    pub query_offset: i64,
    /// Maximum number of series or alerts; 0 for no limit.
    pub limit: usize,
    /// Minimum time before an unchanged alert is sent again.
    pub resend_delay: i64,
    /// The value of `$externalLabels` in templates.
    pub external_labels: &'a Labels,
    /// The value of `$externalURL` in templates.
    pub external_url: &'a str,
}

/// The result of an evaluation.
#[derive(Debug, Clone, Default)]
pub struct Output {
    /// The samples to store, followed by the stale markers of the series that have ended.
    pub samples: Vec<Sample>,
    /// The samples of a recording rule that may be wrong, because data are missing. They must not be stored.
    pub provisional: Vec<Sample>,
    /// The errors of templates. They are also the text of their labels and annotations.
    pub template_errors: Vec<String>,
    /// The number of expanded templates.
    pub template_expansions: u64,
}

/// The reason why an evaluation has no result. The messages begin like those of Prometheus.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// The expression returns a string or a range vector.
    #[error("rule result is not a vector or scalar")]
    NotAVector,
    /// Two results have the same labels.
    #[error("vector contains metrics with the same labelset after applying {0} labels: {1}")]
    SameLabels(&'static str, Labels),
    /// There are more results than the `limit` of the group allows.
    #[error("exceeded limit of {limit} with {count} {unit}")]
    Limit {
        /// The limit.
        limit: usize,
        /// The number of results.
        count: usize,
        /// `series` or `alerts`.
        unit: &'static str,
    },
}

impl EvalError {
    /// Returns the kind of the error.
    pub fn kind(&self) -> ErrorKind {
        if matches!(self, Self::Limit { .. }) { ErrorKind::LimitExceeded } else { ErrorKind::Invalid }
    }
}

/// A rule with its alerts, and the series that it wrote last.
#[derive(Debug, Clone)]
pub struct RuleState {
    pub(crate) rule: Arc<Rule>,
    /// The alerts, including those that were resolved recently.
    pub(crate) alerts: BTreeMap<Labels, Alert>,
    /// Restored alerts that may belong to another rule. They are used if the next result has them.
    pub(crate) candidates: BTreeMap<Labels, Alert>,
    /// Sorted by their bytes.
    pub(crate) series: Vec<Labels>,
    /// The labels that restored alerts may lack.
    pub(crate) unstored: Vec<String>,
}

impl RuleState {
    /// Creates the state of a rule that has not been evaluated.
    pub fn new(rule: Arc<Rule>) -> Self {
        Self { rule, alerts: BTreeMap::new(), candidates: BTreeMap::new(), series: Vec::new(), unstored: Vec::new() }
    }

    /// Returns the rule.
    pub fn rule(&self) -> &Arc<Rule> {
        &self.rule
    }

    /// Returns the pending and firing alerts, sorted by labels.
    pub fn alerts(&self) -> impl Iterator<Item = &Alert> {
        self.alerts.values().filter(|alert| alert.is_active())
    }

    /// Like [`Self::alerts`]. The caller must not change their labels.
    pub fn alerts_mut(&mut self) -> impl Iterator<Item = &mut Alert> {
        self.alerts.values_mut().filter(|alert| alert.is_active())
    }

    /// Returns the alerts that were resolved at or after a time in ms.
    pub fn resolved_since(&self, time: i64) -> impl Iterator<Item = &Alert> {
        self.alerts.values().filter(move |alert| alert.resolved_at >= Some(time))
    }

    /// Lets a resolved alert fire again with its earlier start, because it has ended for lack of data.
    pub fn reopen(&mut self, mut alert: Alert) {
        alert.reopen();
        self.alerts.insert(alert.labels.clone(), alert);
    }

    /// Continues a pending or firing alert that has ended for lack of data, unless it is firing again.
    pub fn take_back(&mut self, mut alert: Alert) {
        if self.fired_since(&alert.labels, i64::MAX).is_none() {
            alert.send_again();
            self.alerts.insert(alert.labels.clone(), alert);
        }
    }

    /// Returns an alert if it is firing, or was resolved at or after a time in ms. Resolved alerts are forgotten after a while.
    pub fn fired_since(&self, labels: &Labels, time: i64) -> Option<&Alert> {
        let alert = self.alerts.get(labels).filter(|alert| alert.fired_at.is_some());
        alert.filter(|alert| alert.resolved_at.is_none_or(|resolved| resolved >= time))
    }

    /// Returns the most severe state of the alerts.
    pub fn state(&self) -> AlertState {
        self.alerts().map(|alert| alert.state).max().unwrap_or(AlertState::Inactive)
    }

    /// Returns the series that the last evaluation wrote. They need stale markers if the rule is deleted.
    pub fn series(&self) -> &[Labels] {
        &self.series
    }

    /// Adds series that get a stale marker unless the next result has them.
    pub fn add_series(&mut self, series: impl IntoIterator<Item = Labels>) {
        self.series.extend(series);
        self.series.sort_unstable_by(|a, b| a.as_bytes().cmp(b.as_bytes()));
        self.series.dedup();
    }

    /// Adds the firing ones of the alerts of another rule. They go on until an evaluation ends them.
    pub fn adopt<'a>(&mut self, alerts: impl Iterator<Item = &'a Alert>) {
        let firing = alerts.filter(|alert| alert.state == AlertState::Firing);
        self.alerts.extend(firing.map(|alert| (alert.labels.clone(), alert.clone())));
    }

    /// Applies the result of the rule's query. `query` evaluates the queries of templates, once for each text.
    ///
    /// # Errors
    /// [`EvalError`] if the result cannot be used. As in Prometheus, a rule that exceeds its limit loses all of its alerts.
    pub fn evaluate(
        &mut self,
        cx: &Context<'_>,
        result: Vec<Sample>,
        query: &mut QueryFn<'_>,
    ) -> Result<Output, EvalError> {
        self.evaluate_partly(cx, result, &AffectedResults::default(), query)
    }

    /// Like [`RuleState::evaluate`], while data are missing. An alert that `affected` affects may begin, but does not end. Such a series is neither
    /// recorded nor marked stale.
    ///
    /// # Errors
    /// The same as for [`RuleState::evaluate`].
    pub fn evaluate_partly(
        &mut self,
        cx: &Context<'_>,
        result: Vec<Sample>,
        affected: &AffectedResults,
        query: &mut QueryFn<'_>,
    ) -> Result<Output, EvalError> {
        let rule = Arc::clone(&self.rule);
        let Some(alerting) = &rule.alerting else { return self.record(cx, result, affected) };
        let mut expander = Expander::new(alerting, cx, query);
        let mut found = BTreeMap::new();
        for sample in result {
            let data = Value::alert_data(&sample, cx);
            let mut labels = LabelsBuilder::new(&sample.labels);
            labels.delete(METRIC_NAME);
            for (name, text) in &rule.labels {
                labels.set(name, &expander.expand(text, &data));
            }
            let labels = labels.set(ALERT_NAME, &rule.name).build();
            let alert = Alert::pending(labels.clone(), expander.annotations(&data), sample.value, cx.t);
            if let Some(same) = found.insert(labels, alert) {
                return Err(EvalError::SameLabels("alert", same.labels));
            }
        }

        self.identify_restored(found.keys());
        let markers = self.remove_uncertain(cx, |labels| !found.contains_key(labels) && !affected.affects(labels));
        self.alerts.retain(|labels, alert| {
            if found.contains_key(labels) {
                true
            } else if alert.is_active() && affected.affects(labels) {
                alert.note_absence(affected, cx.t);
                true
            } else {
                alert.lapses(alerting, cx.t)
            }
        });
        let mut candidates = std::mem::take(&mut self.candidates);
        for (labels, mut alert) in found {
            let known = self.alerts.remove(&labels).filter(Alert::is_active).or_else(|| candidates.remove(&labels));
            if let Some(mut known) = known {
                (known.value, known.annotations, known.is_restored) = (alert.value, alert.annotations, false);
                known.is_uncertain = false;
                known.note_presence(affected, cx.t);
                alert = known;
            }
            alert.holds(alerting, cx.t);
            self.alerts.insert(labels, alert);
        }
        for (labels, alert) in &mut self.alerts {
            let sources = Vec::from_iter(affected.sources_of(labels)).join(", ");
            alert.set_missing(Some(sources).filter(|text| !text.is_empty() && alert.is_active()), alerting);
        }
        if let Err(error) = check_limit(cx, self.alerts().count(), "alerts") {
            self.alerts.clear();
            return Err(error);
        }
        let mut samples = self.alert_samples(cx);
        samples.extend(markers);
        Ok(Output { samples, ..expander.output })
    }

    /// Takes the place of [`RuleState::evaluate`] if the query has failed or its result is incomplete. Alerts keep their state, and their
    /// series go on. A recording rule writes nothing.
    pub fn abort(&mut self, cx: &Context<'_>) -> Output {
        let samples = if self.rule.alerting.is_some() { self.alert_samples(cx) } else { Vec::new() };
        Output { samples, ..Output::default() }
    }

    /// Returns the samples that a restore needs in addition to those of an evaluation. Prometheus does not have these series.
    pub fn details(&self, cx: &Context<'_>) -> Vec<Sample> {
        let Some(alerting) = &self.rule.alerting else { return Vec::new() };
        self.alerts().flat_map(|alert| alert.details(alerting, cx)).collect()
    }

    /// Returns the alerts that have changed, or that were last sent longer ago than the resend delay. They count as sent.
    pub fn notifications(&mut self, cx: &Context<'_>) -> Vec<Notification> {
        self.alerts.values_mut().filter_map(|alert| alert.due_notification(cx)).collect()
    }

    /// Returns all firing alerts, whether they are due or not.
    pub fn firing(&self, cx: &Context<'_>) -> Vec<Notification> {
        self.alerts().filter_map(|alert| alert.notification(cx)).collect()
    }

    fn record(
        &mut self,
        cx: &Context<'_>,
        mut samples: Vec<Sample>,
        affected: &AffectedResults,
    ) -> Result<Output, EvalError> {
        let rule = &self.rule;
        let pairs = rule.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let added = Labels::from_pairs(pairs.chain([(METRIC_NAME, rule.name.as_str())]));
        let removes = rule.labels.values().any(String::is_empty);
        for sample in &mut samples {
            sample.t = cx.t - cx.query_offset;
            sample.labels = sample.labels.with(&added);
            if removes {
                sample.labels = sample.labels.without(|name| rule.labels.get(name).is_some_and(String::is_empty));
            }
        }
        samples.sort_unstable_by(|a, b| a.labels.as_bytes().cmp(b.labels.as_bytes()));
        if let Some(pair) = samples.windows(2).find(|pair| pair[0].labels == pair[1].labels) {
            return Err(EvalError::SameLabels("rule", pair[0].labels.clone()));
        }
        check_limit(cx, samples.len(), "series")?;
        let provisional = samples.extract_if(.., |sample| affected.affects(&sample.labels)).collect();
        let waiting: Vec<Labels> = self.series.extract_if(.., |labels| affected.affects(labels)).collect();
        self.add_stale_markers(cx, &mut samples);
        if !waiting.is_empty() {
            self.add_series(waiting);
        }
        Ok(Output { samples, provisional, ..Output::default() })
    }

    fn alert_samples(&mut self, cx: &Context<'_>) -> Vec<Sample> {
        let mut samples: Vec<Sample> =
            self.alerts().flat_map(|alert| alert.samples(&self.rule, cx.t - cx.query_offset)).collect();
        samples.sort_unstable_by(|a, b| a.labels.as_bytes().cmp(b.labels.as_bytes()));
        // Alerts that differ only in a label `alertstate` of their own have the same series.
        samples.dedup_by(|a, b| a.labels == b.labels);
        self.add_stale_markers(cx, &mut samples);
        samples
    }

    /// Appends stale markers for the previous series that `samples` lack. The samples must be sorted by the bytes of their labels.
    fn add_stale_markers(&mut self, cx: &Context<'_>, samples: &mut Vec<Sample>) {
        if self.series.iter().eq(samples.iter().map(|sample| &sample.labels)) {
            return;
        }
        let previous =
            std::mem::replace(&mut self.series, samples.iter().map(|sample| sample.labels.clone()).collect());
        let has_ended =
            |labels: &Labels| self.series.binary_search_by(|one| one.as_bytes().cmp(labels.as_bytes())).is_err();
        samples
            .extend(previous.into_iter().filter(has_ended).map(|labels| Sample::stale(labels, cx.t - cx.query_offset)));
    }
}

fn check_limit(cx: &Context<'_>, count: usize, unit: &'static str) -> Result<(), EvalError> {
    if cx.limit > 0 && count > cx.limit { Err(EvalError::Limit { limit: cx.limit, count, unit }) } else { Ok(()) }
}

/// Size up to which each alert gets its labels and annotations, in bytes.
const SHORT_TEXT_BYTES: usize = 4 << 10;
/// Maximum size of the rest of longer texts, for all alerts of a rule, in bytes. Further alerts fire with an error as their text.
const MAX_LONG_BYTES: usize = 16 << 20;

/// Expands the templates of a rule for one evaluation.
pub(crate) struct Expander<'a, 'q> {
    rule: &'a Alerting,
    environment: Environment<'a, 'q>,
    output: Output,
    /// The size of all texts beyond [`SHORT_TEXT_BYTES`].
    long_bytes: usize,
}

impl<'a, 'q> Expander<'a, 'q> {
    pub(crate) fn new(rule: &'a Alerting, cx: &Context<'a>, query: &'a mut QueryFn<'q>) -> Self {
        Self {
            rule,
            environment: Environment::new(cx.t, cx.external_url, query),
            output: Output::default(),
            long_bytes: 0,
        }
    }

    fn expand(&mut self, text: &str, data: &Value) -> String {
        let Some(template) = self.rule.templates.get(text) else { return text.to_owned() };
        self.output.template_expansions += 1;
        let expanded = template.expand(data, &mut self.environment).map_err(|error| error.to_string());
        let within_limit = expanded.and_then(|text| {
            self.long_bytes += text.len().saturating_sub(SHORT_TEXT_BYTES);
            let fits = text.len() <= SHORT_TEXT_BYTES || self.long_bytes <= MAX_LONG_BYTES;
            fits.then_some(text).ok_or_else(|| "the long texts of all alerts of this rule exceed 16 MiB".to_owned())
        });
        within_limit.unwrap_or_else(|error| {
            let error = format!("error executing template {}: {error}", template.name());
            let text = format!("<error expanding template: {error}>");
            self.output.template_errors.push(error);
            text
        })
    }

    pub(crate) fn annotations(&mut self, data: &Value) -> BTreeMap<String, String> {
        self.rule.annotations.iter().map(|(name, text)| (name.clone(), self.expand(text, data))).collect()
    }
}

/// Returns the states for the rules after a reload, and the old states that no rule has taken.
///
/// As in Prometheus, a rule takes the state of the first old rule with the same name and labels.
pub fn carry_over(old: Vec<RuleState>, rules: &[Arc<Rule>]) -> (Vec<RuleState>, Vec<RuleState>) {
    type Key<'a> = (&'a str, &'a BTreeMap<String, String>, bool);
    fn key(rule: &Rule) -> Key<'_> {
        (&rule.name, &rule.labels, rule.alerting.is_some())
    }
    let mut free: HashMap<Key<'_>, VecDeque<usize>> = HashMap::new();
    for (index, rule) in rules.iter().enumerate() {
        free.entry(key(rule)).or_default().push_back(index);
    }
    let places: Vec<Option<usize>> = old.iter().map(|state| free.get_mut(&key(&state.rule))?.pop_front()).collect();
    let mut states: Vec<RuleState> = rules.iter().cloned().map(RuleState::new).collect();
    let mut left = Vec::new();
    for (state, place) in old.into_iter().zip(places) {
        match place {
            Some(index) => states[index] = RuleState { rule: Arc::clone(&rules[index]), ..state },
            None => left.push(state),
        }
    }
    (states, left)
}
