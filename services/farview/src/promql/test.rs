//! `farview promql test`: runs test scripts and unit tests of rules.

use farview_config::read_text;
use farview_promql::engine::{Engine, EngineOptions};
use farview_promql::{parse, script};
use farview_rules::unit_test;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Runs the files, and returns whether all cases have passed.
pub(super) fn run(files: &[&PathBuf], out: &mut dyn Write) -> io::Result<bool> {
    let engine = Engine::new(EngineOptions { workers: 1, parse: parse::Options::all(), ..EngineOptions::default() })?;
    let mut passed = 0;
    let mut total = 0;
    for path in files {
        let score = if is_rule_test(path) {
            let report = unit_test::run_file(path, &engine);
            report.warnings.iter().try_for_each(|warning| writeln!(out, "warning: {warning}"))?;
            report.failures.iter().try_for_each(|failure| writeln!(out, "FAIL {failure}"))?;
            writeln!(out, "{}: {} of {} passed", path.display(), report.passed, report.total)?;
            (report.passed, report.total)
        } else {
            script::run_files(&[path], read_text, out).map(|score| (score.passed(), score.total()))?
        };
        (passed, total) = (passed + score.0, total + score.1);
    }
    writeln!(out, "all: {passed} of {total} passed")?;
    Ok(passed == total)
}

/// Returns whether a file is YAML and not a script, judged by its name or its keys.
fn is_rule_test(path: &Path) -> bool {
    let Ok(text) = read_text(path) else { return false };
    let has_name =
        path.extension().is_some_and(|extension| ["yaml", "yml", "json"].iter().any(|one| extension == *one));
    let has_keys = text.lines().any(|line| line.starts_with("rule_files:") || line.starts_with("tests:"));
    (has_name || has_keys) && script::parse::commands(&text).first().is_some_and(Result::is_err)
}
