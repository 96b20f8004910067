//! Repeated queries that take much of the time or memory of a query service.

use crate::Severity::Advice;
use crate::finding::size;
use crate::installation::millis;
use crate::{Check, Finding, Installation, MINUTE};
use farview_config::ByteSize;

pub(crate) const CHECK: Check = Check { id: "costly-queries", run };

/// Queries that ran less often in the last hour are not reported.
const MIN_COUNT: u64 = 3;
/// A query is reported if its runs of the last hour took this long together.
const MAX_TOTAL: i64 = 15 * MINUTE;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let costly = installation.queries().flat_map(|(service, query)| query.costly.iter().map(move |one| (service, one)));
    let findings = costly.filter(|(_, one)| one.count >= MIN_COUNT).filter_map(|(service, one)| {
        let slow = millis(service.flag("query.log-longer-than")).filter(|time| *time > 0);
        let slow = slow.or(millis(service.flag("query.timeout")).map(|timeout| timeout / 2))?;
        let memory = service.flag("query.max-query-bytes").parse().ok().map(ByteSize::get).filter(|limit| *limit > 0);
        if one.total < MAX_TOTAL
            && one.total / (one.count as i64) < slow
            && memory.is_none_or(|limit| one.memory < limit / 2)
        {
            return None;
        }
        let origin = if one.asker.is_empty() { String::new() } else { format!(" It comes from {}.", one.asker) };
        let finding = Finding::new(
            Advice,
            format!("This query is among the most costly: {:.300}", one.query),
            format!(
                "It ran {} times in the last hour, for {:.1} s in total and with up to {} of memory.{origin}",
                one.count,
                one.total as f64 / 1_000.0,
                size(one.memory)
            ),
            "Record its aggregation with a rule, narrow its selectors, or repeat it less often.",
        );
        Some(finding.at(service).since(one.began))
    });
    findings.collect()
}
