//! Jobs whose samples are further apart than a query looks back.

use crate::Severity::Warning;
use crate::finding::duration;
use crate::installation::millis;
use crate::{Check, Finding, Installation, MINUTE};

pub(crate) const CHECK: Check = Check { id: "scrapes-too-rare", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.servers().filter_map(|(sidecar, server)| {
        let queries = installation.all("query").filter(|query| installation.reads(query, sidecar));
        let lookback = queries
            .map(|query| millis(query.flag("query.lookback-delta")).filter(|delta| *delta > 0).unwrap_or(5 * MINUTE))
            .min()?;
        let (interval, job) = server.slowest_job.as_ref().filter(|(interval, _)| *interval > lookback)?;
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
        Some(finding.at(sidecar))
    });
    findings.collect()
}
