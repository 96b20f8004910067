//! Clocks of machines and buckets that differ from the others.

use crate::Severity::{Critical, Warning};
use crate::finding::duration;
use crate::{Check, Finding, Installation, MINUTE};

pub(crate) const CHECK: Check = Check { id: "clocks", run };

/// Differences from which a clock is reported, and from which that is critical.
const WRONG: i64 = 30_000;
const HARMFUL: i64 = MINUTE;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    // The owner of each clock, the service that reports it, and its difference to the clock of the first service.
    let mut clocks: Vec<_> =
        installation.processes().map(|service| ("this machine".to_owned(), service, service.clock_ahead)).collect();
    clocks.extend(
        installation.servers().map(|(sidecar, one)| {
            ("Prometheus".to_owned(), sidecar, sidecar.clock_ahead.saturating_add(one.clock_ahead))
        }),
    );
    let mut sorted: Vec<i64> = clocks.iter().map(|(.., ahead)| *ahead).collect();
    sorted.sort_unstable();
    // Most clocks are right. Of two middle ones, that closer to the first service is.
    let middle = [sorted.len().saturating_sub(1) / 2, sorted.len() / 2].into_iter().filter_map(|at| sorted.get(at));
    let right = middle.min_by_key(|ahead| ahead.unsigned_abs()).copied().unwrap_or_default();
    let buckets = installation.buckets().filter(|(_, bucket)| bucket.clock_ahead != 0);
    clocks.extend(buckets.map(|(service, one)| {
        (format!("bucket {}", one.name), service, service.clock_ahead.saturating_add(one.clock_ahead))
    }));
    let findings = clocks.into_iter().filter_map(|(owner, service, ahead)| {
        let ahead = Some(ahead.saturating_sub(right)).filter(|ahead| ahead.saturating_abs() >= WRONG)?;
        let is_own_machine = ahead.saturating_add(right).abs_diff(service.clock_ahead) < WRONG as u64;
        if owner != "this machine" && is_own_machine {
            return None;
        }
        let unit = if ahead.saturating_abs() < 5 * MINUTE { 10_000 } else { MINUTE };
        let amount = duration(ahead.saturating_abs().saturating_add(unit / 2) / unit * unit);
        let side = if ahead > 0 { "ahead" } else { "behind" };
        let finding = Finding::new(if ahead.saturating_abs() >= HARMFUL { Critical } else { Warning },
            format!("The clock of {owner} is about {amount} {side}."),
            "Samples get wrong times, queries for the present miss the newest samples, and delays and retentions are shifted.",
            "Synchronise this clock with NTP, for example with `timedatectl set-ntp true`.");
        Some(finding.at(service))
    });
    findings.collect()
}

#[cfg(test)]
mod tests {
    use farview_facts::{Report, Service};

    #[test]
    fn the_clock_that_differs_from_most_is_wrong() {
        let wrong = |clocks: &[i64]| -> Vec<(String, String)> {
            let service = |(n, clock_ahead): (usize, &i64)| Service {
                process: n.to_string(),
                host: n.to_string(),
                clock_ahead: *clock_ahead,
                ..Service::default()
            };
            let report = Report { services: clocks.iter().enumerate().map(service).collect(), ..Report::default() };
            crate::diagnose(&report).findings.into_iter().map(|one| (one.places[0].name.clone(), one.summary)).collect()
        };
        assert_eq!(wrong(&[0, 900, -20_000]), []);
        assert_eq!(wrong(&[0, 121_000]), [("1".to_owned(), "The clock of this machine is about 2m ahead.".to_owned())]);
        assert_eq!(
            wrong(&[0, 600_000, 600_100]),
            [("0".to_owned(), "The clock of this machine is about 10m behind.".to_owned())]
        );
        assert_eq!(wrong(&[0, i64::MIN, i64::MAX]).len(), 2);
    }
}
