//! Measures single queries, after comparing their answers.

use crate::answers::{NATIVE, Points, ROUNDING};
use crate::rounds::{BUDGET, alternate};
use crate::subject::{Request, Subject};
use crate::table::Table;
use crate::{Run, usage};
use anyhow::{Context, ensure};
use farview_model::TimeRange;
use farview_workload::{DURATION, HOUR, MINUTE, Mesh, REQUESTS};
use std::time::Instant;

/// Label of the query for which tables also have the duration and the memory.
const P99: &str = "p99";

/// A row of a table.
pub(crate) struct Question {
    label: &'static str,
    request: Request,
    reads_native_histograms: bool,
}

impl Question {
    pub(crate) fn new(label: &'static str, request: Request) -> Self {
        Self { label, request, reads_native_histograms: false }
    }
}

pub(crate) fn traffic(window: &str) -> String {
    format!("sum by (source_workload) (rate({REQUESTS}[{window}]))")
}

pub(crate) fn p99(window: &str) -> String {
    format!("histogram_quantile(0.99, sum by (le, destination_service) (rate({DURATION}_bucket[{window}])))")
}

/// Returns the usual queries of a mesh's dashboards over hours of data in `range`.
pub(crate) fn over_hours(mesh: Mesh, range: TimeRange) -> Vec<Question> {
    let end = range.maxt + 1 - MINUTE;
    let whole = |query: &str| Request::range(query, range.mint + 5 * MINUTE, end, MINUTE);
    let service = format!("{DURATION}_bucket{{destination_workload='{}'}}", Mesh::name(1));
    let rate = |matchers: &str| format!("sum by (destination_service) (rate({REQUESTS}{matchers}[5m]))");
    let mut all = vec![
        Question::new("traffic", whole(&traffic("5m"))),
        Question::new("error ratio", whole(&format!("{} / {}", rate("{response_code=~'5..'}"), rate("")))),
        Question::new(P99, whole(&p99("5m"))),
        Question::new(
            "p99, one service",
            whole(&format!("histogram_quantile(0.99, sum by (le) (rate({service}[5m])))")),
        ),
        Question::new("p99, instant", Request::instant(&p99("5m"), end)),
        Question::new("p99, last hour", Request::range(&p99("1m"), end + MINUTE - HOUR, end, 15_000)),
    ];
    if mesh.native {
        let query = format!("histogram_quantile(0.99, sum by (destination_service) (rate({DURATION}[5m])))");
        all.push(Question { reads_native_histograms: true, ..Question::new("p99, native", whole(&query)) });
    }
    all
}

/// Checks that two systems have the same samples of a counter in `range`. This is stricter than the tolerance for VictoriaMetrics.
pub(crate) async fn same_samples(reference: &Subject, other: &Subject, range: TimeRange) -> anyhow::Result<()> {
    let query = format!("sum(sum_over_time({REQUESTS}[{}s]))", (range.maxt + 1 - range.mint) / 1_000 + 1);
    let request = Request::instant(&query, range.maxt + 1);
    let expected = reference.ask(&request).await?;
    let found = other.ask(&request).await?;
    expected.compare(&found, ROUNDING).map(drop).with_context(|| other.describe(&request))
}

/// Returns a table with the CPU time of each question, and the differences of the answers for each question and subject, in percent.
/// The first subject is the reference.
pub(crate) async fn measure(
    run: &Run,
    subjects: &[Subject],
    questions: &[Question],
) -> anyhow::Result<(Table, Vec<Vec<f64>>)> {
    for subject in subjects {
        usage::idle(&subject.pids).await?;
    }
    let mut table = Table::new(subjects.iter().map(|it| it.column.clone()));
    let mut differences = vec![];
    let mut of_p99 = None;
    for question in questions {
        let (figures, found) = measure_one(run, subjects, question).await?;
        table.row(question.label, figures.iter().map(|[cpu, ..]| *cpu));
        differences.push(found);
        if question.label == P99 {
            of_p99 = Some(figures);
        }
    }
    if let Some(figures) = of_p99 {
        table.row("p99: duration, s", figures.iter().map(|[_, duration, _]| *duration));
        table.row("p99: memory, MiB", figures.iter().map(|[.., memory]| *memory));
    }
    Ok((table, differences))
}

/// Returns the figures of [`cost`] for each subject, and the differences of the answers in percent.
pub(crate) async fn measure_one(
    run: &Run,
    subjects: &[Subject],
    question: &Question,
) -> anyhow::Result<(Vec<[f64; 3]>, Vec<f64>)> {
    let (known, differences) = compare(run, subjects, question).await?;
    let turn = async |number: usize| match known[number] {
        Some(figures) => Ok(figures),
        None => Ok(cost(&subjects[number], &question.request, run.size.least_cpu).await?.1),
    };
    Ok((alternate(run, subjects.len(), turn).await?, differences))
}

/// Asks each subject once, which also fills the caches for indexes and files. Returns the figures of the subjects that need no further
/// turn, and the differences of the answers in percent.
async fn compare(
    run: &Run,
    subjects: &[Subject],
    question: &Question,
) -> anyhow::Result<(Vec<Option<[f64; 3]>>, Vec<f64>)> {
    let mut known = Vec::new();
    let mut differences = Vec::new();
    let mut reference = None::<Points>;
    for subject in subjects {
        if question.reads_native_histograms && !subject.has_native_histograms {
            known.push(Some([f64::NAN; 3]));
            differences.push(f64::NAN);
            continue;
        }
        let (body, figures) = cost(subject, &question.request, 0.0).await?;
        let context = || subject.describe(&question.request);
        let points = Points::parse(&body).with_context(context)?;
        ensure!(!points.is_empty(), "{}: the answer is empty", context());
        let tolerance = subject.tolerance.max(if question.reads_native_histograms { NATIVE } else { 0.0 });
        let difference = reference.as_ref().map_or(Ok(0.0), |reference| reference.compare(&points, tolerance));
        differences.push(100.0 * difference.with_context(context)?);
        reference.get_or_insert(points);
        // Empty caches hardly matter for a query that takes this long.
        known.push((run.args.rounds.is_none() && figures[1] > BUDGET.as_secs_f64()).then_some(figures));
    }
    Ok((known, differences))
}

/// Repeats a query until it has taken `least_cpu` seconds of CPU time. Returns the last response, the mean CPU time and duration in
/// seconds, and the peak memory in MiB.
async fn cost(subject: &Subject, request: &Request, least_cpu: f64) -> anyhow::Result<(Vec<u8>, [f64; 3])> {
    usage::reset_peak_memory(&subject.pids)?;
    let before = usage::cpu(&subject.pids)?;
    let began = Instant::now();
    let mut times = 0.0;
    loop {
        let body = subject.send(request).await?;
        let took = began.elapsed().as_secs_f64();
        let used = usage::cpu(&subject.pids)? - before;
        let text = || String::from_utf8_lossy(&body);
        ensure!(body.starts_with(br#"{"status":"success""#), "{}: {:.500}", subject.describe(request), text());
        times += 1.0;
        if used >= least_cpu {
            return Ok((body, [used / times, took / times, usage::peak_memory(&subject.pids)]));
        }
    }
}
