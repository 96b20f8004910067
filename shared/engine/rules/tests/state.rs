//! The parts of a rule's state that promtool cannot test: notifications, aborted evaluations, restarts and reloads.

use farview_model::rules::AlertState::{Firing, Inactive, Pending};
use farview_model::{Labels, is_stale_nan};
use farview_rules::{
    ALERT_KEPT, ALERT_VALUE, ALERTS_FOR_STATE, AffectedResults, Context, Pattern, Restore, Rule, RuleState, Sample,
    Saved, Unknown, carry_over, parse_file,
};
use proptest::prelude::*;
use std::sync::{Arc, LazyLock};

const MINUTE: i64 = 60_000;
/// The time of the first evaluation, which is not a whole second.
const START: i64 = 1_700_000_000_437;
const RESTORE: Restore = Restore { outage_tolerance: 60 * MINUTE, grace_period: 10 * MINUTE };

fn rules(yaml: &str) -> Vec<Arc<Rule>> {
    parse_file(&format!("groups: [{{name: g, rules: [{yaml}]}}]"), "r", &Default::default()).unwrap().remove(0).rules
}

fn alert(settings: &str) -> RuleState {
    RuleState::new(rules(&format!("{{alert: A, expr: up, {settings}}}")).remove(0))
}

fn at(minute: i64) -> Context<'static> {
    static NONE: LazyLock<Labels> = LazyLock::new(Labels::empty);
    let t = START + minute * MINUTE;
    Context {
        t,
        interval: MINUTE,
        query_offset: 5_000,
        limit: 0,
        resend_delay: MINUTE,
        external_labels: &NONE,
        external_url: "",
    }
}

fn result(holds: bool) -> Vec<Sample> {
    Vec::from_iter(holds.then(|| Sample::float(Labels::from_pairs([("__name__", "up"), ("job", "a")]), 0, 1.0)))
}

fn step(state: &mut RuleState, minute: i64, holds: bool) -> Vec<Sample> {
    state.evaluate(&at(minute), result(holds), &mut |_| Ok(Vec::new())).unwrap().samples
}

fn states(samples: &[Sample]) -> Saved {
    Saved { states: samples.to_vec(), ..Saved::default() }
}

fn text(samples: &[Sample]) -> Vec<String> {
    let value =
        |sample: &Sample| if is_stale_nan(sample.value) { "stale".to_owned() } else { sample.value.to_string() };
    let mut lines: Vec<_> =
        samples.iter().map(|sample| format!("{} {} {}", sample.labels, value(sample), sample.t)).collect();
    lines.sort();
    lines
}

#[test]
fn alerts_are_sent_again_after_the_resend_delay_and_for_15_minutes_after_their_end() {
    let mut state = alert("for: 2m");
    let mut sent = Vec::new();
    for minute in 0..30 {
        step(&mut state, minute, minute < 5);
        for one in state.notifications(&at(minute)) {
            assert_eq!((one.starts_at, one.resolved), (at(2).t, minute >= 5));
            assert_eq!(one.ends_at, at(if one.resolved { 5 } else { minute + 4 }).t);
            sent.push(minute);
        }
    }
    assert_eq!(sent, [2, 4, 5, 7, 9, 11, 13, 15, 17, 19]);
}

#[test]
fn aborted_evaluations_keep_alerts_and_their_series() {
    let mut state = alert("");
    let written = step(&mut state, 0, true);
    for minute in [2, 60, 6_000] {
        let expected: Vec<_> = written.iter().map(|one| Sample { t: at(minute).t - 5_000, ..one.clone() }).collect();
        assert_eq!(state.abort(&at(minute)).samples, expected);
        assert_eq!(state.notifications(&at(minute))[0].ends_at, at(minute + 4).t);
        assert_eq!(state.firing(&at(minute)).len(), 1);
    }
    let mut recording = RuleState::new(rules("{record: r, expr: up}").remove(0));
    step(&mut recording, 0, true);
    assert!(recording.abort(&at(1)).samples.is_empty());
    assert!(is_stale_nan(step(&mut recording, 2, false)[0].value));
}

#[test]
fn an_outage_does_not_count_as_pending_time() {
    // for, minutes before the outage, minute of the restart, minute of firing
    for (hold, ran, restart, fires) in
        [(30, 5, 20, 45), (30, 25, 40, 50), (5, 3, 20, 25), (5, 7, 20, 20), (30, 31, 80, 80), (30, 31, 92, 122)]
    {
        let settings = format!("for: {hold}m");
        let mut before = alert(&settings);
        let saved = (0..=ran).map(|minute| step(&mut before, minute, true)).fold(Vec::new(), |_, last| last);
        let mut after = alert(&settings);
        after.restore(&at(restart), &states(&saved), &[], &RESTORE);
        let fired = (restart..).find(|minute| !step(&mut after, *minute, true).is_empty() && after.state() == Firing);
        assert_eq!(fired, Some(fires), "for {hold}, ran {ran}, restart {restart}");
    }
}

#[test]
fn a_restored_alert_keeps_its_start_if_the_interval_does_not_divide_its_for_duration() {
    for hold in ["10s", "1m", "90s"] {
        let mut before = alert(&format!("for: {hold}"));
        let mut after = alert(&format!("for: {hold}"));
        let saved = (0..=4).map(|minute| step(&mut before, minute, true)).fold(Vec::new(), |_, last| last);
        after.restore(&at(5), &states(&saved), &[], &RESTORE);
        let [before, after] = [before, after].map(|state| state.alerts().next().unwrap().fired_at.unwrap());
        assert_eq!(after, before, "for {hold}");
    }
}

#[test]
fn restored_alerts_survive_missing_data_and_are_resolved_only_by_their_own_rule() {
    let settings = "labels: {severity: page}, annotations: {job: '{{ $labels.job }}'}";
    let saved = step(&mut alert(settings), 0, true);
    let restored = |settings: &str, namesakes: &[&Rule]| {
        let mut state = alert(settings);
        state.restore(&at(1), &states(&saved), namesakes, &RESTORE);
        state
    };
    let mut own = restored(settings, &[alert("labels: {severity: ticket}").rule()]);
    own.abort(&at(1));
    assert_eq!(own.notifications(&at(1))[0].annotations["job"], "a");
    assert!(step(&mut own, 2, false).iter().all(|sample| is_stale_nan(sample.value)));
    assert!(own.notifications(&at(2))[0].resolved);

    assert_eq!(restored("labels: {severity: ticket}", &[]).state(), Inactive);
    let mut other = restored(settings, &[alert(settings).rule()]);
    let mut same = other.clone();
    assert!(step(&mut other, 1, false).is_empty() && other.notifications(&at(1)).is_empty());
    step(&mut same, 1, true);
    assert_eq!(same.notifications(&at(1))[0].starts_at, START);
}

#[test]
fn a_reload_keeps_the_state_of_rules_with_the_same_name_and_labels() {
    let old = rules("{record: r, expr: up}, {alert: A, expr: up, for: 2m}, {alert: B, expr: up}");
    let mut states: Vec<_> = old.into_iter().map(RuleState::new).collect();
    states.iter_mut().for_each(|state| drop(step(state, 0, true)));
    let new = rules("{alert: B, expr: up, labels: {a: b}}, {alert: A, expr: up > 0, for: 2m}");
    let (mut states, left) = carry_over(states, &new);
    assert_eq!((states[0].state(), states[1].state(), states[1].rule()), (Inactive, Pending, &new[1]));
    assert_eq!(left.iter().map(|state| state.series().len()).collect::<Vec<_>>(), [1, 2]);
    step(&mut states[1], 2, true);
    assert_eq!(states[1].state(), Firing);
}

#[test]
fn a_query_in_a_template_is_sent_once_for_all_alerts() {
    let mut state = alert(r#"annotations: {a: '{{ query "x" | len }}', b: '{{ query "x" | first }}'}"#);
    let result = ["a", "b"].map(|job| Sample::float(Labels::from_pairs([("job", job)]), 0, 1.0));
    let mut queries = Vec::new();
    let mut query = |text: &str| {
        queries.push(text.to_owned());
        Ok(Vec::new())
    };
    let output = state.evaluate(&at(0), result.into(), &mut query).unwrap();
    assert_eq!((queries.len(), output.template_expansions, output.template_errors.len()), (1, 4, 2));
}

#[test]
fn alerts_fire_without_their_huge_annotations_at_the_limit() {
    let mut state =
        alert("annotations: {short: '{{ $labels.n }}', huge: '{{ range 1000 }}{{ $labels.text }}{{ end }}'}");
    let text = "x".repeat(500);
    let sample = |n: usize| Sample::float(Labels::from_pairs([("n", n.to_string().as_str()), ("text", &text)]), 0, 1.0);
    let output = state.evaluate(&at(0), (0..40).map(sample).collect(), &mut |_| Ok(Vec::new())).unwrap();
    // 33 texts of 500 kB fit into 16 MiB.
    assert_eq!(output.template_errors.len(), 7, "{:?}", output.template_errors);
    assert!(output.template_errors.iter().all(|error| error.contains("16 MiB")));
    assert_eq!((state.state(), output.samples.len()), (Firing, 2 * 40));
}

proptest! {
    #[test]
    fn a_restart_between_two_evaluations_changes_nothing(holds in prop::collection::vec(prop::bool::weighted(0.8), 1..40), hold in 0..15) {
        let settings = format!("for: {hold}m, labels: {{empty: '{{{{ $labels.none }}}}'}}");
        let mut steady = alert(&settings);
        let mut saved = Vec::new();
        for (minute, holds) in (0..).zip(holds) {
            let mut restarted = alert(&settings);
            restarted.restore(&at(minute), &states(&saved), &[], &RESTORE);
            saved = step(&mut restarted, minute, holds);
            prop_assert_eq!(text(&saved), text(&step(&mut steady, minute, holds)));
            prop_assert_eq!(restarted.firing(&at(minute)), steady.firing(&at(minute)));
            saved.retain(|sample| sample.labels.metric_name() == ALERTS_FOR_STATE);
        }
    }
}

/// These two functions fail in promtool, which has no URL for them.
#[test]
fn templates_know_the_external_url() {
    let mut state = alert("annotations: {a: '{{ externalURL }} {{ pathPrefix }}'}");
    let cx = Context { external_url: "https://example.org/a/b", ..at(0) };
    state.evaluate(&cx, result(true), &mut |_| Ok(Vec::new())).unwrap();
    assert_eq!(state.firing(&cx)[0].annotations["a"], "https://example.org/a/b /a/b");
}

/// Evaluates a rule with one result for each cluster, while the cluster `edge` is missing or not.
fn step_in(state: &mut RuleState, minute: i64, clusters: &[&str], lacks_edge: bool) -> Vec<Sample> {
    let labels = |cluster: &str| Labels::from_pairs([("cluster", cluster)]);
    let edge = Pattern { labels: labels("edge"), is_exact: true, source: "the edge".into() };
    let result = clusters.iter().map(|cluster| Sample::float(labels(cluster), 0, minute as f64)).collect();
    let affected = AffectedResults::from_iter(lacks_edge.then_some(edge));
    state.evaluate_partly(&at(minute), result, &affected, &mut |_| Ok(Vec::new())).unwrap().samples
}

#[test]
fn an_alert_whose_data_are_missing_keeps_its_state_and_the_others_go_on() {
    let mut state = alert("for: 2m");
    step_in(&mut state, 0, &["edge", "main"], false);
    (1..4).for_each(|minute| drop(step_in(&mut state, minute, &[], true)));
    let held = Vec::from_iter(state.alerts().map(|one| (one.state, one.active_at, &*one.annotations["missing_data"])));
    assert_eq!(held, [(Pending, START, "the edge")]);
    step_in(&mut state, 4, &["edge"], false);
    assert!(state.state() == Firing && state.alerts().all(|alert| alert.annotations.is_empty()));
    step_in(&mut state, 5, &[], true);
    assert_eq!(state.state(), Firing);
    step_in(&mut state, 6, &[], false);
    assert_eq!(state.state(), Inactive);
}

#[test]
fn a_series_whose_data_are_missing_is_neither_recorded_nor_marked_stale() {
    let mut state = RuleState::new(rules("{record: r, expr: up}").remove(0));
    let clusters = |samples: Vec<Sample>| {
        Vec::from_iter(
            samples.iter().map(|one| (one.labels.get("cluster").unwrap().to_owned(), is_stale_nan(one.value))),
        )
    };
    step_in(&mut state, 0, &["edge", "main"], false);
    assert_eq!(clusters(step_in(&mut state, 1, &["edge"], true)), [("main".to_owned(), true)]);
    assert_eq!(clusters(step_in(&mut state, 2, &[], false)), [("edge".to_owned(), true)]);
}

#[test]
fn an_alert_that_began_during_an_outage_gets_its_true_start() {
    let mut live = alert("for: 2m");
    let mut earlier = alert("for: 2m");
    (0..3).for_each(|minute| drop(step_in(&mut earlier, minute, &["edge"], false)));
    step_in(&mut live, 3, &["edge"], false);
    live.continue_from(earlier, at(3).t, Unknown::Drop);
    assert_eq!(Vec::from_iter(live.firing(&at(3)).iter().map(|alert| alert.starts_at)), [at(2).t]);
}

#[test]
fn keep_firing_for_counts_from_the_end_of_the_condition_within_an_outage() {
    for (holds_until, ends_at) in [(1, 30), (20, 30), (28, 33), (30, 35)] {
        let mut live = alert("keep_firing_for: 5m");
        step(&mut live, 0, true);
        let mut earlier = live.clone();
        (1..30).for_each(|minute| drop(step(&mut earlier, minute, minute < holds_until)));
        live.correct_by(&earlier, at(30).t, false, |_| true);
        let has_ended = |minute: &i64| {
            step(&mut live, *minute, false);
            live.state() == Inactive
        };
        assert_eq!((30..40).find(has_ended), Some(ends_at));
    }
}

#[test]
fn a_break_of_the_condition_within_an_outage_restarts_for() {
    for (holds_again, fires_at) in [(1, 10), (4, 14), (8, 18)] {
        let mut live = alert("for: 10m");
        step(&mut live, 0, true);
        let mut earlier = live.clone();
        (1..8).for_each(|minute| drop(step(&mut earlier, minute, minute >= holds_again)));
        live.correct_by(&earlier, at(8).t, false, |_| true);
        let fires = |minute: &i64| {
            step(&mut live, *minute, true);
            live.state() == Firing
        };
        assert_eq!((8..30).find(fires), Some(fires_at));
    }
}

#[test]
fn keep_firing_for_does_not_hold_an_alert_that_the_complete_data_lack() {
    let earlier = alert("keep_firing_for: 1h");
    let mut live = earlier.clone();
    step(&mut live, 0, true);
    live.correct_by(&earlier, at(1).t, false, |_| true);
    step(&mut live, 1, false);
    assert_eq!(live.state(), Inactive);
}

#[test]
fn a_longer_for_makes_a_firing_alert_pending() {
    let mut state = alert("for: 0s");
    step(&mut state, 0, true);
    let mut state = carry_over(vec![state], &rules("{alert: A, expr: up, for: 1h}")).0.remove(0);
    step(&mut state, 1, true);
    assert!(state.state() == Pending && state.notifications(&at(1)).is_empty());
}

#[test]
fn an_alert_with_a_label_that_is_not_stored_is_restored_as_the_same_alert() {
    let mut stored = step_in(&mut alert(""), 0, &["global"], false);
    stored.iter_mut().for_each(|sample| sample.labels = sample.labels.without(|name| name == "cluster"));
    let mut state = alert("");
    state.restore(&at(1), &Saved { unstored: vec!["cluster".to_owned()], ..states(&stored) }, &[], &RESTORE);
    assert!(!step_in(&mut state, 1, &["global"], false).iter().any(|sample| is_stale_nan(sample.value)));
    let sent = Vec::from_iter(state.notifications(&at(1)).iter().map(|alert| (alert.starts_at, alert.resolved)));
    assert_eq!(sent, [(START, false)]);
}

#[test]
fn an_alert_that_only_keep_firing_for_holds_is_restored_with_its_annotations_and_its_end() {
    let settings = "keep_firing_for: 3m, annotations: {text: '{{ $labels.cluster }} is at {{ $value }}'}";
    let mut before = alert(settings);
    step_in(&mut before, 7, &["main"], false);
    let mut saved = states(&step_in(&mut before, 8, &[], false));
    let named = |name| before.details(&at(8)).into_iter().filter(move |one| one.labels.metric_name() == name).collect();
    (saved.values, saved.kept) = (named(ALERT_VALUE), named(ALERT_KEPT));
    let mut after = alert(settings);
    after.restore(&at(9), &saved, &[], &RESTORE);
    step_in(&mut after, 10, &[], false);
    assert_eq!(after.firing(&at(10))[0].annotations["text"], "main is at 7");
    step_in(&mut after, 11, &[], false);
    assert_eq!(after.state(), Inactive);
}

#[test]
fn a_restored_alert_keeps_its_start_if_an_evaluation_was_missed_at_the_end_of_its_for_duration() {
    let mut before = alert("for: 1m");
    let mut after = alert("for: 1m");
    step(&mut before, 0, true);
    let mut saved = step(&mut before, 3, true);
    saved.retain(|sample| sample.labels.metric_name() == ALERTS_FOR_STATE);
    after.restore(&at(4), &Saved { fired: before.details(&at(3)), ..states(&saved) }, &[], &RESTORE);
    assert_eq!(after.firing(&at(4))[0].starts_at, at(3).t);
}

#[test]
fn a_pending_alert_begins_again_after_a_break_only_if_no_source_has_returned() {
    for (during_break, expected) in [(&["west"][..], (Pending, at(5).t)), (&["west", "east"], (Firing, START))] {
        let mut state = alert("for: 2m");
        for (minute, holds, sources) in [(0, true, &["west"][..]), (1, false, during_break), (5, true, &["west"])] {
            let affected =
                sources.iter().fold(AffectedResults::default(), |all, one| all.union(&AffectedResults::total(one)));
            state.evaluate_partly(&at(minute), result(holds), &affected, &mut |_| Ok(Vec::new())).unwrap();
        }
        assert_eq!(Vec::from_iter(state.alerts().map(|alert| (alert.state, alert.active_at))), [expected]);
    }
}

#[test]
fn an_alert_that_is_pending_for_lack_of_data_is_restored_as_pending() {
    let mut before = alert("for: 2m");
    step_in(&mut before, 0, &["edge"], false);
    let mut saved =
        before.evaluate_partly(&at(5), Vec::new(), &AffectedResults::total("s"), &mut |_| Ok(Vec::new())).unwrap();
    saved.samples.retain(|sample| sample.labels.metric_name() == ALERTS_FOR_STATE);
    let mut after = alert("for: 2m");
    after.restore(&at(6), &Saved { fired: before.details(&at(5)), ..states(&saved.samples) }, &[], &RESTORE);
    assert_eq!(Vec::from_iter(after.alerts().map(|alert| (alert.state, alert.active_at))), [(Pending, START)]);
}

#[test]
fn an_alert_goes_on_if_its_new_expression_has_the_external_labels() {
    let mut state = alert("for: 2m");
    let external = Labels::from_pairs([("ruler", "global")]);
    (0..3).for_each(|minute| drop(step(&mut state, minute, true)));
    state.change_expression(&external);
    let recorded = Sample::float(result(true)[0].labels.with(&external), 0, 1.0);
    let output = state.evaluate(&at(3), vec![recorded], &mut |_| Ok(Vec::new())).unwrap();
    assert!(!output.samples.iter().any(|sample| is_stale_nan(sample.value)));
    let sent = Vec::from_iter(state.notifications(&at(3)).iter().map(|alert| (alert.starts_at, alert.resolved)));
    assert_eq!(sent, [(at(2).t, false)]);
}

#[test]
fn an_evaluation_before_the_start_of_an_alert_does_not_change_it() {
    for holds in [false, true] {
        let mut state = alert("for: 0m");
        step(&mut state, 5, true);
        step(&mut state, 3, holds);
        assert_eq!(
            Vec::from_iter(state.alerts().map(|alert| (alert.state, alert.fired_at))),
            [(Firing, Some(at(5).t))]
        );
    }
}

#[test]
fn an_alert_of_a_namesake_or_with_former_labels_lasts_while_its_data_are_missing() {
    let old = "labels: {severity: page}";
    let saved = states(&step(&mut alert(old), 0, true));
    let mut twin = alert(old);
    twin.restore(&at(1), &saved, &[alert(old).rule()], &RESTORE);
    let mut changed = alert("labels: {severity: ticket}");
    changed.restore_former(&at(1), &saved, &[alert(old).rule()], &[], &RESTORE);
    changed.restore_former(&at(1), &Saved { current_from: START + 1, ..saved.clone() }, &[], &[], &RESTORE);
    assert_eq!(changed.state(), Inactive);
    changed.restore_former(&at(1), &saved, &[], &[], &RESTORE);
    for mut state in [twin, changed] {
        state.evaluate_partly(&at(1), Vec::new(), &AffectedResults::total("west"), &mut |_| Ok(Vec::new())).unwrap();
        assert_eq!(state.notifications(&at(1))[0].labels.get("severity"), Some("page"));
        assert_eq!(
            Vec::from_iter(step(&mut state, 2, false).iter().map(|marker| marker.t)),
            [at(2).t - at(2).query_offset - 1; 2]
        );
        assert!(state.state() == Inactive && state.notifications(&at(2)).is_empty());
    }
}

#[test]
fn an_alert_is_restored_by_its_owner_among_rules_with_one_name() {
    let all = rules("{alert: A, expr: up, for: 1h}, {alert: A, expr: other}, {alert: A, expr: edited}");
    let mut before = RuleState::new(all[0].clone());
    let stored = states(&step(&mut before, 0, true));
    let saved = Saved { owners: before.owners(&at(0), &[&all[1]]), ..stored };
    let restored = |(own, twin): (usize, usize)| {
        let mut state = RuleState::new(all[own].clone());
        state.restore(&at(1), &saved, &[&all[twin]], &RESTORE);
        assert!(state.alerts().all(|alert| !alert.is_uncertain));
        state.state()
    };
    assert_eq!([(0, 1), (1, 0), (1, 2)].map(restored), [Pending, Inactive, Inactive]);
}
