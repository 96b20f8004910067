//! Scrapes of many targets, and Prometheus servers that have them in blocks and in memory.

use super::stage::{MINUTE, START, Stage};
use farview_integration::scrapes::{self, RECEIVER, Scrapes};
use farview_model::{Labels, STALE_NAN_BITS, TimeRange};
use farview_testkit::prometheus::{Builder, Prometheus, Version};
use std::ops::Range;

pub(crate) const TARGETS: i64 = 50;
/// Number of series of `requests_total` of a target.
pub(crate) const CODES: i64 = 4;

pub(crate) fn minutes(minutes: Range<i64>) -> TimeRange {
    TimeRange::new(START + minutes.start * MINUTE, START + minutes.end * MINUTE - 1)
}

/// Returns two hours of scrapes by a replica, every `interval` ms. Each replica has other times and values. With few targets, it misses
/// scrapes, has stale markers, or lacks the target.
pub(crate) fn scrape(replica: i64, interval: i64) -> Scrapes {
    let mut all = Scrapes::new();
    for target in (0..TARGETS).filter(|target| *target != 10 + replica) {
        let phase = (target * 977 + replica * 6_007) % interval;
        let is_missed = |t: i64| match (target - replica, (t - START) / MINUTE) {
            (2, 20 | 95) | (4, 58..=62) | (6, 100..) | (8, ..80) => true,
            (_, minute) => target == 20 && minute == 110,
        };
        let times = (0..120 * MINUTE / interval).map(|n| START + phase + n * interval + n % 3);
        let times: Vec<i64> = times.filter(|t| !is_missed(*t)).collect();
        let instance = format!("10.0.0.{target}:80");
        let job = ["api", "db"][target as usize % 2];
        let mut add = |name: &str, code: &str, value: &dyn Fn(i64) -> f64| {
            let labels =
                Labels::from_pairs([("__name__", name), ("code", code), ("instance", &instance), ("job", job)]);
            let has_failed = |t: i64| target == 30 + replica && (t - START) / MINUTE == 90;
            let sample =
                |t: &i64| (*t, if has_failed(*t) { f64::from_bits(STALE_NAN_BITS) } else { value(*t - START) });
            all.insert(labels, times.iter().map(sample).collect());
        };
        for code in 0..CODES {
            // The counters are reset at different times.
            add("requests_total", &format!("{}", 200 + code), &|t| {
                (t % (4_000_000 + target * 70_001) * (code + 1) / 700) as f64
            });
        }
        add("level", "", &|t| ((t / 1_000 + target) % 17) as f64 / 4.0);
    }
    all
}

impl Stage {
    /// Returns the settings of a Prometheus with blocks for these minutes. `config` is added to its configuration.
    pub(crate) fn with_blocks(
        &self,
        (version, replica): (Version, &str),
        scrapes: &Scrapes,
        blocks: &[Range<i64>],
        config: &str,
    ) -> Builder {
        let config = format!("global: {{external_labels: {{cluster: east, replica: {replica}}}}}\n{config}");
        let builder =
            Prometheus::builder().version(version).config(&config).arg(RECEIVER).arg("--web.enable-admin-api");
        let paths = blocks.iter().map(|range| scrapes::block(&self.folder(), scrapes, minutes(range.clone())).unwrap());
        paths.fold(builder.arg("--storage.tsdb.max-block-duration=2h"), |builder, path| builder.blocks(&path))
    }

    /// Starts a Prometheus that has the first hour in two blocks, and the second one in memory.
    pub(crate) async fn prometheus(&self, identity: (Version, &str), scrapes: &Scrapes, config: &str) -> Prometheus {
        let prometheus = self.with_blocks(identity, scrapes, &[0..30, 30..60], config).start().await.unwrap();
        scrapes::push(&prometheus.url(), scrapes, minutes(60..120)).await.unwrap();
        prometheus
    }
}
