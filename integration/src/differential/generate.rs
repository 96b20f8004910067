//! Generates random queries over the series of [`super::data`]. They are mostly valid and cover the whole language.

use super::data::{LENGTH, START};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::fmt;

/// A query with its evaluation time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    /// The PromQL expression.
    pub text: String,
    /// Time of an instant query or of the first step, in ms.
    pub start: i64,
    /// Time of the last step, in ms.
    pub end: i64,
    /// Interval between two steps in ms; 0 for an instant query.
    pub step: i64,
}

impl fmt::Display for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { text, start, end, step } = self;
        match step {
            0 => write!(f, "{text}\n  at {start} ms"),
            _ => write!(f, "{text}\n  from {start} to {end} by {step} ms"),
        }
    }
}

/// Returns whether delayed name removal is enabled for this seed.
pub(super) const fn delayed_names(seed: u64) -> bool {
    seed.is_multiple_of(2)
}

/// An endless sequence of random queries, reproducible by its seed.
pub struct Questions {
    rng: StdRng,
    /// Whether the queries are for an engine with delayed name removal.
    delayed_names: bool,
}

impl Questions {
    /// Starts the sequence of a seed.
    pub fn new(seed: u64) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), delayed_names: delayed_names(seed) }
    }
}

impl Iterator for Questions {
    type Item = Question;

    fn next(&mut self) -> Option<Question> {
        let depth = self.rng.random_range(0..4);
        let text = if self.chance(1, 20) { self.scalar(depth) } else { self.vector(depth) };
        let instant = self.chance(1, 2);
        // Sorting has no effect on range queries, and the series that it drops changed after Prometheus 3.5.
        let text = match self.rng.random_range(0..if instant { 20 } else { 1 }) {
            1 | 2 => format!("{}({text})", self.word(&["sort", "sort_desc"])),
            3 => {
                let name = self.word(&["sort_by_label", "sort_by_label_desc"]);
                let label = self.word(LABELS);
                format!("{name}({text}, \"{label}\", \"instance\")")
            }
            4 => self.matrix(depth),
            _ => text,
        };
        let start = START + self.rng.random_range(-300_000..LENGTH + 300_000);
        if instant {
            return Some(Question { text, start, end: start, step: 0 });
        }
        let step = self.pick(&[1_000, 7_000, 15_000, 30_000, 60_000, 300_000]);
        let end = start + step * self.rng.random_range(0..40);
        // In Prometheus 3.5, `info` returns wrong labels at steps where an input series has no sample.
        // The test series start and end at different times, so these queries stay a minute away from both ends of the data.
        let inside = |t: i64| if text.contains("info(") { t.clamp(START + 60_000, START + LENGTH - 60_000) } else { t };
        let start = inside(start);
        let end = inside(end);
        Some(Question { text, start, end, step })
    }
}

impl Questions {
    /// Returns a damaged query, in which words are removed, duplicated, swapped or replaced.
    pub fn spoiled(&mut self) -> Option<Question> {
        const WORDS: &[&str] = &[
            "(",
            ")",
            "[",
            "]",
            "{",
            "}",
            ",",
            "+",
            "-",
            "*",
            "^",
            "==",
            "=",
            "=~",
            "!",
            "@",
            ":",
            "#",
            "\"",
            "'",
            "5m",
            "1",
            "by",
            "on",
            "bool",
            "offset",
            "group_left",
            "ignoring",
            "without",
            "sum",
            "rate",
            "up",
            "and",
            "start()",
            "1.2.3",
            "0x",
            "5mm",
            "$",
            "é",
        ];
        let mut question = self.next()?;
        let mut words = words(&question.text);
        for _ in 0..self.rng.random_range(1..3) {
            let at = self.rng.random_range(0..words.len());
            match self.rng.random_range(0..5) {
                0 if words.len() > 1 => drop(words.remove(at)),
                1 => words.insert(at, words[at]),
                2 => words.swap(at, 0),
                3 => words.truncate(at + 1),
                _ => words.insert(at, self.word(WORDS)),
            }
        }
        question.text = words.concat();
        Some(question)
    }
}

/// Splits a text into words, runs of spaces, and single characters.
fn words(text: &str) -> Vec<&str> {
    let kind = |c: char| if c.is_alphanumeric() || c == '_' { 1 } else { u32::from(c) + 2 };
    let mut words = Vec::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let end = rest.find(|c| kind(c) != kind(first)).unwrap_or(rest.len());
        let end = if kind(first) == 1 { end } else { first.len_utf8() };
        words.push(&rest[..end]);
        rest = &rest[end..];
    }
    words
}

const FLOATS: &[&str] = &["requests_total", "temperature", "level", "gappy", "target_info", "latency_bucket"];
const HISTOGRAMS: &[&str] = &["native", "native_gauge", "custom", "mixed"];
const LABELS: &[&str] = &["job", "instance", "code", "le", "version", "none"];
const RANGES: &[&str] = &["20s", "45s", "1m", "2m30s", "5m", "17m", "1h"];
const OFFSETS: &[&str] = &["30s", "3m", "-45s", "1h"];
/// Duration expressions. The last ones have no valid result.
const COMPUTED: &[&str] = &[
    "1m * 2",
    "5m - 30s",
    "2 ^ 3 * 10",
    "(45s + 1m) / 2",
    "100 % 40s",
    "90",
    "1m / 7",
    "-(-2m)",
    "1h / 60 * 1.5",
    "-1m",
    "1m / 0",
    "30s % 0",
    "1m - 60",
];
const MATCHERS: &[&str] = &[
    r#"job="api""#,
    r#"job!="db""#,
    r#"instance=~"a|b""#,
    r#"instance!~"c.*""#,
    r#"code=~"[45].*""#,
    r#"code="200""#,
    r#"none="""#,
    r#"le="1""#,
    r#"job=~".+""#,
];
const NUMBERS: &[&str] = &[
    "0", "1", "2", "0.5", "-1", "3", "100", "1e3", "-0.25", "Inf", "-Inf", "NaN", "0.9", "7", "1e-9", "0x1F", "1_000",
];

impl Questions {
    fn chance(&mut self, of: u32, all: u32) -> bool {
        self.rng.random_ratio(of, all)
    }

    fn pick<T: Copy>(&mut self, list: &[T]) -> T {
        list.choose(&mut self.rng).copied().unwrap_or(list[0])
    }

    fn word(&mut self, list: &[&'static str]) -> &'static str {
        self.pick(list)
    }

    fn number(&mut self) -> String {
        if self.chance(1, 3) { format!("{}", self.rng.random_range(-20..50)) } else { self.word(NUMBERS).to_owned() }
    }

    fn labels(&mut self) -> String {
        let count = self.rng.random_range(0..3);
        (0..count).map(|_| self.word(LABELS)).collect::<Vec<_>>().join(", ")
    }

    fn selector(&mut self) -> String {
        let name = if self.chance(1, 4) { self.word(HISTOGRAMS) } else { self.word(FLOATS) };
        // With several matchers on the same label, the result of `absent` depends on their order, which Prometheus sometimes changes.
        let mut matchers: Vec<_> = (0..self.rng.random_range(0..3)).map(|_| self.word(MATCHERS)).collect();
        matchers.dedup_by_key(|matcher| matcher.split(['=', '!']).next());
        match self.rng.random_range(0..20) {
            0 => format!("{{__name__=~\"level|gappy\",{}}}", matchers.join(",")),
            1 => format!("{{\"{name}\"}}"),
            _ if matchers.is_empty() => name.to_owned(),
            _ => format!("{name}{{{}}}", matchers.join(",")),
        }
    }

    fn range(&mut self) -> &'static str {
        let computed = self.chance(1, 12);
        self.word(if computed { COMPUTED } else { RANGES })
    }

    fn modifiers(&mut self) -> String {
        let offset = if self.chance(1, 6) { format!(" offset {}", self.word(OFFSETS)) } else { String::new() };
        let at = match self.rng.random_range(0..16) {
            0 => " @ start()".to_owned(),
            1 => " @ end()".to_owned(),
            2 => format!(" @ {}", (START + self.rng.random_range(0..LENGTH)) / 1_000),
            _ => String::new(),
        };
        format!("{at}{offset}")
    }

    fn matrix(&mut self, depth: u32) -> String {
        if depth == 0 || self.chance(4, 5) {
            let selector = self.selector();
            let range = self.range();
            // Parentheses are needed, because a following operator would belong to the duration. Errors in it have other texts in
            // Prometheus 3.5.
            if self.chance(1, 30) {
                return format!("{selector}[{range}] offset ({})", self.word(COMPUTED));
            }
            return format!("{selector}[{range}]{}", self.modifiers());
        }
        let inner = self.vector(depth - 1);
        let range = self.range();
        let step = if self.chance(1, 4) { "" } else { self.word(&["13s", "30s", "1m", "10 * 6", "1m - 47s"]) };
        format!("({inner})[{range}:{step}]{}", self.modifiers())
    }

    fn scalar(&mut self, depth: u32) -> String {
        match self.rng.random_range(0..if depth == 0 { 3 } else { 7 }) {
            0 => "(time() % 100)".to_owned(),
            1 | 2 => self.number(),
            3 => format!("scalar({})", self.vector(depth - 1)),
            4 => "pi()".to_owned(),
            5 => {
                let a = self.scalar(depth - 1);
                let b = self.scalar(depth - 1);
                format!("({a} {} {b})", self.word(&["+", "-", "*", "/", "%", "^", "== bool", "< bool"]))
            }
            _ => format!("-({})", self.scalar(depth - 1)),
        }
    }

    fn vector(&mut self, depth: u32) -> String {
        if depth == 0 {
            return format!("{}{}", self.selector(), self.modifiers());
        }
        match self.rng.random_range(0..24) {
            0..=4 => self.over_range(depth),
            5..=8 => self.aggregation(depth),
            9..=13 => self.binary(depth),
            14..=16 => self.function(depth),
            17 => self.histogram(),
            18 => self.relabelled(depth),
            19 => format!("-{}", self.vector(depth - 1)),
            20 => format!("vector({})", self.scalar(depth - 1)),
            21 => format!("({})", self.vector(depth - 1)),
            22 => {
                format!("absent({})", self.vector(depth - 1))
            }
            _ => format!("{}{}", self.selector(), self.modifiers()),
        }
    }

    fn over_range(&mut self, depth: u32) -> String {
        const FUNCTIONS: &[&str] = &[
            "rate",
            "increase",
            "delta",
            "irate",
            "idelta",
            "deriv",
            "resets",
            "changes",
            "avg_over_time",
            "sum_over_time",
            "min_over_time",
            "max_over_time",
            "count_over_time",
            "last_over_time",
            "stddev_over_time",
            "stdvar_over_time",
            "present_over_time",
            "absent_over_time",
            "ts_of_min_over_time",
            "ts_of_max_over_time",
            "ts_of_last_over_time",
        ];
        match self.rng.random_range(0..14) {
            2 => {
                let matrix = self.matrix(depth - 1);
                let factors = self.word(&["0.3, 0.6", "0.99, 0.01", "0.5, 0.5"]);
                format!("double_exponential_smoothing({matrix}, {factors})")
            }
            // Use series without NaN, which Prometheus 3.5 includes when sorting.
            3 => {
                let selector = self.word(&["level", "requests_total"]);
                let range = self.range();
                format!("mad_over_time({selector}[{range}]{})", self.modifiers())
            }
            0 => {
                let matrix = self.matrix(depth - 1);
                let quantile = self.word(&["0.5", "0.9", "0", "1", "-1", "2", "NaN"]);
                format!("quantile_over_time({quantile}, {matrix})")
            }
            1 => {
                let matrix = self.matrix(depth - 1);
                let seconds = self.number();
                format!("predict_linear({matrix}, {seconds})")
            }
            _ => {
                let mut name = self.word(FUNCTIONS);
                let matrix = self.matrix(depth - 1);
                if self.delayed_names && name == "last_over_time" && matrix.contains(':') {
                    // Within subqueries, Prometheus 3.5 forgets which names are to be removed.
                    name = "max_over_time";
                }
                format!("{name}({matrix})")
            }
        }
    }

    fn aggregation(&mut self, depth: u32) -> String {
        let inner = self.vector(depth - 1);
        let grouping = match self.rng.random_range(0..4) {
            0 => String::new(),
            1 => format!(" without ({})", self.labels()),
            _ => format!(" by ({})", self.labels()),
        };
        match self.rng.random_range(0..10) {
            0 => {
                let quantile = self.word(&["0.5", "0.99", "0", "1", "-0.1", "1.5", "NaN"]);
                format!("quantile{grouping} ({quantile}, {inner})")
            }
            1 => {
                // Which of several equal values are selected depends on the order of the series, which is random after other functions.
                let name = self.word(&["topk", "bottomk"]);
                let k = self.rng.random_range(-1..5);
                let selector = self.selector();
                let modifiers = self.modifiers();
                format!("{name}{grouping} ({k}, {selector}{modifiers})")
            }
            3 => {
                let selector = self.selector();
                let modifiers = self.modifiers();
                match self.rng.random_range(0..5) {
                    0 | 1 => {
                        let k = self.rng.random_range(-1..5);
                        format!("limitk{grouping} ({k}, {selector}{modifiers})")
                    }
                    // With `@`, Prometheus 3.5 uses the parameter of the first step for all steps.
                    2 => format!("limitk{grouping} (time() % 7, {selector})"),
                    _ => {
                        let ratio = self.word(&["0.5", "-0.5", "0.1", "-0.9", "1", "-1", "0", "2", "-3"]);
                        format!("limit_ratio{grouping} ({ratio}, {selector}{modifiers})")
                    }
                }
            }
            // Round the values, because a difference in the last digit would result in another label.
            2 => format!("count_values{grouping} (\"value\", round({}, 0.01))", self.selector()),
            _ => {
                let name = self.word(&["sum", "avg", "min", "max", "count", "group", "stddev", "stdvar"]);
                format!("{name}{grouping} ({inner})")
            }
        }
    }

    fn binary(&mut self, depth: u32) -> String {
        const ARITHMETIC: &[&str] = &["+", "-", "*", "/", "%", "^", "atan2"];
        const COMPARISON: &[&str] = &["==", "!=", "<", ">", "<=", ">="];
        let compares = self.chance(2, 5);
        let op = if compares { self.word(COMPARISON) } else { self.word(ARITHMETIC) };
        let bool = if compares && self.chance(1, 2) { " bool" } else { "" };
        let a = self.vector(depth - 1);
        match self.rng.random_range(0..10) {
            0..=2 => format!("{a} {op}{bool} {}", self.scalar(depth - 1)),
            3 => format!("{} {op}{bool} {a}", self.scalar(depth - 1)),
            4 => {
                // In Prometheus 3.5, the first step determines whether the name is removed.
                let sets: &[_] = if self.delayed_names { &["and", "unless"] } else { &["and", "unless", "or"] };
                let set = self.word(sets);
                let on = self.matching();
                format!("{a} {set}{on} {}", self.vector(depth - 1))
            }
            5 => {
                let side = self.word(&["group_left", "group_right"]);
                let more = self.word(&["", "version", "code"]);
                let b = self.vector(depth - 1);
                format!("{a} {op}{bool} on (job, instance) {side} ({more}) {b}")
            }
            6 => {
                // Equal series on both sides always match.
                format!("{a} {op}{bool} {a}")
            }
            _ => {
                let on = self.matching();
                let b = self.vector(depth - 1);
                format!("{a} {op}{bool}{on} {b}")
            }
        }
    }

    fn matching(&mut self) -> String {
        match self.rng.random_range(0..3) {
            0 => String::new(),
            1 => format!(" on ({})", self.labels()),
            _ => format!(" ignoring ({})", self.labels()),
        }
    }

    fn function(&mut self, depth: u32) -> String {
        const ONE: &[&str] = &[
            "abs", "ceil", "floor", "exp", "ln", "log2", "log10", "sqrt", "sgn", "round", "deg", "rad", "sin", "cos",
            "tan", "asin", "acos", "atan", "sinh", "cosh", "tanh", "asinh", "acosh", "atanh",
        ];
        // Use finite times, because the date of NaN depends on the processor in Go.
        const DATES: &[&str] =
            &["day_of_month", "day_of_week", "day_of_year", "days_in_month", "hour", "minute", "month", "year"];
        let inner = self.vector(depth - 1);
        match self.rng.random_range(0..7) {
            6 => {
                // With `@`, Prometheus ignores the offset.
                let offset = if self.chance(1, 3) { format!(" offset {}", self.word(OFFSETS)) } else { String::new() };
                format!("{}(timestamp({}{offset}))", self.word(DATES), self.selector())
            }
            0 => format!("clamp({inner}, {}, {})", self.number(), self.number()),
            1 => {
                let name = self.word(&["clamp_min", "clamp_max", "round"]);
                format!("{name}({inner}, {})", self.number())
            }
            _ => match self.word(ONE) {
                // These functions magnify the last digit of a computed argument, which may differ between Go and Rust.
                name @ ("sin" | "cos" | "tan") => format!("{name}({})", self.selector()),
                name => format!("{name}({inner})"),
            },
        }
    }

    fn histogram(&mut self) -> String {
        let inner = match self.rng.random_range(0..4) {
            0 => format!("rate(latency_bucket[{}])", self.word(RANGES)),
            1 => format!("rate(native[{}])", self.word(RANGES)),
            2 => format!("sum by (job) ({})", self.word(HISTOGRAMS)),
            // Not negative, because quantiles of negative observations are not useful.
            _ => self.selector(),
        };
        match self.rng.random_range(0..4) {
            0 => {
                let name = self.word(&[
                    "histogram_count",
                    "histogram_sum",
                    "histogram_avg",
                    "histogram_stddev",
                    "histogram_stdvar",
                ]);
                format!("{name}({inner})")
            }
            1 => {
                // Below the first bound of a classic histogram, the result was NaN in Prometheus 3.5.
                let lower = self.word(&["0.2", "0.5", "1", "3"]);
                format!("histogram_fraction({lower}, {}, {inner})", self.number())
            }
            _ => {
                let quantile = self.word(&["0.5", "0.9", "0.99", "0", "1", "-1", "2", "NaN"]);
                format!("histogram_quantile({quantile}, {inner})")
            }
        }
    }

    fn relabelled(&mut self, depth: u32) -> String {
        if self.chance(1, 5) {
            // Use series without gaps, because after a gap Prometheus 3.5 uses the labels of another series.
            let inner = self.word(&["level", "native", "sum by (job, instance) (custom)"]);
            let data = self.word(&["", r#", {version=~".+"}"#, r#", {version="1"}"#, r#", {__name__="target_info"}"#]);
            return format!("info({inner}{data})");
        }
        let inner = self.vector(depth - 1);
        let to = self.word(&["new", "job", "code"]);
        let from = self.word(LABELS);
        if self.chance(1, 3) {
            return format!("label_join({inner}, \"{to}\", \"-\", \"job\", \"{from}\")");
        }
        let value = self.word(&["x", "$1", "", "${1}y"]);
        let pattern = self.word(&["(.*)", "a(.*)", "(.).*", ""]);
        format!("label_replace({inner}, \"{to}\", \"{value}\", \"{from}\", \"{pattern}\")")
    }
}
