//! The loaded rules: when each group is evaluated, by which member, and which rules read the results of others.

mod earlier;

use crate::client::selector_text;
use crate::plan::{Circle, Split, Splitter, Subexpression};
use earlier::without_same_time;
use farview_model::{Labels, METRIC_NAME, MatchOp, Matcher, RelabelConfig, TENANT_LABEL, relabel};
use farview_promql::ast::Expr;
use farview_promql::dependence::{KeptLabels, reaches};
use farview_promql::parse::{Options, parse};
use farview_rules::{ALERTS, ALERTS_FOR_STATE, Group, Rule, Strategy};
use farview_storeapi::RuleInputs;
use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use xxhash_rust::xxh64::xxh64;

/// Maximum time for which results are kept or computed again for their readers, in ms.
pub(crate) const MAX_NEEDED_PAST: i64 = 7 * 3_600_000;
/// The default lookback delta of query services, in ms.
pub(crate) const LOOKBACK: i64 = 5 * 60_000;
/// Maximum age of the missed times that are evaluated before the present, in ms. Older ones become a gap.
pub(crate) const MAX_IN_ORDER: i64 = 3_600_000;

/// The settings that apply to all rule files.
#[derive(Debug, Clone)]
pub(crate) struct Defaults {
    /// In ms.
    pub(crate) interval: i64,
    /// In ms.
    pub(crate) query_offset: i64,
    pub(crate) sharing: bool,
    pub(crate) parse: Options,
    pub(crate) strategy: Strategy,
    /// The names of the ruler's own labels.
    pub(crate) label_names: Vec<String>,
    /// The labels that it has in common with its replicas.
    pub(crate) common_labels: Labels,
    /// The `write_relabel_configs` of each endpoint of remote write.
    pub(crate) relabelling: Vec<Vec<RelabelConfig>>,
}

impl Defaults {
    /// Returns whether relabelling may give results of a rule this name because of their labels.
    fn may_rename(&self, rule: &Rule, name: &str) -> bool {
        rule.alerting.is_none()
            && self.relabelling.iter().any(|rules| relabel::may_name_by_labels(rules, &rule.name, name))
    }

    /// Returns the value of [`RuleEntry::stored`].
    fn stored_rule(&self, rule: &Arc<Rule>) -> Arc<Rule> {
        if rule.alerting.is_some() || self.relabelling.is_empty() {
            return Arc::clone(rule);
        }
        let own = Labels::from_pairs(&rule.labels).with(&Labels::from_pairs([(METRIC_NAME, &rule.name)]));
        let own = self.common_labels.with(&own);
        let sent = self.relabelling.iter().find_map(|rules| relabel(&own, rules)).unwrap_or(own);
        let mut stored = Rule::clone(rule);
        sent.metric_name().clone_into(&mut stored.name);
        // A receiver replaces the tenant.
        stored.labels.retain(|name, value| name != TENANT_LABEL && sent.get(name).unwrap_or_default() == value);
        if stored == **rule { Arc::clone(rule) } else { Arc::new(stored) }
    }
}

/// The evaluation times of a group, in ms. They do not depend on its file or on the member that evaluates it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Schedule {
    pub(crate) interval: i64,
    phase: i64,
}

impl Schedule {
    /// Returns the last evaluation time up to `t`.
    pub(crate) fn latest(self, t: i64) -> i64 {
        t - (t - self.phase).rem_euclid(self.interval)
    }

    /// Returns the first evaluation time after `t`.
    pub(crate) fn next(self, t: i64) -> i64 {
        self.latest(t).saturating_add(self.interval)
    }

    /// Returns the last evaluation time before `t`.
    pub(crate) fn previous(self, t: i64) -> i64 {
        self.latest(t - 1)
    }

    /// Returns the evaluation times from `first` to `last`.
    pub(crate) fn times(self, first: i64, last: i64) -> impl Iterator<Item = i64> {
        (self.next(first - 1)..=last).step_by(self.interval as usize)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct GroupEntry {
    pub(crate) group: Group,
    /// The name, with a number if an earlier file has a group of the same name.
    pub(crate) id: String,
    pub(crate) schedule: Schedule,
    /// In ms.
    pub(crate) query_offset: i64,
    pub(crate) strategy: Strategy,
    /// The member that owns this slot evaluates the group.
    pub(crate) slot: u8,
    /// Its rules in [`Book::rules`].
    pub(crate) rules: Range<usize>,
}

impl GroupEntry {
    pub(crate) fn has_rule(&self, name: &str) -> bool {
        self.group.rules.iter().any(|rule| rule.name == name)
    }
}

/// A selector of a rule.
#[derive(Debug)]
pub(crate) struct Selector {
    /// The result of [`selector_text`].
    pub(crate) text: String,
    pub(crate) matchers: Vec<Matcher>,
    /// Its metric, if it selects a single one.
    pub(crate) metric: Option<String>,
    /// The time by which a range or an offset reaches into the past, in ms.
    pub(crate) reach: i64,
    /// Its metric, if this ruler records that.
    pub(crate) recorded: Option<String>,
}

#[derive(Debug)]
pub(crate) struct RuleEntry {
    pub(crate) rule: Arc<Rule>,
    /// The rule with the name under which queries find its results, and with those labels that these certainly keep.
    pub(crate) stored: Arc<Rule>,
    /// Whether relabelling may give some of its results further names, which depend on their labels.
    pub(crate) may_be_renamed: bool,
    /// Its group in [`Book::groups`].
    pub(crate) group: usize,
    pub(crate) split: Option<Arc<Split>>,
    /// The rules whose results it waits for: earlier ones in its group, and those of other groups unless they form a cycle.
    pub(crate) producers: Vec<u32>,
    /// The rules of its group whose previous results it reads: itself and later ones.
    pub(crate) followers: Vec<u32>,
    /// The expression for times at which the followers have results already.
    pub(crate) earlier: Option<String>,
    /// The time by which its ranges and offsets reach into the past of these rules, in ms.
    pub(crate) reach: i64,
    /// Whether it may read results of rules that it does not wait for, such as the alerts of other groups.
    pub(crate) reads_unknown_rules: bool,
    pub(crate) selectors: Vec<Selector>,
    /// The time for which its past results decide which alerts fire, in ms: through `for`, and through the ranges of its readers.
    pub(crate) needed_past: i64,
    /// The labels in which a result has to differ from a missing source to be independent of it.
    pub(crate) kept: KeptLabels,
    /// Tells its results from those that other rulers write under the same name. It is equal in replicas, and 0 for a rule that reads
    /// its own results, because two such rules would wait for each other.
    pub(crate) writer: u32,
    /// The rules with its name, including itself.
    pub(crate) namesakes: Arc<[usize]>,
    /// Whether a step of a range query may have another value than an instant query.
    pub(crate) needs_instant_queries: bool,
    /// Whether any rule waits for its results, and whether one of its own group does.
    pub(crate) is_read: bool,
    pub(crate) is_read_in_group: bool,
}

impl RuleEntry {
    /// Returns the metric of its results, before any relabelling.
    pub(crate) fn metric(&self) -> &str {
        if self.rule.alerting.is_some() { ALERTS } else { &self.rule.name }
    }

    /// Returns whether it is an alerting rule that may read its own series, directly or through other rules.
    pub(crate) fn has_feedback(&self) -> bool {
        self.rule.alerting.is_some() && self.is_read && !(self.producers.is_empty() && self.followers.is_empty())
    }

    /// Returns whether one of its alerts can go on firing on data that would not begin it.
    pub(crate) fn has_hysteresis(&self) -> bool {
        self.has_feedback() || self.rule.alerting.as_ref().is_some_and(|alerting| alerting.keep_firing_for > 0)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Book {
    pub(crate) groups: Vec<GroupEntry>,
    pub(crate) rules: Vec<RuleEntry>,
    /// A hash of all expressions that does not depend on their order.
    pub(crate) expressions: u64,
    pub(crate) inputs: RuleInputs,
}

/// Returns the numbers of the rules by their names.
fn namesakes(rules: &[Arc<Rule>]) -> HashMap<&str, Arc<[usize]>> {
    let mut numbers: HashMap<&str, Vec<usize>> = HashMap::new();
    rules.iter().enumerate().for_each(|(at, rule)| numbers.entry(&rule.name).or_default().push(at));
    numbers.into_iter().map(|(name, all)| (name, all.into())).collect()
}

/// Returns whether a rule may write series that match.
pub(crate) fn may_write(rule: &Rule, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|matcher| match (matcher.name(), &rule.alerting) {
        (METRIC_NAME, Some(_)) => matcher.matches(ALERTS) || matcher.matches(ALERTS_FOR_STATE),
        (METRIC_NAME, None) | ("alertname", Some(_)) => matcher.matches(&rule.name),
        (name, _) => rule.labels.get(name).is_none_or(|value| value.contains("{{") || matcher.matches(value)),
    })
}

/// Returns the labels that tell which data a result of a rule depends on.
fn kept_labels(expr: &Expr, rule: &Rule, defaults: &Defaults) -> KeptLabels {
    let mut kept = KeptLabels::of(expr);
    let selectors = expr.selectors();
    // If all selectors require a value, all results depend on a source that matches.
    let is_fixed =
        |one: &&Matcher| one.op() == MatchOp::Equal && selectors.iter().all(|other| other.matchers.contains(one));
    let fixed = selectors.first().into_iter().flat_map(|first| first.matchers.iter()).filter(is_fixed);
    let replaced = rule.labels.keys().chain(&defaults.label_names).cloned();
    kept.exclude(replaced.chain(fixed.map(|matcher| matcher.name().to_owned())));
    kept
}

/// Returns the nodes of a graph to which a path leads from `start`.
pub(crate) fn reachable<I: Iterator<Item = usize>>(start: usize, successors: impl Fn(usize) -> I) -> HashSet<usize> {
    let mut found = HashSet::new();
    let mut open = vec![start];
    while let Some(node) = open.pop() {
        open.extend(successors(node).filter(|next| found.insert(*next)));
    }
    found
}

impl Book {
    pub(crate) fn new(groups: Vec<Group>, defaults: &Defaults) -> Self {
        let mut book = Self::default();
        let mut namesakes = HashMap::new();
        let may_rename = defaults.relabelling.iter().flatten().any(RelabelConfig::may_rename);
        for group in groups {
            let number = *namesakes.entry(group.name.clone()).and_modify(|count| *count += 1).or_insert(1);
            let first = book.rules.len();
            book.rules.extend(group.rules.iter().map(|rule| RuleEntry {
                rule: Arc::clone(rule),
                stored: defaults.stored_rule(rule),
                may_be_renamed: may_rename && rule.alerting.is_none(),
                group: book.groups.len(),
                split: None,
                producers: Vec::new(),
                followers: Vec::new(),
                earlier: None,
                reach: 0,
                reads_unknown_rules: false,
                selectors: Vec::new(),
                needed_past: 0,
                kept: KeptLabels::none(),
                writer: xxh64(rule.query.as_bytes(), defaults.common_labels.hash64()) as u32,
                namesakes: Arc::default(),
                needs_instant_queries: ["start()", "end()", "step()", "range()"].iter().any(|f| rule.query.contains(f)),
                is_read: false,
                is_read_in_group: false,
            }));
            let interval = group.interval.filter(|interval| *interval > 0).unwrap_or(defaults.interval);
            // The gRPC Query API has only whole seconds.
            let phase = (xxh64(group.name.as_bytes(), 0) % interval.unsigned_abs()) as i64 / 1_000 * 1_000;
            book.groups.push(GroupEntry {
                id: if number == 1 { group.name.clone() } else { format!("{} ({number})", group.name) },
                schedule: Schedule { interval, phase },
                query_offset: group.query_offset.unwrap_or(defaults.query_offset),
                strategy: group.strategy.unwrap_or(defaults.strategy),
                slot: 0,
                rules: first..book.rules.len(),
                group,
            });
        }
        book.expressions =
            book.rules.iter().map(|entry| xxh64(entry.rule.query.as_bytes(), 0)).fold(0, u64::wrapping_add);
        book.analyse(defaults);
        book.place();
        book.break_cycles();
        book.align();
        book.find_needed_past();
        book
    }

    /// Splits the expressions, and finds the producers of each rule.
    fn analyse(&mut self, defaults: &Defaults) {
        let written: Vec<Arc<Rule>> = self.rules.iter().map(|entry| Arc::clone(&entry.rule)).collect();
        let rules: Vec<Arc<Rule>> = self.rules.iter().map(|entry| Arc::clone(&entry.stored)).collect();
        let mut recorders: HashMap<&str, Vec<usize>> = HashMap::new();
        for (at, rule) in rules.iter().enumerate().filter(|(_, rule)| rule.alerting.is_none()) {
            recorders.entry(&rule.name).or_default().push(at);
        }
        let namesakes = namesakes(&written);
        let mut splitter = Splitter::default();
        for (at, entry) in self.rules.iter_mut().enumerate() {
            let Ok(expr) = parse(&entry.rule.expr, &defaults.parse) else { continue };
            let own = self.groups[entry.group].rules.clone();
            for (selector, reach) in reaches(&expr) {
                let metric = farview_model::metric_of(&selector.matchers);
                let result = if entry.rule.alerting.is_some() { ALERTS } else { &entry.stored.name };
                let longest =
                    self.inputs.entry((result.to_owned(), metric.unwrap_or_default().to_owned())).or_default();
                *longest = reach.max(*longest);
                entry.reads_unknown_rules |= matches!(metric, None | Some(ALERTS | ALERTS_FOR_STATE));
                let recorded = metric.filter(|name| recorders.contains_key(name));
                entry.selectors.push(Selector {
                    text: selector_text(&selector.matchers),
                    matchers: selector.matchers.to_vec(),
                    metric: metric.map(str::to_owned),
                    reach,
                    recorded: recorded.map(str::to_owned),
                });
                let names_alerts = |one: &Matcher| one.name() == "alertname" && !one.matches("");
                let candidates = match metric {
                    // Waiting for all alerts would put all groups on one member, and keep an inhibiting alert firing in any outage.
                    Some(ALERTS | ALERTS_FOR_STATE) if !selector.matchers.iter().any(names_alerts) => {
                        own.clone().collect()
                    }
                    Some(ALERTS | ALERTS_FOR_STATE) => (0..rules.len()).collect(),
                    None => (0..rules.len()).filter(|at| own.contains(at) || rules[*at].alerting.is_none()).collect(),
                    Some(name) => recorders.get(name).cloned().unwrap_or_default(),
                };
                for other in candidates.into_iter().filter(|other| may_write(&rules[*other], &selector.matchers)) {
                    let list = if (at..own.end).contains(&other) { &mut entry.followers } else { &mut entry.producers };
                    list.push(other as u32);
                    entry.reach = entry.reach.max(reach);
                }
                let is_renamed = |other: &usize| metric.is_some_and(|name| defaults.may_rename(&written[*other], name));
                for other in (own.start..at).filter(is_renamed) {
                    entry.producers.push(other as u32);
                    entry.reach = entry.reach.max(reach);
                }
            }
            for list in [&mut entry.producers, &mut entry.followers] {
                list.sort_unstable();
                list.dedup();
            }
            let writes = |others: &[u32], matchers: &[Matcher]| {
                others.iter().any(|other| may_write(&rules[*other as usize], matchers))
            };
            entry.earlier = without_same_time(&entry.rule.expr, &expr, |selector| {
                selector.name.is_some()
                    && writes(&entry.followers, &selector.matchers)
                    && !writes(&entry.producers, &selector.matchers)
            });
            entry.namesakes = Arc::clone(&namesakes[&*entry.rule.name]);
            entry.kept = kept_labels(&expr, &entry.rule, defaults);
            entry.split = defaults.sharing.then(|| splitter.split(expr)).flatten().map(Arc::new);
        }
    }

    /// Gives the same slot to groups that read each other's results, so that one member knows the progress of all of them.
    fn place(&mut self) {
        let mut leaders: Vec<usize> = (0..self.groups.len()).collect();
        let leader = |leaders: &mut [usize], mut at: usize| {
            while leaders[at] != at {
                leaders[at] = leaders[leaders[at]];
                at = leaders[at];
            }
            at
        };
        for entry in &self.rules {
            for producer in &entry.producers {
                let a = leader(&mut leaders, entry.group);
                let b = leader(&mut leaders, self.rules[*producer as usize].group);
                let (first, second) =
                    if self.groups[a].group.name <= self.groups[b].group.name { (a, b) } else { (b, a) };
                leaders[second] = first;
            }
        }
        for at in 0..self.groups.len() {
            let name = &self.groups[leader(&mut leaders, at)].group.name;
            self.groups[at].slot = (xxh64(name.as_bytes(), 1) % u64::from(farview_model::Slots::COUNT)) as u8;
        }
    }

    /// Removes the dependencies between groups that would make rules wait for each other, and marks the remaining producers.
    fn break_cycles(&mut self) {
        let mut is_free = vec![false; self.rules.len()];
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for (at, entry) in self.rules.iter().enumerate() {
                if !is_free[at] && entry.producers.iter().all(|producer| is_free[*producer as usize]) {
                    (is_free[at], has_changed) = (true, true);
                }
            }
        }
        // The other rules are in a cycle, or read one.
        let mut readers = vec![Vec::new(); self.rules.len()];
        for (at, entry) in self.rules.iter().enumerate() {
            let producers = entry.producers.iter().map(|producer| *producer as usize);
            producers.filter(|producer| !is_free[*producer]).for_each(|producer| readers[producer].push(at));
        }
        for at in 0..self.rules.len() {
            let own = self.groups[self.rules[at].group].rules.clone();
            let dependents = reachable(at, |rule| readers[rule].iter().copied());
            let mut producers = std::mem::take(&mut self.rules[at].producers);
            let count = producers.len();
            producers
                .retain(|producer| !dependents.contains(&(*producer as usize)) || own.contains(&(*producer as usize)));
            self.rules[at].reads_unknown_rules |= producers.len() < count;
            let followers = self.rules[at].followers.clone();
            if producers.len() < count || !followers.is_empty() {
                self.rules[at].writer = 0;
            }
            for producer in producers.iter().chain(&followers).map(|producer| *producer as usize) {
                self.rules[producer].is_read = true;
                self.rules[producer].is_read_in_group |= own.contains(&producer);
            }
            self.rules[at].producers = producers;
        }
    }

    fn find_needed_past(&mut self) {
        for entry in &mut self.rules {
            let hold = entry
                .rule
                .alerting
                .as_ref()
                .map_or(0, |alerting| alerting.hold.saturating_add(alerting.keep_firing_for));
            entry.needed_past =
                if hold > 0 { hold.saturating_add(self.groups[entry.group].schedule.interval) } else { 0 };
        }
        // The producers form no cycle.
        let mut changed: Vec<usize> = (0..self.rules.len()).collect();
        while let Some(reader) = changed.pop() {
            let reach = self.rules[reader].needed_past.saturating_add(self.rules[reader].reach);
            for producer in self.rules[reader].producers.clone() {
                let entry = &mut self.rules[producer as usize];
                let needed = reach.saturating_add(self.groups[entry.group].schedule.interval).min(MAX_NEEDED_PAST);
                if entry.needed_past < needed {
                    entry.needed_past = needed;
                    changed.push(producer as usize);
                }
            }
        }
    }

    /// Evaluates groups at the same times if they may share a query. The others stay spread over their interval.
    fn align(&mut self) {
        let mut first_groups = HashMap::new();
        for entry in self.rules.iter().filter(|entry| entry.producers.is_empty()) {
            for part in entry.split.iter().flat_map(|split| &split.parts) {
                let Subexpression::Selection(selection) = part else { continue };
                let first = *first_groups.entry(&selection.shape.text).or_insert(entry.group);
                if first != entry.group {
                    (self.groups[first].schedule.phase, self.groups[entry.group].schedule.phase) = (0, 0);
                }
            }
        }
    }

    /// Returns the longest `query_offset`, in ms.
    pub(crate) fn max_offset(&self) -> i64 {
        self.groups.iter().map(|group| group.query_offset).max().unwrap_or(0)
    }

    /// Returns the rules with which a rule may share queries.
    pub(crate) fn circle(&self, rule: usize) -> Circle {
        let entry = &self.rules[rule];
        let GroupEntry { schedule, query_offset, .. } = &self.groups[entry.group];
        if !entry.followers.is_empty() || !entry.producers.is_empty() {
            return Circle::Alone(rule);
        }
        Circle::Times(schedule.interval, (schedule.phase - query_offset).rem_euclid(schedule.interval))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn book(yaml: &str) -> Book {
        relabelled_book(yaml, Vec::new())
    }

    fn relabelled_book(yaml: &str, relabelling: Vec<Vec<RelabelConfig>>) -> Book {
        let defaults = Defaults {
            interval: 60_000,
            query_offset: 0,
            sharing: true,
            parse: Options::default(),
            strategy: Strategy::Auto,
            label_names: vec!["ruler".to_owned()],
            common_labels: Labels::empty(),
            relabelling,
        };
        Book::new(farview_rules::parse_file(yaml, "test.yaml", &defaults.parse).unwrap(), &defaults)
    }

    #[test]
    fn rules_wait_for_the_rules_whose_series_they_may_read() {
        let book = book(
            "groups:
             - {name: a, rules: [{record: r, expr: x, labels: {app: a}}, {alert: A, expr: 'r{app=\"a\"}'}, {record: n, expr: count(ALERTS)}]}
             - {name: b, rules: [{record: r, expr: y, labels: {app: b}}, {record: s, expr: s or later}, {record: later, expr: z}]}
             - {name: c, rules: [{alert: C, expr: 'r{app=~\"b.*\"}'}]}",
        );
        let producers: Vec<&[u32]> = book.rules.iter().map(|entry| &entry.producers[..]).collect();
        assert_eq!(producers, [&[][..], &[0], &[1], &[], &[], &[], &[3]]);
        assert!(book.rules[4].followers == [4, 5] && book.rules[3].is_read && !book.rules[3].is_read_in_group);
        assert_eq!(book.groups[1].slot, book.groups[2].slot);
        assert_ne!(book.groups[0].slot, book.groups[1].slot);
    }

    #[test]
    fn rules_wait_for_those_above_them_whose_results_may_be_renamed_by_labels() {
        let rename = serde_json::json!([{"source_labels": ["__name__", "team"], "regex": "errors;(.+)",
            "target_label": "__name__", "replacement": "${1}_errors"}]);
        let book = relabelled_book(
            "groups: [{name: a, rules: [{record: errors, expr: x}, {record: other, expr: x}, {alert: A, expr: a_errors}]}]",
            vec![serde_json::from_value(rename).unwrap()],
        );
        assert_eq!(Vec::from_iter(book.rules.iter().map(|entry| &entry.producers[..])), [&[][..], &[], &[0]]);
    }

    #[test]
    fn rules_wait_for_the_series_and_alerts_of_other_groups_that_they_select_by_name() {
        let book = book(
            r#"groups:
             - {name: a, rules: [{record: r1, expr: x}, {record: r2, expr: x}, {record: s, expr: x}, {alert: A, expr: x}]}
             - {name: b, rules: [{alert: B, expr: '{__name__=~"r.*"}'}]}
             - {name: c, rules: [{alert: C, expr: 'ALERTS{alertname="A"}'}]}
             - {name: d, rules: [{alert: D, expr: 'ALERTS{alertname!="D"}'}]}"#,
        );
        let producers: Vec<&[u32]> = book.rules[4..].iter().map(|entry| &entry.producers[..]).collect();
        assert_eq!(producers, [&[0, 1][..], &[3], &[]]);
    }

    #[test]
    fn labels_that_are_replaced_or_fixed_do_not_tell_results_apart() {
        let book = book(
            r#"groups: [{name: a, rules: [{record: r, expr: 'x{zone="a"} / y{zone="a", job="b"}', labels: {team: a}}]}]"#,
        );
        let kept = ["cluster", "job", "zone", "team", "ruler"].map(|name| book.rules[0].kept.keeps(name));
        assert_eq!(kept, [true, true, false, false, false]);
    }

    #[test]
    fn only_groups_in_a_cycle_do_not_wait_for_each_other() {
        let book = book(
            "groups:
             - {name: a, rules: [{record: a, expr: c}, {record: b, expr: a}]}
             - {name: b, rules: [{record: c, expr: b}]}
             - {name: c, rules: [{record: d, expr: c}]}
             - {name: d, rules: [{alert: D, expr: d}]}",
        );
        assert_eq!(book.rules.iter().map(|entry| entry.producers.len()).collect::<Vec<_>>(), [0, 1, 0, 1, 1]);
    }

    #[test]
    fn only_groups_with_similar_selectors_are_evaluated_at_the_same_times() {
        let book = book(
            "groups:
             - {name: a, rules: [{record: a, expr: 'sum(x{app=\"a\"})'}]}
             - {name: b, rules: [{record: b, expr: 'sum(x{app=\"b\"})'}]}
             - {name: c, rules: [{record: c, expr: sum(y)}]}",
        );
        assert_eq!(book.circle(0), book.circle(1));
        assert_ne!(book.circle(0), book.circle(2));
        let schedule = book.groups[2].schedule;
        assert_eq!((schedule.latest(schedule.next(0)), schedule.next(0) % 1_000), (schedule.next(0), 0));
    }
}
