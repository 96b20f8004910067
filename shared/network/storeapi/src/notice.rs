//! Messages that accompany an answer.
//!
//! A stream of series carries the [`Cause`] of a message beside its text. The other APIs, Thanos and earlier versions pass on only the text.
//! Only this file writes and reads the texts that have a cause, and their wording is a part of the protocol.

use crate::labels::{labels_from_proto, labels_to_proto};
use crate::{MissingData, SenderInfo, StoreError, times};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use farview_model::quote::unquote;
use farview_model::time::rfc3339;
use farview_model::{ErrorKind, Labels, TimeRange};
use farview_proto::thanos::FarviewNotice;
use farview_proto::thanos::farview_notice::Cause as WireCause;
use prost::Message;
use std::fmt;

/// Maximum number of label sets in the message about a failed endpoint.
const MAX_SETS: usize = 3;
/// The units of a resolution, with their lengths in ms.
const UNITS: [(&str, i64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// The words before the time in the message about evicted series.
const EVICTED: &str = "; they are missing until a store has loaded the block that was uploaded at ";
const SECOND_ADDRESS: &str = "has never answered. It counts as a second address of a server that answers with the other IP version. If it is \
     a server of its own, its data are missing";
const UNSEEN_SERVERS: &str = "If a receiver or store has not been in DNS since then, its data may be missing; \
     with --farview.query-service, a query service learns of it from the others";
const EARLIER_VOLUME: &str = "If it has replaced a lost volume, the last samples of that one are missing";
const MANY_VOLUMES: &str = "Further ones may be missing too; restore them, or declare them gone";
const UNTOLD_SHARDS: &str =
    "Thanos does not announce its shards, so this answer lacks blocks if one of them has no store";
const ID_PATTERN: &str = "This answer lacks the other blocks unless another store has them";
const SHARED_JOURNAL: &str = "so that each group serves only its own series";
const EARLY_RESULTS: &str = "rules were evaluated just before a sender or another ruler was known to owe samples";
const LATE_BACKLOG: &str = "may lack these samples, although they are stored";
/// The info in the answer to the probe of a ruler, if there are senders that can fall silent.
pub const STEADY_SENDERS: &str = "some scrapes are pushed, so the newest ones may not have arrived";
/// The end of the text of [`recorded_metrics`].
const RECORDED_METRICS: &str = "] are results of rules";
const PARTS_OF_WRITES: &str = "the write requests of the last seconds may be included only in part, because a receiver is slow, has \
     just loaded samples from elsewhere, or has a wrong clock; repeat the query";

/// Words of the message about series that a limit refuses.
const REFUSED: &str = "has too many values, so ";
/// The first words of the message of a member that cannot use its bucket.
const JOURNAL_BEHIND: &str = "samples that were sent ";

/// The prefix of infos in protobuf messages. Clients that do not know it show them as warnings.
const INFO: &str = "info: ";

/// A message that accompanies an answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    /// The message for the user.
    pub text: String,
    /// Whether the answer lacks nothing, or a replica has the missing data. The gRPC APIs send an info as a warning with a prefix.
    pub is_info: bool,
    /// The reason.
    pub cause: Cause,
    /// The times that the message is about.
    pub times: TimeRange,
    /// The labels that all affected series have, as far as they are known. Those of [`Cause::Missing`] are in its data.
    pub labels: Labels,
}

/// The reason for a notice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// A query service lacks the data of an endpoint. The labels are those that all of these data have.
    Missing(Box<MissingData>),
    /// Some times have only data of this resolution, in ms. It is coarser than the request allows.
    Coarser(i64),
    /// Prometheus has restarted and has not scraped yet.
    NotScraped,
    /// Series have left the memory of a receiver early. Their block was uploaded at this time, in Unix ms.
    Evicted(i64),
    /// No store of a Thanos query service matches the request. Nothing is missing.
    NothingMatched,
    /// A receiver refuses new series at a limit. Their samples will not arrive later.
    Refused,
    /// A member of a journal cannot read or write its bucket. It has been so since this time, in Unix ms.
    JournalBehind(Option<i64>),
    /// Samples have arrived after rules had gone on without them, at this time in Unix ms.
    LateBacklog(i64),
    /// Anything else.
    Other,
}

impl Notice {
    /// Creates a warning without a particular cause. Its text may end with [`times::describe`].
    pub fn warning(text: impl Into<String>) -> Self {
        let text = text.into();
        Self { times: times::parse(&text), text, is_info: false, cause: Cause::Other, labels: Labels::empty() }
    }

    /// Creates an info without a particular cause.
    pub fn info(text: impl Into<String>) -> Self {
        Self { is_info: true, ..Self::warning(text) }
    }

    /// Creates a notice about missing data, with a text of [`missing`] or [`failed`]. It is an info if a replica answers.
    pub fn about(data: MissingData, text: String) -> Self {
        Self { is_info: data.replica_answers, cause: Cause::Missing(Box::new(data)), ..Self::warning(text) }
    }

    /// Reads a warning of which only the text is known. `now` is in Unix ms.
    pub fn parse(text: &str, now: i64) -> Self {
        let notice = text.strip_prefix(INFO).map_or_else(|| Self::warning(text), Self::info);
        match parse_late_backlog(&notice.text) {
            Some(times) => Self { cause: Cause::LateBacklog(times.maxt), times, ..notice },
            None => Self { cause: parse_cause(without_addresses(&notice.text).1, now), ..notice },
        }
    }

    /// Returns whether the answer is complete despite this message, as far as anyone can tell.
    pub fn is_hint(&self) -> bool {
        self.is_info
            && [
                SECOND_ADDRESS,
                UNSEEN_SERVERS,
                EARLIER_VOLUME,
                MANY_VOLUMES,
                UNTOLD_SHARDS,
                ID_PATTERN,
                PARTS_OF_WRITES,
                SHARED_JOURNAL,
                LATE_BACKLOG,
                STEADY_SENDERS,
                RECORDED_METRICS,
            ]
            .iter()
            .any(|end| self.text.ends_with(end))
    }

    /// Returns whether it is a notice of [`delayed`].
    pub fn is_about_delay(&self) -> bool {
        self.is_info && matches!(&self.cause, Cause::Missing(data) if !data.replica_answers)
    }

    /// Returns whether the message says that some times have only downsampled data or roll-ups.
    pub fn lacks_raw_data(&self) -> bool {
        matches!(self.cause, Cause::Coarser(_)) || farview_model::rollup::is_about_expiry(&self.text)
    }

    /// Returns the address of the endpoint that has sent the message, if a query service has forwarded it.
    pub fn origin(&self) -> Option<&str> {
        without_addresses(&self.text).0
    }

    /// Replaces the cause and the times by those that the sender has stated.
    pub(crate) fn set_meaning(&mut self, meaning: FarviewNotice) {
        self.cause = match meaning.cause {
            Some(WireCause::Missing(data)) => Cause::Missing(Box::new(MissingData::from_proto(data))),
            Some(WireCause::Coarser(resolution)) => Cause::Coarser(resolution),
            Some(WireCause::NotScraped(_)) => Cause::NotScraped,
            Some(WireCause::Evicted(uploaded)) => Cause::Evicted(uploaded),
            Some(WireCause::NothingMatched(_)) => Cause::NothingMatched,
            Some(WireCause::Refused(_)) => Cause::Refused,
            Some(WireCause::JournalBehind(since)) => Cause::JournalBehind(Some(since).filter(|since| *since != 0)),
            Some(WireCause::LateBacklog(arrived)) => Cause::LateBacklog(arrived),
            None => Cause::Other,
        };
        self.labels = meaning.labels.as_ref().map(labels_from_proto).unwrap_or_default();
        self.times = TimeRange::new(meaning.min_time, meaning.max_time);
    }

    /// Returns the cause and the times.
    pub(crate) fn meaning(&self) -> FarviewNotice {
        let cause = match &self.cause {
            Cause::Missing(data) => Some(WireCause::Missing(data.to_proto())),
            Cause::Coarser(resolution) => Some(WireCause::Coarser(*resolution)),
            Cause::NotScraped => Some(WireCause::NotScraped(true)),
            Cause::Evicted(uploaded) => Some(WireCause::Evicted(*uploaded)),
            Cause::NothingMatched => Some(WireCause::NothingMatched(true)),
            Cause::Refused => Some(WireCause::Refused(true)),
            Cause::JournalBehind(since) => Some(WireCause::JournalBehind(since.unwrap_or(0))),
            Cause::LateBacklog(arrived) => Some(WireCause::LateBacklog(*arrived)),
            Cause::Other => None,
        };
        let labels = (!self.labels.is_empty()).then(|| labels_to_proto(&self.labels));
        FarviewNotice { min_time: self.times.mint, max_time: self.times.maxt, cause, labels }
    }

    /// Returns the cause, the times and the labels as a protobuf message in base64, for a JSON answer.
    pub fn encode_meaning(&self) -> String {
        URL_SAFE_NO_PAD.encode(self.meaning().encode_to_vec())
    }

    /// Takes the cause, the times and the labels from a result of [`Self::encode_meaning`], unless it is invalid.
    pub fn decode_meaning(&mut self, text: &str) {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok();
        if let Some(meaning) = bytes.and_then(|bytes| FarviewNotice::decode(&bytes[..]).ok()) {
            self.set_meaning(meaning);
        }
    }
}

/// Returns the message about an endpoint that is not available. `is_known` tells whether it has ever announced its data.
pub fn missing(data: &MissingData, is_known: bool, now: i64) -> String {
    let MissingData { component, endpoint, labels, since, problem, replica_answers, .. } = data;
    let seconds = now.saturating_sub(*since).max(0) / 1_000;
    let state = match (is_known, replica_answers) {
        (false, true) => "is new and has not answered yet".to_owned(),
        (false, false) if component == "store" => "is still starting, so its data may be missing".to_owned(),
        (false, false) => "has not answered yet, so its data may be missing".to_owned(),
        (true, true) if component == SenderInfo::COMPONENT => {
            format!("with {labels} is missing for {seconds}s, only its other agents or replicas answer")
        }
        (true, true) => format!("with {labels} is missing for {seconds}s, its replica answers for it"),
        (true, false) => format!("with {labels} is missing for {seconds}s, its data are not in this answer"),
    };
    format!("{} {endpoint} {state}: {problem}", if component.is_empty() { "endpoint" } else { component })
}

/// Returns the info about a sender whose delay is unusual, but too short for a warning, or whose silent agent may fill a gap.
pub fn delayed(data: MissingData) -> Notice {
    let MissingData { component, endpoint, labels, problem, .. } = &data;
    let text = format!("{component} {endpoint} with {labels} is late, its samples may be incomplete: {problem}");
    Notice { is_info: true, ..Notice::about(data, text) }
}

/// Returns the message about an endpoint with the label sets `sets` that has failed during a request.
pub fn failed<'a>(data: &MissingData, sets: impl Iterator<Item = &'a Labels>, error: &StoreError) -> String {
    let component = if data.component.is_empty() { "endpoint" } else { &data.component };
    let sets: Vec<String> = sets.take(MAX_SETS).map(ToString::to_string).collect();
    let sets = if sets.is_empty() { String::new() } else { format!(" with {}", sets.join(", ")) };
    let verb = if error.kind == ErrorKind::Timeout { "is late" } else { "failed" };
    let effect = if data.replica_answers { "its replica is queried too" } else { "its data are missing or incomplete" };
    format!("{component} {}{sets} {verb}, {effect}: {error}", data.endpoint)
}

/// Returns the hint about an address of a name with A and AAAA records. DNS does not tell which of them belong to the same server.
pub fn second_address(address: &str) -> Notice {
    Notice::info(format!("the address {address} {SECOND_ADDRESS}"))
}

/// Returns the hint of a new query service about a DNS name whose servers do not tell how many they are.
pub fn unseen_servers(name: &str, since: &str) -> Notice {
    Notice::info(format!("the addresses of {name} are known only since {since}. {UNSEEN_SERVERS}"))
}

/// Returns the hint about receivers that may have lost a volume of Thanos while nothing has watched it.
pub fn earlier_volume(addresses: &str) -> Notice {
    Notice::info(format!("a volume of Thanos on {addresses} was new at about the requested times. {EARLIER_VOLUME}"))
}

/// Returns the hint that the list of lost volumes is full.
pub fn many_volumes(limit: usize) -> Notice {
    Notice::info(format!("the list of the lost volumes of Thanos has reached its limit of {limit}. {MANY_VOLUMES}"))
}

/// Returns the hint about a DNS name with a store of Thanos that may have only some blocks.
pub fn untold_shards(name: &str) -> Notice {
    Notice::info(format!("a store of {name} has gaps between its blocks, or runs beside shards. {UNTOLD_SHARDS}"))
}

/// Returns the hint about a DNS name with a store whose selector does not tell which other stores there must be.
pub fn shards_by_pattern(name: &str) -> Notice {
    Notice::info(format!("a store of {name} selects some blocks by a pattern on __block_id. {ID_PATTERN}"))
}

const NOT_SERVED: &str = " is not served";

/// Returns the text about a block whose metadata a store cannot read. `rest` continues the sentence.
pub fn not_served(block: impl std::fmt::Display, rest: &str) -> String {
    format!("block {block}{NOT_SERVED}{rest}")
}

/// Returns whether a text has one of [`not_served`]. Such a block may have any labels and times.
pub fn quotes_not_served(text: &str) -> bool {
    text.contains(NOT_SERVED)
}

/// Returns the notice about times that have only data of a coarser resolution, in ms.
pub fn coarser(range: TimeRange, resolution: i64) -> Notice {
    let (unit, length) = UNITS.into_iter().find(|(_, length)| resolution % length == 0).unwrap_or(UNITS[3]);
    let from = rfc3339(range.mint);
    let until = rfc3339(range.maxt);
    let name = format!("{}{unit}", resolution / length);
    let text = format!(
        "between {from} and {until} there are only data with a resolution of {name}; max_source_resolution={name} includes them"
    );
    Notice { cause: Cause::Coarser(resolution), ..Notice::info(text) }
}

/// Returns the notice about a Prometheus that has missed its scrapes since the time `due`, in ms.
pub fn not_scraped(labels: &Labels, due: i64) -> Notice {
    let due = rfc3339(due);
    let text = format!(
        "Prometheus {labels} has restarted and has not scraped all targets yet: samples after {due} are missing"
    );
    Notice { cause: Cause::NotScraped, ..Notice::info(text) }
}

/// Returns the notice about `series` that have left the memory of a receiver. `uploaded` is the time of their block, in Unix ms.
pub fn evicted(series: &str, uploaded: i64) -> Notice {
    let time = rfc3339(uploaded);
    let text = format!("{series} leave the memory of the receivers early, because there were too many{EVICTED}{time}");
    Notice { cause: Cause::Evicted(uploaded), ..Notice::info(text) }
}

/// Returns the notice about series that a limit refuses. `label` has grown, and `effect` says what is refused and why.
pub fn refused(label: &str, effect: &str) -> Notice {
    Notice { cause: Cause::Refused, ..Notice::info(format!("{label} {REFUSED}{effect}")) }
}

/// Returns whether a message or an error quotes one of [`refused`].
pub fn quotes_refused(text: &str) -> bool {
    text.contains(REFUSED)
}

/// Returns the notice of a member that cannot use its bucket. `rest` begins with the times of the samples, such as "after …".
pub fn journal_behind(since: Option<i64>, rest: &str) -> Notice {
    Notice { cause: Cause::JournalBehind(since), ..Notice::warning(format!("{JOURNAL_BEHIND}{rest}")) }
}

/// Returns the notice of a receiver that may show other writes than its peers. It is a hint, because a complete answer may lack the samples of the
/// last seconds. As a warning, it would hold up all rules for as long as a receiver is overloaded.
pub fn parts_of_writes() -> Notice {
    Notice::info(PARTS_OF_WRITES)
}

/// Returns the notice about samples that have come too late for rules. It is a hint, because they are stored and nothing is left to wait for.
/// `times` are those of the results that may lack them, and `arrived` is in Unix ms.
pub fn late_backlog(sender: &str, times: TimeRange, arrived: i64) -> Notice {
    let [from, until] = [times.mint, times.maxt].map(rfc3339);
    let event = match SenderInfo::address_in(sender) {
        Some(address) => format!("the endpoint {address} has returned with samples after it was declared gone"),
        None if SenderInfo::names_early_results(sender) => EARLY_RESULTS.to_owned(),
        None => format!("the sender {sender} has delivered a backlog after rules had gone on without it"),
    };
    let text = format!("{event}; recorded series and alerts between {from} and {until} {LATE_BACKLOG}");
    Notice { times, cause: Cause::LateBacklog(arrived), ..Notice::info(text) }
}

/// Returns the text of a hint about members of a journal that differ in a label. `flag` names the journal.
pub fn shared_journal(label: &str, flag: &str) -> String {
    format!(
        "members with different values of the label {label:?} write to the same journal; give each group its own {flag}, {SHARED_JOURNAL}"
    )
}

/// Describes a receiver of another StatefulSet that writes to the same journal.
pub fn journal_of_other_pods(writer: &str) -> String {
    format!(
        "the receiver {writer} of another StatefulSet writes to the same journal; if both have the same tenants, name both in \
         --farview.receive-service; otherwise give each its own --farview.journal-name, {SHARED_JOURNAL}"
    )
}

/// Returns the info in the answer to the probe of a ruler, with the recorded metrics whose names do not show that.
pub fn recorded_metrics(names: &[&str]) -> Notice {
    Notice::info(format!("the metrics [{}{RECORDED_METRICS}", names.join(" ")))
}

/// Returns a hash that stands for a metric in [`recorded_metrics`], if tenants must not learn its name.
pub fn hidden_metric(name: &str) -> String {
    format!("#{:08x}", Labels::from_pairs([(farview_model::METRIC_NAME, name)]).hash64() as u32)
}

/// Returns the names in a message that quotes [`recorded_metrics`].
pub fn parse_recorded_metrics(text: &str) -> impl Iterator<Item = &str> {
    let list = text.strip_suffix(RECORDED_METRICS).and_then(|text| text.split_once("the metrics ["));
    list.into_iter().flat_map(|(_, names)| names.split(' '))
}

/// Returns whether a message quotes [`STEADY_SENDERS`].
pub fn quotes_steady_senders(text: &str) -> bool {
    text.ends_with(STEADY_SENDERS)
}

/// Returns whether a message quotes that of [`parts_of_writes`].
pub fn quotes_parts_of_writes(text: &str) -> bool {
    text.ends_with(PARTS_OF_WRITES)
}

/// Returns whether a message or an error quotes one of [`journal_behind`].
pub fn quotes_journal_behind(text: &str) -> bool {
    text.contains(JOURNAL_BEHIND)
}

fn parse_cause(text: &str, now: i64) -> Cause {
    if let Some(missing) = parse_missing(text, now) {
        Cause::Missing(Box::new(missing))
    } else if let Some(resolution) = parse_coarser(text) {
        Cause::Coarser(resolution)
    } else if let Some(uploaded) = parse_evicted(text) {
        Cause::Evicted(uploaded)
    } else if text.starts_with(JOURNAL_BEHIND) {
        Cause::JournalBehind(None)
    } else if text.starts_with("the label ") && text.contains(REFUSED) {
        Cause::Refused
    } else if text.contains("has not scraped all targets yet") {
        Cause::NotScraped
    } else if text.contains("No StoreAPIs matched for this query") {
        Cause::NothingMatched
    } else {
        Cause::Other
    }
}

/// Returns whether a [`late_backlog`] is about an entry of [`SenderInfo::EARLY_RESULTS`].
pub fn quotes_early_results(text: &str) -> bool {
    text.contains(EARLY_RESULTS)
}

/// Returns the times of a [`late_backlog`]. Their end stands for its arrival, which the text does not have.
fn parse_late_backlog(text: &str) -> Option<TimeRange> {
    let (from, until) = text.strip_suffix(LATE_BACKLOG)?.rsplit_once(" between ")?.1.split_once(" and ")?;
    let [from, until] = [from, until].map(|time| time.trim().parse::<jiff::Timestamp>().ok());
    Some(TimeRange::new(from?.as_millisecond(), until?.as_millisecond()))
}

fn parse_evicted(text: &str) -> Option<i64> {
    Some(text.rsplit_once(EVICTED)?.1.parse::<jiff::Timestamp>().ok()?.as_millisecond())
}

/// Removes the addresses that query services have put before a message. Returns the last one, and the rest.
fn without_addresses(mut text: &str) -> (Option<&str>, &str) {
    let mut last = None;
    while let Some((address, rest)) =
        text.split_once(": ").filter(|(word, _)| word.contains(':') && !word.contains(' '))
    {
        (last, text) = (Some(address), rest);
    }
    (last, text)
}

fn parse_coarser(text: &str) -> Option<i64> {
    let text = text.strip_suffix(" includes them")?.rsplit_once("max_source_resolution=")?.1;
    UNITS.into_iter().find_map(|(unit, length)| text.strip_suffix(unit)?.parse::<i64>().ok()?.checked_mul(length))
}

fn parse_missing(text: &str, now: i64) -> Option<MissingData> {
    let (component, rest) = text.split_once(' ')?;
    let (endpoint, mut rest) = rest.split_once(' ')?;
    let mut sets = Vec::new();
    while let Some((labels, after)) =
        rest.strip_prefix(if sets.is_empty() { "with " } else { ", " }).and_then(take_labels)
    {
        sets.push(labels);
        rest = after;
    }
    let (statement, problem) = rest.split_once(": ").unwrap_or((rest, ""));
    let (state, effect) = statement.trim_start().split_once(", ").unwrap_or((statement, ""));
    let seconds: i64 = match state {
        "failed" | "is late" if effect.starts_with("its ") => 0,
        "has not answered yet" | "is still starting" | "is new and has not answered yet" => 0,
        _ => state.strip_prefix("is missing for ")?.strip_suffix('s')?.parse().ok()?,
    };
    // The message may have left out further label sets.
    let all = Some(sets).filter(|sets| sets.len() < MAX_SETS).unwrap_or_default().into_iter();
    let common = all.reduce(|common, set| common.without(|name| common.get(name) != set.get(name)));
    Some(MissingData {
        component: component.to_owned(),
        endpoint: endpoint.to_owned(),
        labels: common.unwrap_or_default(),
        since: now.saturating_sub(seconds.saturating_mul(1_000)),
        problem: problem.to_owned(),
        replica_answers: effect.contains("replica") || state.starts_with("is new"),
        last_scrape: None,
    })
}

/// Parses printed labels at the start of a text. Returns them and the rest of the text.
pub fn take_labels(text: &str) -> Option<(Labels, &str)> {
    let mut pairs = Vec::new();
    let mut rest = text.strip_prefix('{')?;
    while !rest.starts_with('}') {
        let (name, after) =
            take_quoted(rest).or_else(|| Some(rest.split_at(rest.find('=')?)).map(|(a, b)| (a.into(), b)))?;
        let (value, after) = take_quoted(after.strip_prefix('=')?)?;
        pairs.push((name, value));
        rest = after.strip_prefix(", ").unwrap_or(after);
    }
    Some((Labels::from_pairs(pairs), &rest[1..]))
}

fn take_quoted(text: &str) -> Option<(String, &str)> {
    let mut is_escaped = false;
    let is_end = |letter: char| {
        let is_end = letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        is_end
    };
    let (quoted, rest) = text.split_at(text.strip_prefix('"')?.find(is_end)? + 2);
    Some((String::from_utf8(unquote(quoted).ok()?).ok()?, rest))
}

/// Formats the notice as a warning of a protobuf message.
impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_info { INFO } else { "" }, self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_late_backlog_has_its_times() {
        let notice = late_backlog("west", TimeRange::new(1_500, 9_000), 9_000);
        assert_eq!(Notice::parse(&notice.to_string(), 0), notice);
    }

    fn cause(text: &str) -> Cause {
        Notice::parse(&format!("q:1: [::1]:2: {text}"), 100_000).cause
    }

    #[test]
    fn each_message_keeps_its_wording_and_has_its_cause() {
        let east = r#"{zone="east"}"#;
        let west = Labels::from_pairs([("team", "a"), ("zone", "west")]);
        let data = |component: &str, labels: &str, since, replica_answers| MissingData {
            component: component.to_owned(),
            endpoint: "s:1".to_owned(),
            labels: take_labels(labels).unwrap().0,
            since,
            problem: "reset: by peer".to_owned(),
            replica_answers,
            last_scrape: None,
        };
        for (data, is_known, state) in [
            (
                data("sidecar", east, 97_000, false),
                true,
                r#"with {zone="east"} is missing for 3s, its data are not in this answer"#,
            ),
            (
                data("sidecar", east, 97_000, true),
                true,
                r#"with {zone="east"} is missing for 3s, its replica answers for it"#,
            ),
            (data("endpoint", "{}", 100_000, false), false, "has not answered yet, so its data may be missing"),
            (data("store", "{}", 100_000, false), false, "is still starting, so its data may be missing"),
            (data("store", "{}", 100_000, true), false, "is new and has not answered yet"),
        ] {
            let text = missing(&data, is_known, 100_000);
            assert_eq!(text, format!("{} s:1 {state}: reset: by peer", data.component));
            assert_eq!(cause(&text), Cause::Missing(data.into()));
        }
        let store = data("store", r#"{team="a"}"#, 100_000, false);
        let error = StoreError::new(ErrorKind::Timeout, "reset: by peer");
        let text = failed(&store, [&store.labels, &west].into_iter(), &error);
        let sets = r#"{team="a"}, {team="a", zone="west"}"#;
        assert_eq!(text, format!("store s:1 with {sets} is late, its data are missing or incomplete: reset: by peer"));
        assert_eq!(cause(&text), Cause::Missing(store.clone().into()));
        for count in [0, 5] {
            let text = failed(&store, std::iter::repeat_n(&west, count), &error);
            assert_eq!(cause(&text), Cause::Missing(MissingData { labels: Labels::empty(), ..store.clone() }.into()));
        }
        let notice = coarser(TimeRange::new(0, 1_000), 300_000);
        assert!(notice.text.ends_with("only data with a resolution of 5m; max_source_resolution=5m includes them"));
        assert_eq!(cause(&notice.text), Cause::Coarser(300_000));
        assert_eq!(cause(&evicted("some series", 7_000).text), Cause::Evicted(7_000));
        assert_eq!(cause(&not_scraped(&west, 0).text), Cause::NotScraped);
        assert_eq!(cause(&format!("block 7 cannot be read: {text}")), Cause::Other);
    }

    proptest::proptest! {
        #[test]
        fn printed_labels_are_read_back(pairs in proptest::collection::vec((".+", r#"[a-c"\\}{,: \né]+"#), 0..4), rest: String) {
            let labels = Labels::from_pairs(pairs);
            let text = format!("{labels}{rest}");
            proptest::prop_assert_eq!(take_labels(&text), Some((labels, rest.as_str())));
            cause(&format!("a b with {{{rest}"));
        }
    }

    #[test]
    fn notices_survive_a_protobuf_message() {
        for notice in [Notice::warning("half of it"), Notice::info("its replica answers")] {
            assert_eq!(Notice::parse(&notice.to_string(), 0), notice);
        }
    }
}
