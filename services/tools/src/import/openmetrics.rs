//! Reads files in the OpenMetrics text format. Their samples may be in any order.

use super::spool::Spool;
use super::writer::MAX_SERIES;
use anyhow::{Context, bail, ensure};
use farview_model::number::{parse_go, push_g};
use farview_model::{Labels, LabelsBuilder, METRIC_NAME, Matcher, TimeRange};
use std::collections::{HashMap, HashSet};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

const MAX_LINE_BYTES: u64 = 1 << 20;
/// Number of samples from which those in memory are moved to the spool.
const MAX_LOOSE: usize = 4 << 20;
/// A later time than this, in the year 2286, is probably in milliseconds. In seconds.
const MAX_TIME: f64 = 1e10;

/// One in this many series is remembered, to estimate their number.
const SAMPLED: u64 = 64;

/// Files that have been checked completely. They are read again for each part of their series.
pub(super) struct Files {
    paths: Vec<PathBuf>,
    hash: u128,
    /// The times of all samples.
    pub(super) range: TimeRange,
    /// The number of parts, so that the series of one fit into a block.
    pub(super) parts: u64,
}

/// A line with a sample.
struct Line<'a> {
    text: &'a str,
    series: &'a str,
    sample: (i64, f64),
    /// The label whose values are numbers in the current metric family.
    numeric_label: Option<&'static str>,
}

/// The samples that are not in the spool yet, by the text of their series. The labels are `None` if the series does not match.
type Loose = HashMap<String, (Option<Labels>, Vec<(i64, f64)>)>;

/// Splits a line after its series.
fn split(line: &str) -> (&str, &str) {
    let mut depth = 0;
    let mut is_quoted = false;
    let mut is_escaped = false;
    let end = line.bytes().position(|byte| {
        match (byte, is_quoted) {
            (b'"', _) if !is_escaped => is_quoted = !is_quoted,
            (b'{', false) => depth += 1,
            (b'}', false) => depth -= 1,
            _ => {}
        }
        is_escaped = byte == b'\\' && !is_escaped;
        depth == 0 && byte.is_ascii_whitespace()
    });
    line.split_at(end.unwrap_or(line.len()))
}

/// Takes a name or a quoted text from the start of `rest`. As in OpenMetrics, a backslash before any other character than `n`, `"` and `\` stays.
fn take_word(rest: &mut &str) -> Option<String> {
    let Some(quoted) = rest.strip_prefix('"') else {
        let end = rest.find(|one: char| !one.is_alphanumeric() && !"_:.".contains(one)).unwrap_or(rest.len());
        let (name, after) = rest.split_at(end);
        *rest = after.trim_start();
        return (!name.is_empty()).then(|| name.to_owned());
    };
    let mut text = String::new();
    let mut characters = quoted.chars();
    loop {
        match characters.next()? {
            '"' => break,
            '\\' => match characters.next()? {
                'n' => text.push('\n'),
                one @ ('"' | '\\') => text.push(one),
                other => text.extend(['\\', other]),
            },
            other => text.push(other),
        }
    }
    *rest = characters.as_str().trim_start();
    Some(text)
}

fn parse_labels(series: &str) -> Option<LabelsBuilder> {
    let mut labels = LabelsBuilder::new(&Labels::empty());
    let mut rest = series;
    if !rest.starts_with('{') {
        labels.set(METRIC_NAME, &take_word(&mut rest)?);
    }
    if !rest.is_empty() {
        rest = rest.strip_prefix('{')?.strip_suffix('}')?.trim_start();
    }
    while !rest.is_empty() {
        let word = take_word(&mut rest)?;
        let (name, value) = match rest.strip_prefix('=').map(str::trim_start) {
            Some(value) => {
                rest = Some(value).filter(|value| value.starts_with('"'))?;
                (word, take_word(&mut rest)?)
            }
            None => (METRIC_NAME.to_owned(), word),
        };
        labels.get(&name).is_none().then(|| labels.set(&name, &value))?;
        rest = if rest.is_empty() { rest } else { rest.strip_prefix(',')?.trim_start() };
    }
    labels.get(METRIC_NAME).is_some().then_some(labels)
}

/// Parses a series. The bounds of buckets and quantiles are written as Prometheus 3 writes them, such as `1.0` for `1`.
fn labels(series: &str, numeric_label: Option<&str>) -> anyhow::Result<Labels> {
    let mut labels =
        parse_labels(series).context("expected a series such as name{label=\"value\"}, with each label once")?;
    if let Some(name) = numeric_label
        && let Some(number) = labels.get(name).and_then(parse_go)
    {
        let mut text = String::new();
        push_g(&mut text, number + 0.0);
        if number.is_finite() && !text.contains(['e', '.']) {
            text += ".0";
        }
        labels.set(name, &text);
    }
    Ok(labels.build())
}

fn sample(text: &str) -> anyhow::Result<(i64, f64)> {
    // An exemplar follows the sign #.
    let mut words = text.split('#').next().unwrap_or_default().split_whitespace();
    let value = words.next().and_then(parse_go).context("expected a value after the series")?;
    let time = words.next().and_then(parse_go).context("expected a time in seconds after the value")?;
    ensure!(time.abs() < MAX_TIME, "the time must be in seconds, not in milliseconds");
    ensure!(words.next().is_none(), "expected the end of the line after the time");
    Ok(((time * 1_000.0).round() as i64, value))
}

impl Files {
    /// Checks the files, so that a fault in one of them stops the import before any block is uploaded.
    pub(super) fn open(paths: &[PathBuf]) -> anyhow::Result<Self> {
        let mut hash = Xxh3::new();
        let mut range = TimeRange::EMPTY;
        let mut sampled = HashSet::new();
        let mut last = String::new();
        let mut check = |line: Line<'_>| {
            hash.update(line.text.as_bytes());
            range = range.union(TimeRange::new(line.sample.0, line.sample.0));
            if line.series != last {
                labels(line.series, None)?;
                line.series.clone_into(&mut last);
                sampled.extend(Some(xxh3_64(line.series.as_bytes())).filter(|hash| hash.is_multiple_of(SAMPLED)));
            }
            Ok(())
        };
        paths.iter().try_for_each(|path| each_sample(path, &mut check))?;
        let parts = (sampled.len() as u64 * SAMPLED).div_ceil(MAX_SERIES as u64).max(1);
        Ok(Self { paths: paths.to_vec(), hash: hash.digest128(), range, parts })
    }

    pub(super) fn identity(&self) -> String {
        self.hash.to_string()
    }

    /// Adds the matching series of one part to a spool.
    pub(super) fn read(&self, part: u64, matchers: &[Matcher], spool: &mut Spool) -> anyhow::Result<()> {
        let mut loose = Loose::new();
        let mut count = 0;
        let mut flush = |loose: &mut Loose| {
            let mut all = loose.drain().filter_map(|(_, (labels, floats))| Some((labels?, floats)));
            all.try_for_each(|(labels, floats)| spool.add_floats(&labels, floats))
        };
        let matches =
            |labels: &Labels| matchers.iter().all(|one| one.matches(labels.get(one.name()).unwrap_or_default()));
        let mut add = |line: Line<'_>| {
            if self.parts > 1 && xxh3_64(line.series.as_bytes()) / SAMPLED % self.parts != part {
                return Ok(());
            }
            if !loose.contains_key(line.series) {
                let labels = Some(labels(line.series, line.numeric_label)?).filter(matches);
                loose.insert(line.series.to_owned(), (labels, Vec::new()));
                count += line.series.len() / 8;
            }
            loose.get_mut(line.series).into_iter().for_each(|(_, floats)| floats.push(line.sample));
            count += 1;
            if count >= MAX_LOOSE {
                count = 0;
                flush(&mut loose)?;
            }
            Ok(())
        };
        self.paths.iter().try_for_each(|path| each_sample(path, &mut add))?;
        flush(&mut loose)
    }
}

/// Calls a function for each line of a file that has a sample.
fn each_sample(path: &Path, each: &mut impl FnMut(Line<'_>) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let place = || path.display().to_string();
    let file = std::fs::File::open(path).with_context(place)?;
    ensure!(file.metadata()?.is_file(), "{}: expected a regular file, because it is read more than once", place());
    let mut file = BufReader::new(file);
    let mut line = String::new();
    let mut numeric_label = None;
    let mut has_ended = false;
    for number in 1u64.. {
        line.clear();
        let mut read_line = || {
            let mut rest = file.by_ref().take(MAX_LINE_BYTES);
            let len = rest.read_line(&mut line).context("expected text in UTF-8, without compression")?;
            ensure!((len as u64) < MAX_LINE_BYTES, "it is longer than {MAX_LINE_BYTES} bytes");
            let text = line.trim_start_matches('\u{feff}').trim();
            if let Some(comment) = text.strip_prefix('#').map(str::trim_start) {
                has_ended |= comment == "EOF";
                if comment.starts_with("TYPE ") {
                    let kinds = [(" histogram", "le"), (" summary", "quantile")];
                    numeric_label = kinds.into_iter().find(|(kind, _)| comment.ends_with(kind)).map(|(_, label)| label);
                }
            } else if !text.is_empty() {
                has_ended = false;
                let (series, rest) = split(text);
                each(Line { text, series, sample: sample(rest)?, numeric_label })?;
            }
            Ok(len)
        };
        if read_line().with_context(|| format!("{}: line {number}", place()))? == 0 {
            break;
        }
    }
    if !has_ended {
        bail!(
            "{}: it may be cut off, because it does not end with the line # EOF; add that line if the file is complete",
            place()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_labels_may_have_any_character() {
        let (series, rest) = split(r#"sum{a="} \\",b="\" #\n"} -Inf 1.5 # {trace_id="1"} 2"#);
        assert_eq!(
            labels(series, None).unwrap(),
            Labels::from_pairs([("__name__", "sum"), ("a", "} \\"), ("b", "\" #\n")])
        );
        assert_eq!(sample(rest).unwrap(), (1_500, f64::NEG_INFINITY));
        assert_eq!(
            ["up", "up{}", r#"{"up"}"#].map(|series| labels(series, None).unwrap().to_string()),
            [r#"{__name__="up"}"#; 3]
        );
        assert!(sample(" 1 1767225600000").unwrap_err().to_string().contains("seconds"));
    }

    #[test]
    fn labels_are_read_as_promtool_reads_them() {
        let value = |series, name| labels(series, Some("le")).unwrap().get(name).unwrap().to_owned();
        assert_eq!(value(r#"m{path="C:\temp"}"#, "path"), r"C:\temp");
        let bounds = [r#"m{le="1"}"#, r#"m{le="0.50"}"#, r#"m{le="+Inf"}"#, r#"m{le="1000000"}"#];
        assert_eq!(bounds.map(|series| value(series, "le")), ["1.0", "0.5", "+Inf", "1e+06"]);
        for series in [r#"m{a="1",a="2"}"#, "m{a=1}", r#"m{a="1""#, r#"{a="1"}"#, r#"m{a="1" b="2"}"#] {
            assert!(labels(series, None).is_err(), "{series}");
        }
    }

    #[test]
    fn a_file_that_is_cut_off_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        for (text, is_complete) in
            [("m 1 17\n# EOF", true), ("m 1 17\r\n# EOF\r\n\r\n", true), ("m 1 17", false), ("# EOF\nm 1 1\n", false)]
        {
            std::fs::write(&path, text).unwrap();
            assert_eq!(Files::open(std::slice::from_ref(&path)).is_ok(), is_complete, "{text}");
        }
    }
}
