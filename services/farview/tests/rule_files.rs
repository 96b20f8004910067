//! Tests the commands that check and test rule files.

use std::process::Command;

const RULES: &str = "groups:\n- name: g\n  partial_response_strategy: warn\n  rules:\n  - alert: Down\n    expr: up == 0\n    for: 2m\n";

/// Runs `farview` in a folder with these files, and returns its exit code and output.
fn run(files: &[(&str, &str)], arguments: &[&str]) -> (i32, String) {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let output = Command::new(std::env::var("CARGO_BIN_EXE_farview").unwrap())
        .current_dir(&folder)
        .args(arguments)
        .output()
        .unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn rules_check_names_each_file_and_the_lines_of_errors() {
    let files = [("a.yaml", RULES), ("b.yaml", &RULES.replace("for:", "fo:"))];
    let good = "a.yaml: SUCCESS, 1 rule found\n";
    assert_eq!(run(&files, &["tools", "--log.level=warn", "rules-check", "--rules", "a.yaml"]), (0, good.to_owned()));
    let bad = "b.yaml: FAILED\nb.yaml:7: group \"g\", rule 1: unknown key fo, did you mean for?\n";
    assert_eq!(run(&files, &["tools", "rules-check", "--rules=*.yaml"]), (1, format!("{good}{bad}")));
    assert_eq!(run(&files, &["tools", "rules-check", "--rules=*.yml"]), (1, "*.yml: no file matches\n".to_owned()));
    let (code, output) = run(&files, &["tools", "rules-check"]);
    assert!(code == 2 && output.starts_with("farview tools rules-check: error: --rules is not set"), "{output}");
}

#[test]
fn promql_test_runs_rule_tests_and_scripts_together() {
    let tests = "rule_files: [rules.yaml]\ntests:\n- name: outage\n  input_series: [{series: up, values: 0x9}]\n  alert_rule_test:\n  \
        - {alertname: Down, eval_time: 2m, exp_alerts: [{}]}\n";
    let failing = tests.replace("2m", "1m");
    let script = "load 1m\n a 1\n\neval instant at 0m a\n a 1\n";
    let files = [("rules.yaml", RULES), ("good", tests), ("bad.yml", &failing), ("script.yaml", script)];
    let passed = "good: 1 of 1 passed\nscript: 1 of 1 passed\nall: 2 of 2 passed\n";
    assert_eq!(run(&files, &["promql", "test", "good", "script.yaml"]), (0, passed.to_owned()));
    let failed = "FAIL bad.yml:6: outage: alert Down at 1m: expected 1, got 0\n  expected: labels {\"alertname\": \"Down\"}, annotations {}\n  \
        pending:  {alertname=\"Down\"}\nbad.yml: 0 of 1 passed\nall: 0 of 1 passed\n";
    assert_eq!(run(&files, &["promql", "test", "bad.yml"]), (1, failed.to_owned()));
}

#[test]
fn an_error_names_its_cause_once() {
    let (code, output) = run(&[], &["promql", "query", "up", "--block=missing"]);
    assert_eq!((code, output.matches("No such file or directory").count()), (1, 1), "{output}");
}
