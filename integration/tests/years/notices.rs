//! Reads from the warnings and infos of an answer which samples they name as missing.

use crate::bucket::Upload;
use crate::query::Answer;
use crate::samples::Record;
use crate::sender;
use anyhow::{Context, bail};
use farview_model::{Labels, TimeRange};
use farview_storeapi::{Cause, times};
use jiff::Timestamp;

/// The kind of endpoint that a notice is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// The sidecar of a replica.
    Sidecar(String),
    Stores,
    Receivers,
    Queries,
    /// An address or a DNS name that has never answered.
    Unknown,
}

pub(crate) struct Notice<'a> {
    pub(crate) text: &'a str,
    pub(crate) is_warning: bool,
    pub(crate) subject: Subject,
    /// The external labels and the times that it names.
    pub(crate) data: Vec<(Labels, TimeRange)>,
}

impl Notice<'_> {
    /// Returns the times that it names for the samples of a server.
    pub(crate) fn times<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = TimeRange> + 'a {
        let matches = |labels: &Labels, name, own: &str| labels.get(name).is_none_or(|value| value == own);
        let is_own =
            move |set: &Labels| matches(set, "cluster", record.cluster) && matches(set, "replica", &record.replica);
        self.data.iter().filter(move |(labels, _)| is_own(labels)).map(|(_, range)| *range)
    }
}

/// The history that notices refer to if they name the time of an upload or a request instead of the times of samples.
pub(crate) struct History<'a> {
    pub(crate) uploads: &'a [Upload],
    pub(crate) requests: &'a [(i64, TimeRange)],
}

/// Returns the notices about missing data. A warning in other words is an error, because it would name nothing.
pub(crate) fn read<'a>(answer: &'a Answer, history: &History<'_>) -> anyhow::Result<Vec<Notice<'a>>> {
    let mut notices = Vec::new();
    for (texts, is_warning) in [(&answer.warnings, true), (&answer.infos, false)] {
        for text in texts {
            match parse(text, history).with_context(|| text.clone())? {
                Some((subject, data)) => notices.push(Notice { text, is_warning, subject, data }),
                None if is_warning => bail!("unexpected warning: {text}"),
                None => {}
            }
        }
    }
    Ok(notices)
}

type Named = (Subject, Vec<(Labels, TimeRange)>);

fn parse(text: &str, history: &History<'_>) -> anyhow::Result<Option<Named>> {
    let time_after = |words| -> anyhow::Result<Option<i64>> {
        let word = text.split_once(words).and_then(|(_, rest): (_, &str)| rest.split(' ').next());
        Ok(word.map(str::parse::<Timestamp>).transpose()?.map(Timestamp::as_millisecond))
    };
    let pushed = || Labels::from_pairs([("cluster", sender::CLUSTER)]);
    let any = |subject| Some((subject, vec![(Labels::empty(), times::parse(text))]));
    let has = |words| text.contains(words);
    Ok(if has("so its data may be missing") {
        any(Subject::Unknown)
    } else if let Cause::Missing(missing) = farview_storeapi::Notice::parse(text, 0).cause
        && !has(" is new and ")
    {
        // An endpoint with several label sets is named with the labels that they have in common.
        let has_one_set = has(" with {") && !has("}, {");
        let labels = if has_one_set { missing.labels } else { Labels::empty() };
        let subject = subject(&missing.component, &labels)?;
        let labels = if !has_one_set && matches!(subject, Subject::Receivers) { pushed() } else { labels };
        Some((subject, vec![(labels, times::parse(text))]))
    } else if let Some(since) = time_after("blocks uploaded since ")? {
        let uploads = history.uploads.iter().filter(|upload| upload.time >= since);
        Some((Subject::Stores, uploads.map(|upload| (upload.labels.clone(), upload.range)).collect()))
    } else if let Some(since) = time_after("samples that were sent after ")? {
        let requests = history.requests.iter().filter(|(time, _)| *time >= since);
        Some((Subject::Receivers, requests.map(|(_, range)| (pushed(), *range)).collect()))
    } else if has(": block ") {
        any(Subject::Stores)
    } else {
        None
    })
}

fn subject(component: &str, labels: &Labels) -> anyhow::Result<Subject> {
    Ok(match component {
        "sidecar" => Subject::Sidecar(labels.get("replica").context("it names no replica")?.to_owned()),
        "store" => Subject::Stores,
        "receive" => Subject::Receivers,
        "query" => Subject::Queries,
        other => bail!("it names the component {other}"),
    })
}
