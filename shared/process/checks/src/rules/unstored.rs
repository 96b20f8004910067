//! Destinations that do not accept the results of a ruler.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "results-not-stored", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let all = installation
        .rulers()
        .flat_map(|(service, ruler)| ruler.failing_destinations.iter().map(move |one| (service, one)));
    let findings =
        all.filter(|(_, (_, problem))| installation.has_lasted(problem)).map(|(service, (destination, problem))| {
            Finding::new(
                Critical,
                format!("The results of rules cannot be stored in {destination}: {}.", problem.error),
                "Recorded series end. Results that do not fit into --farview.rule-buffer are lost.",
                "Check the address, the credentials and the limits of the destination.",
            )
            .at(service)
            .since(problem.since)
        });
    findings.collect()
}
