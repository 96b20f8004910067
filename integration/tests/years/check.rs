//! Compares an answer with the samples that the servers have accepted.

use crate::HOUR;
use crate::notices::Notice;
use crate::query::{Answer, Request};
use crate::samples::{EPOCH, NAMES, PER_HOUR, Pods, Record, Sums, hour, within};
use anyhow::{Context, ensure};
use farview_model::Labels;
use farview_model::time::rfc3339;
use std::collections::BTreeMap;

/// The servers whose samples are in the same series, and the samples that the answer has.
#[derive(Default)]
struct Group<'a> {
    members: Vec<&'a Record>,
    found: Sums,
}

pub(crate) struct Comparison<'a> {
    request: &'a Request,
    pods: &'a Pods,
    groups: BTreeMap<(&'a str, &'a str), Group<'a>>,
    /// The hours that are requested and retained.
    hours: std::ops::Range<usize>,
    has_estimates: bool,
}

impl<'a> Comparison<'a> {
    /// Checks that the answer has no sample twice, and none that was not accepted. Samples before `kept_from` may have expired.
    pub(crate) fn new(
        request: &'a Request,
        answer: &'a Answer,
        records: impl Iterator<Item = &'a Record>,
        pods: &'a Pods,
        kept_from: i64,
    ) -> anyhow::Result<Self> {
        let hours = hour(request.range.mint.max(kept_from + HOUR))..hour(request.range.maxt) + 1;
        let has_estimates = answer.infos.iter().any(|text| text.contains("is an estimate"));
        let mut this = Self { request, pods, groups: BTreeMap::new(), hours, has_estimates };
        for record in records.filter(|record| request.cluster.is_none_or(|name| name == record.cluster)) {
            let replica = if request.deduplicates { "" } else { &record.replica };
            this.groups.entry((record.cluster, replica)).or_default().members.push(record);
        }
        for (labels, points) in &answer.series {
            this.add(labels, points)?;
        }
        Ok(this)
    }

    /// Adds a series. After a change of external labels, a sample is in the series with the old labels, the new ones, or both.
    fn add(&mut self, labels: &'a Labels, points: &[(i64, u64)]) -> anyhow::Result<()> {
        let unknown = || format!("the series {labels} is unknown");
        let value = |name| labels.get(name).unwrap_or_default();
        let group = self.groups.get_mut(&(value("cluster"), value("replica"))).with_context(unknown)?;
        let series = usize::from(value("job") != NAMES[0]);
        let life = labels.get("pod").map(|name| self.pods.life(name).with_context(unknown)).transpose()?;
        for &(time, sum) in points {
            let hour = hour(time);
            let accepted = group.members.iter().fold(0, |all, record| all | record.accepted.get(hour, series));
            let accepted = life.map_or(accepted, |life| accepted & within(hour, life));
            let late = group.members.iter().fold(0, |all, record| all | record.late.get(hour, series));
            // An estimate can count a late sample twice, but never has more samples than a complete hour.
            let twice = if self.has_estimates { sum & (accepted & late) << 1 } else { 0 };
            let once = sum - twice;
            let count = (sum - twice).count_ones() + 2 * twice.count_ones();
            let is_right = once & !accepted == 0 && once & twice >> 1 == 0 && count <= PER_HOUR;
            ensure!(is_right, "{labels} has doubled or invented samples: {}", show(sum, hour));
            *group.found.get_mut(hour, series) |= once | twice >> 1;
        }
        Ok(())
    }

    /// Checks that the answer lacks only samples whose labels and times a notice names.
    pub(crate) fn check_losses(&self, notices: &[Notice<'_>]) -> anyhow::Result<()> {
        for ((cluster, replica), Group { members, found }) in &self.groups {
            for (hour, series) in self.cells() {
                let found = found.get(hour, series);
                let lacking = members.iter().fold(0, |all, record| all | record.required.get(hour, series)) & !found;
                if lacking == 0 {
                    continue;
                }
                let needs = |record: &&Record| {
                    let named = notices.iter().flat_map(|notice| notice.times(record));
                    named.fold(record.required.get(hour, series), |needed, range| needed & !within(hour, range))
                };
                let needed: Vec<u64> = members.iter().map(needs).collect();
                let parts = if series == 0 { vec![u64::MAX] } else { self.pods.parts(hour) };
                let is_enough = |part: u64| {
                    let of = |samples: fn(&Record) -> &Sums| {
                        members.iter().map(move |it| samples(it).get(hour, series) & part)
                    };
                    let needed: Vec<u64> = needed.iter().map(|samples| samples & part).collect();
                    let late = of(|record| &record.late).fold(0, |all, late| all | late);
                    let replicas = of(|record| &record.accepted).filter(|samples| *samples != 0).count();
                    self.is_enough(found & part, &needed, late, replicas)
                };
                let name = NAMES[series];
                ensure!(
                    parts.into_iter().all(is_enough),
                    "{name} of {cluster} {replica} lacks {} without a warning that names this time",
                    show(needed.iter().fold(0, |all, samples| all | samples) & !found, hour)
                );
            }
        }
        Ok(())
    }

    /// Returns whether a series has enough of the samples that each of its replicas needs in an hour.
    fn is_enough(&self, found: u64, needed: &[u64], late: u64, replicas: usize) -> bool {
        let most = |ignored: u64| needed.iter().map(|samples| (samples & !ignored).count_ones()).max().unwrap_or(0);
        // Deduplication prefers a replica unless another one has two samples more, because replicas scrape at different times.
        let count = found.count_ones() + u32::from(replicas > 1);
        if self.has_estimates && late != 0 {
            // An estimate has at least as many samples as arrived in time.
            return count >= most(late);
        }
        // It may take an hour from one replica, because windows of downsampled data cannot be combined.
        let complete = needed.iter().filter(|samples| *samples & !found == 0).count();
        complete == needed.len() || replicas > 1 && count >= most(0)
    }

    /// Returns whether the answer lacks a sample that a notice names.
    pub(crate) fn confirms(&self, notice: &Notice<'_>) -> bool {
        self.groups.values().any(|Group { members, found }| {
            let mut named = members.iter().flat_map(|record| notice.times(record).map(move |range| (record, range)));
            named.any(|(record, range)| {
                let lacking = |hour, series| record.required.get(hour, series) & !found.get(hour, series);
                let range = range.intersect(self.request.range);
                self.cells().any(|(hour, series)| {
                    lacking(hour, series) != 0 && lacking(hour, series) & within(hour, range) != 0
                })
            })
        })
    }

    fn cells(&self) -> impl Iterator<Item = (usize, usize)> {
        self.hours.clone().flat_map(|hour| (0..NAMES.len()).map(move |series| (hour, series)))
    }
}

/// Shows how often each sample of an hour occurs in a sum, in the order of time.
fn show(sum: u64, hour: usize) -> String {
    let digits: String = format!("{sum:012x}").chars().rev().collect();
    format!("{digits} in the hour from {}", rfc3339(EPOCH + hour as i64 * HOUR))
}
