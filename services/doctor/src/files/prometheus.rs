//! Derives the facts about a Prometheus from its configuration and its arguments.

use farview_config::{PromDuration, yaml};
use farview_facts::Labels;
use farview_facts::prometheus::Prometheus;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The defaults of the flags that the checks read. The maximum block duration depends on the retention, and is not 2h.
const DEFAULTS: [(&str, &str); 7] = [
    ("config.file", "prometheus.yml"),
    ("storage.tsdb.path", "data/"),
    ("storage.tsdb.min-block-duration", "2h"),
    ("storage.tsdb.allow-overlapping-compaction", "true"),
    ("web.listen-address", "0.0.0.0:9090"),
    ("web.enable-lifecycle", "false"),
    ("web.enable-admin-api", "false"),
];

/// The keys that the checks read. `promtool check config` checks the others.
#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    global: Option<Global>,
    storage: Storage,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Global {
    external_labels: Labels,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Storage {
    tsdb: Tsdb,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tsdb {
    out_of_order_time_window: Option<PromDuration>,
}

/// Returns the facts in a configuration file.
pub(super) fn configured(text: &str, origin: &str) -> anyhow::Result<Prometheus> {
    let File { global, storage } = yaml::from_str(text, origin)?;
    let mut labels = global.unwrap_or_default().external_labels;
    labels.retain(|_, value| !value.is_empty());
    let out_of_order_window = storage.tsdb.out_of_order_time_window.map_or(0, PromDuration::as_millis);
    Ok(Prometheus { id: origin.to_owned(), labels, out_of_order_window, ..Prometheus::default() })
}

/// Returns the facts in a file that belongs to no container, or `None` if it only has scrape jobs for `scrape_config_files`.
pub(super) fn standalone(text: &str, origin: &str) -> anyhow::Result<Option<Prometheus>> {
    let mut prometheus = configured(text, origin)?;
    // Variables get different values on each machine.
    prometheus
        .labels
        .values_mut()
        .filter(|value| value.contains('$'))
        .for_each(|value| *value = format!("{value} in {origin}"));
    let keys: BTreeMap<String, serde::de::IgnoredAny> = yaml::from_str(text, origin)?;
    let is_part = keys.keys().all(|key| key == "scrape_configs") && !origin.contains("prometheus.");
    Ok((!is_part).then_some(prometheus))
}

/// Returns the values of the flags in the arguments of Prometheus.
pub(super) fn flags(arguments: &[String]) -> BTreeMap<String, String> {
    let mut flags: BTreeMap<String, String> = DEFAULTS.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let mut words = arguments.iter().peekable();
    while let Some(word) = words.next() {
        let Some(flag) = word.strip_prefix("--") else { continue };
        let (name, value) = match (flag.split_once('='), flag.strip_prefix("no-")) {
            (Some(pair), _) => pair,
            (None, Some(name)) => (name, "false"),
            (None, None) => (flag, words.next_if(|next| !next.starts_with('-')).map_or("true", String::as_str)),
        };
        flags.insert(name.to_owned(), value.to_owned());
    }
    flags
}

/// Replaces `${NAME}` in the values of external labels, as Prometheus 3 does. `lookup` returns `None` for a variable that is not set.
pub(super) fn expand_labels(labels: &mut Labels, lookup: impl Fn(&str) -> Option<String>) {
    for value in labels.values_mut() {
        let mut parts = value.split("${");
        let start = parts.next().unwrap_or_default().to_owned();
        let expand = |part: &str| {
            part.split_once('}').map_or(part.to_owned(), |(name, rest)| lookup(name).unwrap_or_default() + rest)
        };
        *value = parts.fold(start, |text, part| text + &expand(part));
    }
    labels.retain(|_, value| !value.is_empty());
}
