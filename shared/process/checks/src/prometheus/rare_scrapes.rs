//! Jobs whose samples are further apart than a query looks back.

use crate::Severity::Warning;
use crate::finding::duration;
use crate::installation::millis;
use crate::{Check, Finding, Installation, MINUTE};

pub(crate) const CHECK: Check = Check { id: "scrapes-too-rare", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let scraped = installation.servers().map(|(sidecar, server)| (sidecar, &server.slowest_job));
    let pushed = installation.all("receive").map(|receiver| (receiver, &receiver.slowest_pushed_job));
    let findings = scraped.chain(pushed).filter_map(|(service, slowest)| {
        let queries = installation.all("query").filter(|query| installation.reads(query, service));
        let lookback = queries
            .map(|query| millis(query.flag("query.lookback-delta")).filter(|delta| *delta > 0).unwrap_or(5 * MINUTE))
            .min()?;
        let (interval, job) = slowest.as_ref().filter(|(interval, _)| *interval > lookback)?;
        let finding = Finding::new(
            Warning,
            format!(
                "The job {job} is scraped every {}, but queries look back only {}.",
                duration(*interval),
                duration(lookback)
            ),
            "Its series are missing between two scrapes, so that graphs have gaps and alerts end.",
            "Scrape it more often, raise `--query.lookback-delta`, or read it with `last_over_time`.",
        );
        Some(finding.at(service))
    });
    findings.collect()
}
