//! Reads files in the OpenMetrics text format. Their samples may be in any order.

use super::spool::Spool;
use anyhow::{Context, ensure};
use farview_model::number::parse_go;
use farview_model::{Labels, MatchOp, Matcher};
use farview_promql::parse::parse_selector;
use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::Xxh3;

const MAX_LINE_BYTES: u64 = 1 << 20;
/// Number of samples from which those in memory are moved to the spool.
const MAX_LOOSE: usize = 4 << 20;
/// A later time than this, in the year 2286, is probably in milliseconds. In seconds.
const MAX_TIME: f64 = 1e10;

pub(super) struct Files {
    pub(super) spool: Spool,
    hash: u128,
}

/// The samples that are not in the spool yet, by the text of their series. The labels are `None` if the series does not match.
type Loose = HashMap<String, (Option<Labels>, Vec<(i64, f64)>)>;

/// Splits a line after its series.
fn split(line: &str) -> (&str, &str) {
    let (mut depth, mut is_quoted, mut is_escaped) = (0, false, false);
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

fn labels(series: &str) -> anyhow::Result<Labels> {
    // A metric may have the name of a keyword of PromQL, so its name is parsed as a label.
    let (name, rest) = series.split_at(series.find('{').unwrap_or(series.len()));
    let text = match rest.strip_prefix('{').unwrap_or("}") {
        rest if name.is_empty() => format!("{{{rest}"),
        rest => format!("{{__name__={name:?},{rest}"),
    };
    let matchers = parse_selector(&text).ok().filter(|all| all.iter().all(|one| one.op() == MatchOp::Equal));
    let matchers = matchers.context("expected a series such as name{label=\"value\"}")?;
    Ok(Labels::from_pairs(matchers.iter().map(|one| (one.name(), one.value()))))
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
    pub(super) fn read(paths: &[PathBuf], matchers: &[Matcher], mut spool: Spool) -> anyhow::Result<Self> {
        let mut hash = Xxh3::new();
        for path in paths {
            read_file(path, matchers, &mut spool, &mut hash).with_context(|| path.display().to_string())?;
        }
        Ok(Self { spool, hash: hash.digest128() })
    }

    pub(super) fn identity(&self) -> String {
        self.hash.to_string()
    }
}

fn read_file(path: &Path, matchers: &[Matcher], spool: &mut Spool, hash: &mut Xxh3) -> anyhow::Result<()> {
    let (mut file, mut line, mut loose, mut count) =
        (BufReader::new(std::fs::File::open(path)?), String::new(), Loose::new(), 0);
    let mut flush = |loose: &mut Loose| {
        loose
            .drain()
            .try_for_each(|(_, (labels, floats))| labels.map_or(Ok(()), |labels| spool.add_floats(&labels, floats)))
    };
    for number in 1u64.. {
        line.clear();
        let mut read_line = || {
            let len = file
                .by_ref()
                .take(MAX_LINE_BYTES)
                .read_line(&mut line)
                .context("expected text in UTF-8, without compression")?;
            ensure!((len as u64) < MAX_LINE_BYTES, "it is longer than {MAX_LINE_BYTES} bytes");
            let text = line.trim_start_matches('\u{feff}').trim();
            if !text.is_empty() && !text.starts_with('#') {
                hash.update(text.as_bytes());
                let (series, rest) = split(text);
                if !loose.contains_key(series) {
                    let matches = |labels: &Labels| {
                        matchers.iter().all(|one| one.matches(labels.get(one.name()).unwrap_or_default()))
                    };
                    loose.insert(series.to_owned(), (Some(labels(series)?).filter(matches), Vec::new()));
                    count += series.len() / 8;
                }
                let sample = sample(rest)?;
                loose.get_mut(series).into_iter().for_each(|(_, floats)| floats.push(sample));
                count += 1;
            }
            Ok(len)
        };
        if read_line().with_context(|| format!("line {number}"))? == 0 {
            break;
        }
        if count >= MAX_LOOSE {
            count = 0;
            flush(&mut loose)?;
        }
    }
    flush(&mut loose)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_labels_may_have_any_character() {
        let (series, rest) = split(r#"sum{a="} \\",b="\" #\n"} -Inf 1.5 # {trace_id="1"} 2"#);
        assert_eq!(labels(series).unwrap(), Labels::from_pairs([("__name__", "sum"), ("a", "} \\"), ("b", "\" #\n")]));
        assert_eq!(sample(rest).unwrap(), (1_500, f64::NEG_INFINITY));
        assert_eq!(
            [labels("up"), labels("up{}"), labels(r#"{"up"}"#)].map(|all| all.unwrap().to_string()),
            [r#"{__name__="up"}"#; 3]
        );
        assert!(sample(" 1 1767225600000").unwrap_err().to_string().contains("seconds"));
    }
}
