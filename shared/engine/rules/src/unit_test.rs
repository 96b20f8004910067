//! Unit tests of rules in the format of `promtool test rules`.

mod file;
mod storage;

use crate::document::{self, FileError};
use crate::{Context, Group, RuleState, Sample, find_files, read_file, samples_of};
use farview_model::number::format_g;
use farview_model::rules::AlertState;
use farview_promql::duration;
use farview_promql::engine::{Engine, EngineOptions, QueryContext};
use file::{AlertCase, ExpectedAlert, QueryCase, Test, TestFile};
use std::path::Path;
use std::time::Duration;
use storage::Storage;

/// Maximum number of evaluations of each rule in a test.
const MAX_EVALUATIONS: i64 = 1_000_000;
const QUERY_TIMEOUT: Duration = Duration::from_secs(100);

/// The result of a test file.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// The number of cases. A file that cannot be used counts as one.
    pub total: usize,
    /// The number of cases that have passed.
    pub passed: usize,
    /// The reasons why the others have failed.
    pub failures: Vec<FileError>,
    /// Patterns of `rule_files` that match no file.
    pub warnings: Vec<FileError>,
}

/// Runs the tests in a file with an engine like `engine`.
pub fn run_file(path: &Path, engine: &Engine) -> Report {
    let mut report = Report::default();
    let name = path.display().to_string();
    let loaded = document::read(path).map_err(|error| vec![error]).and_then(|text| file::parse(&text, &name));
    let loaded = loaded.and_then(|file| Ok((read_groups(path, &file, engine, &mut report.warnings)?, file)));
    let (groups, file) = match loaded {
        Ok(loaded) => loaded,
        Err(failures) => return Report { total: 1, failures, ..report },
    };
    let engine =
        engine.with_options(EngineOptions { default_subquery_step: file.interval, ..engine.options().clone() });
    for test in &file.tests {
        report.total += test.alert_cases.len() + test.query_cases.len();
        let states =
            groups.iter().flat_map(|group| group.rules.iter().map(move |rule| (group, RuleState::new(rule.clone()))));
        let states = states.collect();
        let storage = Storage::new(test.series.clone());
        let mut run = Run { file: &file, name: &name, test, engine: &engine, states, storage, report: &mut report };
        if let Err(message) = run.all() {
            run.check(test.line, Err(message));
            report.total += usize::from(report.passed == report.total);
        }
    }
    report
}

/// Reads the rule files, and returns their groups in the order of evaluation.
fn read_groups(
    path: &Path,
    file: &TestFile,
    engine: &Engine,
    warnings: &mut Vec<FileError>,
) -> Result<Vec<Group>, Vec<FileError>> {
    let folder = glob::Pattern::escape(&path.parent().unwrap_or(path).to_string_lossy());
    let mut groups = Vec::new();
    let mut paths = std::collections::HashSet::new();
    for (line, pattern) in &file.rule_files {
        let found = find_files(&Path::new(&folder).join(pattern).to_string_lossy()).map_err(|error| vec![error])?;
        if found.is_empty() {
            let message = format!("no file matches {pattern}; the path is relative to this file");
            warnings.push(FileError { file: path.display().to_string(), line: Some(*line), message });
        }
        for path in found.into_iter().filter(|path| paths.insert(path.clone())) {
            groups.extend(read_file(&path, &engine.options().parse)?);
        }
    }
    groups.sort_by_key(|group| file.group_order.iter().position(|name| *name == group.name).unwrap_or_default());
    Ok(groups)
}

struct Run<'a> {
    file: &'a TestFile,
    name: &'a str,
    test: &'a Test,
    engine: &'a Engine,
    states: Vec<(&'a Group, RuleState)>,
    storage: Storage,
    report: &'a mut Report,
}

impl Run<'_> {
    /// Evaluates the rules up to the last case, and checks all cases. A failed evaluation ends the test.
    fn all(&mut self) -> Result<(), String> {
        let test = self.test;
        let interval = self.file.interval;
        let times = test.alert_cases.iter().map(|case| case.at).chain(test.query_cases.iter().map(|case| case.at));
        let last = times.max().unwrap_or_default() / interval;
        if last > MAX_EVALUATIONS {
            return Err(format!(
                "the test needs more than {MAX_EVALUATIONS} evaluations; increase evaluation_interval"
            ));
        }
        for step in 0..=last {
            self.evaluate(step * interval)?;
            for case in test.alert_cases.iter().filter(|case| case.at / interval == step) {
                self.check(case.line, self.check_alerts(case));
            }
        }
        for case in &test.query_cases {
            let result = self.check_query(case);
            self.check(
                case.line,
                result.map_err(|error| format!("{} at {}: {error}", case.query, duration::format(case.at))),
            );
        }
        Ok(())
    }

    fn check(&mut self, line: usize, result: Result<(), String>) {
        let Err(message) = result else { return self.report.passed += 1 };
        let message = if self.test.name.is_empty() { message } else { format!("{}: {message}", self.test.name) };
        self.report.failures.push(FileError { file: self.name.to_owned(), line: Some(line), message });
    }

    fn evaluate(&mut self, elapsed: i64) -> Result<(), String> {
        let test = self.test;
        let engine = self.engine;
        let t = self.test.start + elapsed;
        self.storage.load_until(t)?;
        for (group, state) in &mut self.states {
            let cx = Context {
                t,
                interval: self.file.interval,
                query_offset: group.query_offset.unwrap_or_default(),
                limit: group.limit,
                resend_delay: 0,
                external_labels: &test.external_labels,
                external_url: &test.external_url,
            };
            let storage = &self.storage;
            query(engine, storage, &state.rule().expr, t - cx.query_offset)
                .and_then(|result| {
                    let output = state.evaluate(&cx, result, &mut |text| query(engine, storage, text, t));
                    output.map_err(|error| error.to_string())
                })
                .and_then(|output| output.samples.into_iter().try_for_each(|sample| self.storage.add_result(sample)))
                .map_err(|error| {
                    format!("rule {} fails at {}: {error}", state.rule().name, duration::format(elapsed))
                })?;
        }
        Ok(())
    }

    fn check_alerts(&self, case: &AlertCase) -> Result<(), String> {
        let states = self.states.iter().map(|(_, state)| state).filter(|state| state.rule().name == case.name);
        let (firing, pending): (Vec<_>, Vec<_>) =
            states.flat_map(RuleState::alerts).partition(|alert| alert.state == AlertState::Firing);
        let mut found: Vec<ExpectedAlert> = (firing.into_iter())
            .map(|alert| ExpectedAlert { labels: alert.labels.to_map(), annotations: alert.annotations.clone() })
            .collect();
        found.sort();
        if found == case.expected {
            return Ok(());
        }
        let text = |alert: &ExpectedAlert| format!("labels {:?}, annotations {:?}", alert.labels, alert.annotations);
        let pending: String = pending.iter().map(|alert| format!("\n  pending:  {}", alert.labels)).collect();
        let difference = difference(&case.expected, &found, text);
        Err(format!("alert {} at {}: {difference}{pending}", case.name, duration::format(case.at)))
    }

    fn check_query(&self, case: &QueryCase) -> Result<(), String> {
        let mut found = query(self.engine, &self.storage, &case.query, self.test.start + case.at)?;
        found.sort_by(|a, b| a.labels.cmp(&b.labels));
        let equal = |(a, b): (&Sample, &Sample)| {
            let is_near = self.file.is_fuzzy && [a.value.next_up(), a.value.next_down()].contains(&b.value);
            let [x, y] =
                [a, b].map(|sample| sample.histogram.as_deref().map(|histogram| histogram.clone().compacted()));
            a.labels == b.labels && x == y && (a.value == b.value || is_near || (a.value.is_nan() && b.value.is_nan()))
        };
        if found.len() == case.expected.len() && case.expected.iter().zip(&found).all(equal) {
            return Ok(());
        }
        Err(difference(&case.expected, &found, |sample| {
            format!(
                "{} {}",
                sample.labels,
                sample.histogram.as_ref().map_or_else(|| format_g(sample.value), ToString::to_string)
            )
        }))
    }
}

fn query(engine: &Engine, storage: &Storage, text: &str, t: i64) -> Result<Vec<Sample>, String> {
    let answer = engine.instant(&QueryContext::with_timeout(QUERY_TIMEOUT), storage, text, t);
    samples_of(answer.map_err(|error| error.to_string())?.value).map_err(|error| error.to_string())
}

/// Describes the items that only one of the lists has.
fn difference<T>(expected: &[T], found: &[T], text: impl Fn(&T) -> String) -> String {
    let [expected, found] = [expected, found].map(|items| items.iter().map(&text).collect::<Vec<_>>());
    let only = |title: &str, these: &[String], others: &[String]| -> String {
        these.iter().filter(|item| !others.contains(item)).map(|item| format!("\n  {title} {item}")).collect()
    };
    let missing = only("expected:", &expected, &found);
    let extra = only("got:     ", &found, &expected);
    format!("expected {}, got {}{missing}{extra}", expected.len(), found.len())
}
