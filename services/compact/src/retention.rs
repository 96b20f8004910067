//! Retention periods, for each resolution, stream and series.

use crate::group::{DAY, FIVE_MINUTES, HOUR, LabelMap};
use anyhow::{Context, bail};
use farview_config::PromDuration;
use farview_model::Matcher;
use farview_promql::parse::parse_selector;
use serde::Deserialize;
use std::time::Duration;

/// A period up to this one is probably a typing error, such as `12m` for a year. In ms.
const LIKELY_MONTHS: i64 = 2 * HOUR;

/// Maximum age of data by resolution, ms. 0 keeps it forever.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Periods {
    pub(crate) raw: i64,
    pub(crate) five_minutes: i64,
    pub(crate) one_hour: i64,
    pub(crate) rollups: i64,
}

impl Periods {
    fn of(&self, resolution: i64) -> i64 {
        match resolution {
            0 => self.raw,
            FIVE_MINUTES => self.five_minutes,
            _ => self.one_hour,
        }
    }

    /// Checks that data can be downsampled before it is deleted.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let is_longer = |next: i64, this: i64| next == 0 || next > this;
        if self.raw != 0 && self.raw < 40 * HOUR && is_longer(self.five_minutes, self.raw) {
            return Err("raw data must be kept for at least 40h, the age at which it is downsampled to 5m".to_owned());
        }
        if self.five_minutes != 0 && self.five_minutes < 10 * DAY && is_longer(self.one_hour, self.five_minutes) {
            return Err("5m data must be kept for at least 10d, the age at which it is downsampled to 1h".to_owned());
        }
        Ok(())
    }

    /// Returns whether each resolution is kept for at least as long as the finer ones.
    fn is_ascending(&self) -> bool {
        [self.raw, self.five_minutes, self.one_hour]
            .map(|period| if period == 0 { i64::MAX } else { period })
            .is_sorted()
    }
}

/// An entry of `--retention.config`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StreamRetention {
    /// Matchers for external labels, such as `team="payments"` or `env=~"dev|test"`. All must match.
    matchers: Option<Vec<String>>,
    /// A selector for series, such as `{pod!=""}`.
    series: Option<String>,
    raw: Option<PromDuration>,
    #[serde(rename = "5m")]
    five_minutes: Option<PromDuration>,
    #[serde(rename = "1h")]
    one_hour: Option<PromDuration>,
    rollups: Option<PromDuration>,
}

#[derive(Debug, Clone)]
struct Entry {
    external: Vec<Matcher>,
    /// Empty for all series.
    series: Vec<Matcher>,
    periods: Periods,
}

/// The retention of some series of a block.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rule<'a> {
    /// The number of its entry, from 1, or `None` for the flags.
    pub(crate) entry: Option<usize>,
    pub(crate) series: &'a [Matcher],
    pub(crate) is_expired: bool,
}

/// The retention periods of all streams.
#[derive(Debug, Clone, Default)]
pub(crate) struct Retention {
    default: Periods,
    /// The first entry that matches applies.
    entries: Vec<Entry>,
    /// Whether the blocks are roll-ups.
    of_rollups: bool,
}

impl StreamRetention {
    fn parse(self, default: Periods, downsampling: bool) -> anyhow::Result<Entry> {
        let or = |period: Option<PromDuration>, default: i64| period.map_or(default, PromDuration::as_millis);
        let periods = Periods {
            raw: or(self.raw, default.raw),
            five_minutes: or(self.five_minutes, default.five_minutes),
            one_hour: or(self.one_hour, default.one_hour),
            rollups: or(self.rollups, default.rollups),
        };
        let series = self.series.filter(|text| !text.trim().is_empty()).map(|text| parse_selector(&text));
        let series = series.transpose().context("series")?.unwrap_or_default();
        let external = self.matchers.iter().flatten().map(|text| text.parse::<Matcher>());
        let external = external.collect::<Result<Vec<_>, _>>().map_err(anyhow::Error::msg)?;
        match (series.is_empty(), downsampling) {
            (true, _) if external.is_empty() => {
                bail!(
                    "matchers is empty, and there is no selector in series; use the flags --retention.resolution-* for all streams"
                )
            }
            (true, true) => periods.validate().map_err(anyhow::Error::msg)?,
            // A query would read the coarser block and find nothing.
            (false, true) if !periods.is_ascending() => {
                bail!("5m must be at least as long as raw, and 1h as 5m; set all three")
            }
            _ => {}
        }
        Ok(Entry { external, series, periods })
    }
}

impl Retention {
    /// Combines the flags with the entries for single streams and series. For a period that an entry does not contain, the flag applies.
    pub(crate) fn new(default: Periods, entries: Vec<StreamRetention>, downsampling: bool) -> anyhow::Result<Self> {
        let parse = |(entry, number): (StreamRetention, usize)| {
            entry.parse(default, downsampling).with_context(|| format!("entry {number} of the retention configuration"))
        };
        Ok(Self {
            default,
            entries: entries.into_iter().zip(1..).map(parse).collect::<Result<_, _>>()?,
            of_rollups: false,
        })
    }

    /// Returns the same retention for the folder of the roll-ups.
    pub(crate) fn of_rollups(&self) -> Self {
        Self { of_rollups: true, ..self.clone() }
    }

    /// Returns the selectors of the entries as text.
    pub(crate) fn selectors(&self) -> impl Iterator<Item = String> {
        let texts =
            |entry: &Entry| entry.external.iter().chain(&entry.series).map(Matcher::to_string).collect::<Vec<_>>();
        self.entries.iter().map(move |entry| format!("{{{}}}", texts(entry).join(", ")))
    }

    /// Returns the periods of the flags and of each entry, with their names for messages.
    fn named_periods(&self) -> impl Iterator<Item = (String, Periods)> {
        let entries = self.selectors().zip(&self.entries).zip(1..);
        let entries =
            entries.map(|((selector, entry), number)| (format!("retention entry {number} {selector}"), entry.periods));
        [("the flags --retention.*".to_owned(), self.default)].into_iter().chain(entries)
    }

    /// Returns a warning for each period that is so short that months were probably meant.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.named_periods().filter_map(|(name, Periods { raw, five_minutes, one_hour, rollups })| {
            let period = [raw, five_minutes, one_hour, rollups]
                .into_iter()
                .find(|period| (1..=LIKELY_MONTHS).contains(period))?;
            let minutes = period / 60_000;
            Some(format!(
                "{name}: data are deleted after {minutes} minutes, because m means minutes; {minutes} months are {}d",
                minutes * 30
            ))
        })
    }

    /// Returns a text for each entry whose roll-ups are kept longer than all of its blocks.
    pub(crate) fn outliving_rollups(&self, downsampling: bool) -> impl Iterator<Item = String> {
        let text = |millis: i64| PromDuration::from(Duration::from_millis(millis.unsigned_abs())).to_string();
        self.named_periods().filter_map(move |(name, periods)| {
            let blocks =
                if downsampling { [periods.raw, periods.five_minutes, periods.one_hour] } else { [periods.raw; 3] };
            let longest = blocks.into_iter().max().filter(|_| !blocks.contains(&0))?;
            let kept =
                if periods.rollups == 0 { "forever".to_owned() } else { format!("for {}", text(periods.rollups)) };
            (periods.rollups == 0 || periods.rollups > longest).then(|| {
                format!("{name}: the blocks expire after {}, but their totals stay in roll-ups {kept}", text(longest))
            })
        })
    }

    /// Returns the rules for data with these external labels that end at `max_time` (ms). The last one is for all other series.
    pub(crate) fn rules(&self, labels: &LabelMap, resolution: i64, max_time: i64, now: i64) -> Vec<Rule<'_>> {
        let rule = |entry, series, periods: &Periods| {
            let period = if self.of_rollups { periods.rollups } else { periods.of(resolution) };
            Rule { entry, series, is_expired: period != 0 && max_time.saturating_add(period) < now }
        };
        let matches = |matcher: &Matcher| matcher.matches(labels.get(matcher.name()).map_or("", String::as_str));
        let mut rules = Vec::new();
        for (entry, number) in self.entries.iter().zip(1..) {
            let external = entry.series.iter().filter(|matcher| labels.contains_key(matcher.name()));
            if entry.external.iter().chain(external).all(matches) {
                rules.push(rule(Some(number), &entry.series, &entry.periods));
                if entry.series.is_empty() {
                    return rules;
                }
            }
        }
        rules.push(rule(None, &[], &self.default));
        rules
    }

    /// Returns whether all data with these labels that end at `max_time` (ms) have been kept for long enough.
    pub(crate) fn is_expired(&self, labels: &LabelMap, resolution: i64, max_time: i64, now: i64) -> bool {
        self.rules(labels, resolution, max_time, now).iter().all(|rule| rule.is_expired)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(yaml: &str) -> Vec<StreamRetention> {
        farview_config::yaml::from_str(yaml, "test").unwrap()
    }

    fn dev() -> LabelMap {
        [("env".to_owned(), "dev".to_owned())].into()
    }

    #[test]
    fn the_first_matching_entry_applies() {
        let yaml = "- {matchers: ['env=~\"dev|test\"'], raw: 2w, 5m: 2w}\n- {matchers: [env!=prod], raw: 1y}\n";
        let default = Periods { raw: 30 * DAY, five_minutes: 0, one_hour: 0, rollups: 0 };
        let retention = Retention::new(default, entries(yaml), true).unwrap();
        assert!(retention.is_expired(&dev(), 0, 0, 14 * DAY + 1) && !retention.is_expired(&dev(), 0, 0, 14 * DAY));
        assert!(!retention.is_expired(&dev(), HOUR, 0, i64::MAX), "the flag applies to what an entry leaves out");
        let prod = [("env".to_owned(), "prod".to_owned())].into();
        assert!(retention.is_expired(&prod, 0, 0, 31 * DAY));
        assert!(!retention.is_expired(&LabelMap::new(), 0, 0, 364 * DAY));
    }

    #[test]
    fn minutes_and_outliving_roll_ups_are_pointed_out() {
        let yaml = "- {matchers: [tenant=a], raw: 12m, 5m: 12m, 1h: 12m}\n- {matchers: [tenant=b], raw: 30d, 5m: 30d, 1h: 30d, rollups: 30d}";
        let retention = Retention::new(Periods::default(), entries(yaml), true).unwrap();
        let name = "retention entry 1 {tenant=\"a\"}";
        let warning = format!("{name}: data are deleted after 12 minutes, because m means minutes; 12 months are 360d");
        assert_eq!(Vec::from_iter(retention.warnings()), [warning]);
        let note = format!("{name}: the blocks expire after 12m, but their totals stay in roll-ups forever");
        assert_eq!(Vec::from_iter(retention.outliving_rollups(true)), [note]);
    }

    #[test]
    fn entries_that_would_delete_data_before_it_is_downsampled_are_rejected() {
        for (yaml, reason) in [
            ("- {matchers: [env=dev], raw: 1d}", "at least 40h"),
            ("- {matchers: [env=dev], 5m: 5d}", "at least 10d"),
            ("- {matchers: []}", "matchers is empty"),
            ("- {matchers: [env], raw: 3d}", "not a matcher"),
        ] {
            let error = Retention::new(Periods::default(), entries(yaml), true).unwrap_err();
            assert!(format!("{error:#}").contains(reason), "{error:#}");
        }
        // Everything is deleted after a day, so nothing has to be downsampled.
        Retention::new(Periods::default(), entries("- {matchers: [env=dev], raw: 1d, 5m: 1d, 1h: 1d}"), true).unwrap();
    }
}
