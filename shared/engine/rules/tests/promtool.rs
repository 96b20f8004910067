//! Compares templates, the state of rules and the verdicts about files with those of the real promtool.

use farview_model::{Labels, Samples, is_stale_nan};
use farview_promql::engine::{Engine, EngineOptions, QueryContext};
use farview_promql::memory::MemoryStorage;
use farview_promql::parse::Options;
use farview_rules::{Context, RuleState, Sample, parse_file, samples_of, unit_test};
use farview_testkit::prometheus::Version;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

const MINUTE: i64 = 60_000;
const URL: &str = "https://example.org/prefix";

fn promtool(folder: &Path, arguments: &[&str]) -> (bool, String) {
    let output = Command::new(Version::Three.promtool().unwrap()).current_dir(folder).args(arguments).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn engine() -> Engine {
    Engine::new(EngineOptions { workers: 1, ..EngineOptions::default() }).unwrap()
}

/// Returns the verdicts of Farview and promtool about a unit test, and their messages.
fn verdicts(rules: &str, tests: &str) -> (bool, bool, String) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("rules.yaml"), rules).unwrap();
    std::fs::write(folder.path().join("test.yaml"), tests).unwrap();
    let report = unit_test::run_file(&folder.path().join("test.yaml"), &engine());
    assert_eq!(report.passed == report.total, report.failures.is_empty(), "{report:?}");
    let (passed, output) = promtool(folder.path(), &["test", "rules", "test.yaml"]);
    (report.failures.is_empty(), passed, format!("{output}\n{:#?}", report.failures))
}

fn map(labels: &Labels) -> Value {
    labels.iter().collect()
}

/// Evaluates the groups each minute, and lets promtool check all alerts and all series after each evaluation.
fn check_with_promtool(groups: &Value, input: &[(Labels, Vec<Option<f64>>)]) {
    let rules = json!({"groups": groups}).to_string();
    let groups = parse_file(&rules, "rules.yaml", &Options::default()).unwrap();
    let mut states: Vec<_> = groups
        .iter()
        .flat_map(|group| group.rules.iter().map(move |rule| (group, RuleState::new(rule.clone()))))
        .collect();
    let engine = engine();
    let mut storage = MemoryStorage::default();
    let external_labels = Labels::from_pairs([("site", "a")]);
    let query = |storage: &MemoryStorage, text: &str, t| -> Result<Vec<Sample>, String> {
        Ok(samples_of(engine.instant(&QueryContext::default(), storage, text, t).map_err(|e| e.to_string())?.value)
            .unwrap())
    };
    let add = |storage: &mut MemoryStorage, sample: Sample| {
        let mut samples = Samples::default();
        samples.push(sample.t, sample.value);
        storage.add(sample.labels, samples);
    };
    let mut alert_cases = Vec::new();
    let mut query_cases = Vec::new();
    let steps = input[0].1.len();
    for step in 0..steps {
        let t = step as i64 * MINUTE;
        for (labels, values) in input {
            let sample =
                values[step].map_or(Sample::stale(labels.clone(), t), |value| Sample::float(labels.clone(), t, value));
            add(&mut storage, sample);
        }
        for (group, state) in &mut states {
            let query_offset = group.query_offset.unwrap_or_default();
            let cx = Context {
                t,
                interval: MINUTE,
                query_offset,
                limit: 0,
                resend_delay: 0,
                external_labels: &external_labels,
                external_url: URL,
            };
            let result = query(&storage, &state.rule().query, t - query_offset).unwrap();
            let output = state.evaluate(&cx, result, &mut |text| query(&storage, text, t)).unwrap();
            output.samples.into_iter().for_each(|sample| add(&mut storage, sample));
            let firing = state.alerts().filter(|alert| alert.fired_at.is_some());
            let firing: Vec<_> =
                firing.map(|one| json!({"exp_labels": map(&one.labels), "exp_annotations": one.annotations})).collect();
            alert_cases
                .push(json!({"eval_time": format!("{step}m"), "alertname": state.rule().name, "exp_alerts": firing}));
        }
    }
    for step in 0..steps {
        let expr = r#"{__name__=~"ALERTS.*|r:.*"}"#;
        let samples = query(&storage, expr, step as i64 * MINUTE).unwrap();
        assert!(!samples.iter().any(|sample| is_stale_nan(sample.value)));
        let samples: Vec<_> =
            samples.iter().map(|one| json!({"labels": one.labels.to_string(), "value": one.value})).collect();
        query_cases.push(json!({"eval_time": format!("{step}m"), "expr": expr, "exp_samples": samples}));
    }
    let series = input.iter().map(|(labels, values)| {
        let values: Vec<_> =
            values.iter().map(|value| value.map_or("stale".to_owned(), |value| value.to_string())).collect();
        json!({"series": labels.to_string(), "values": values.join(" ")})
    });
    let tests = json!({"rule_files": ["rules.yaml"], "group_eval_order": groups.iter().map(|group| &group.name).collect::<Vec<_>>(), "tests": [{
        "input_series": series.collect::<Vec<_>>(), "external_labels": map(&external_labels), "external_url": URL,
        "alert_rule_test": alert_cases, "promql_expr_test": query_cases,
    }]});
    let (ours, theirs, output) = verdicts(&rules, &tests.to_string());
    assert!(ours && theirs, "{output}");
}

fn series(instance: &str) -> Labels {
    Labels::from_pairs([("__name__", "m"), ("instance", instance), ("job", "é \"j\"")])
}

/// Returns the cases in a text with one per line. `⏎` stands for a line break.
fn cases(text: &str) -> impl Iterator<Item = String> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| line.replace('⏎', "\n"))
}

#[test]
fn templates_give_the_same_texts_and_errors() {
    let mut templates: Vec<String> = cases(include_str!("promtool/templates.txt")).collect();
    let numbers = "0 0.0 -0.0 1 -1 0.5 2.5 12.345 59.99999 60 999.96 1000 1023.9 1024 3600 86400.5 -90061 1e6 123456789.0 1435065584.128 1e21 \
        1e40 1e-5 -0.00123 1e-40 \"12.5\" \"NaN\" \"+Inf\" \"-Inf\" \"x\" true";
    let functions =
        ["humanize", "humanize1024", "humanizeDuration", "humanizePercentage", "humanizeTimestamp", "toTime"];
    for number in numbers.split_whitespace() {
        // Go's conversion of such a large float to an integer depends on the processor.
        let functions =
            functions.iter().filter(|name| **name != "humanizeDuration" || !["1e21", "1e40"].contains(&number));
        templates.extend(functions.map(|name| format!("{{{{ {name} {number} }}}}")));
        let verbs = "%v|%+v|%d|%5d|%-5d|%05d|%+.3d|%s|%8s|%-8.2s|%q|%t|%T|%f|%.0f|%.2f|%08.2f|%+.1f|% f|%e|%.2E|%g|%.3g|%10.4v|";
        templates.push(format!("{{{{ printf {verbs:?} {} }}}}", [number; 24].join(" ")));
    }
    let rules = templates.iter().enumerate().map(|(i, text)| {
        json!({"alert": format!("T{i}"), "expr": "m{instance='b.example.org:80'}", "annotations": {"text": text}})
    });
    let input = [(series("b.example.org:80"), vec![Some(1234.5678)]), (series("a"), vec![Some(2.0)])];
    check_with_promtool(&json!([{"name": "g", "rules": rules.collect::<Vec<_>>()}]), &input);
}

#[test]
fn rules_have_the_same_state_after_each_evaluation() {
    let group = |name: &str, offset: &str| {
        let mut rules = vec![
            json!({"record": format!("r:{name}"), "expr": "m > 3", "labels": {"job": "", "team": "b"}}),
            json!({"record": format!("r:{name}:count"), "expr": format!("scalar(count(r:{name}) or vector(0))")}),
            json!({"alert": format!("{name}Level"), "expr": format!("r:{name}"), "for": "1m",
                "labels": {"level": "{{ if gt $value 7.0 }}high{{ end }}", "instance": "{{ $labels.instance | toUpper }}"}}),
        ];
        for (hold, keep) in [("0s", "0s"), ("2m", "0s"), ("90s", "1m"), ("0s", "150s"), ("4m", "20m")] {
            rules.push(
                json!({"alert": format!("{name}{hold}{keep}"), "expr": "m > 3", "for": hold, "keep_firing_for": keep,
                "annotations": {"value": "{{ $value }} of {{ query \"sum(m)\" | len }}"}}),
            );
        }
        json!({"name": name, "query_offset": offset, "labels": {"team": "a", "site": "{{ $externalLabels.site }}"}, "rules": rules})
    };
    let mut random = 1_u32;
    let mut value = |is_quiet: bool| {
        random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        Some(f64::from((random >> 16) % 12)).filter(|value| *value > 0.0 && !is_quiet)
    };
    let input = [("a", 0..0), ("b", 15..40), ("c", 30..48)]
        .map(|(instance, quiet)| (series(instance), (0..60).map(|step| value(quiet.contains(&step))).collect()));
    check_with_promtool(&json!([group("now", "0s"), group("late", "90s")]), &input);
}

/// Splits a case into its expected verdict and its text.
fn verdict(case: &str) -> (bool, &str) {
    let (word, text) = case.split_once(' ').unwrap();
    (word == "good", text)
}

#[test]
fn rule_files_get_the_same_verdicts() {
    let folder = tempfile::tempdir().unwrap();
    let mut names = Vec::new();
    let mut expected = Vec::new();
    for case in cases(include_str!("promtool/rule_files.txt")) {
        let (is_good, text) = verdict(&case);
        let text = match text.split_once(": ") {
            Some(("rule", rule)) => format!("groups: [{{name: g, rules: [{rule}]}}]"),
            Some(("template", text)) => {
                json!({"groups": [{"name": "g", "rules": [{"alert": "A", "expr": "up", "labels": {"a": text}}]}]})
                    .to_string()
            }
            _ => text.to_owned(),
        };
        let result = parse_file(&text, "r", &Options::default());
        assert_eq!(result.is_ok(), is_good, "{case}: {result:?}");
        names.push(format!("{}.yaml", names.len()));
        std::fs::write(folder.path().join(&names[expected.len()]), text).unwrap();
        expected.push(case);
    }
    let arguments: Vec<&str> =
        ["check", "rules", "--lint=none"].into_iter().chain(names.iter().map(String::as_str)).collect();
    let (_, output) = promtool(folder.path(), &arguments);
    for (name, case) in names.iter().zip(&expected) {
        assert!(output.contains(&format!("Checking {name}\n")), "{output}");
        assert_eq!(output.contains(&format!("Checking {name}\n  SUCCESS")), verdict(case).0, "{case}");
    }
}

#[test]
fn unit_tests_get_the_same_verdicts() {
    for case in cases(include_str!("promtool/unit_tests.txt")) {
        let (is_good, text) = verdict(&case);
        let tests = match text.strip_prefix("test: ") {
            Some(test) => format!("{{rule_files: ['*s.yaml'], group_eval_order: [first, second], tests: [{test}]}}"),
            None => text.to_owned(),
        };
        let (ours, theirs, output) = verdicts(include_str!("promtool/rules.yaml"), &tests);
        assert_eq!((ours, theirs), (is_good, is_good), "{case}\n{output}");
    }
}
