//! Rule groups that make no progress.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "rules-stalled", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let groups =
        installation.rulers().flat_map(|(service, ruler)| ruler.stalled_groups.iter().map(move |one| (service, one)));
    let findings = groups.filter(|(_, (_, problem))| installation.has_lasted(problem)).map(|(service, (group, problem))| {
        Finding::new(Critical, format!("The rule group {group} stands still: {}.", problem.error), "Its alerts do not end and may not begin, and its series are late.",
            "Restore the missing source, declare it gone for good, or make the slow rule cheaper. The page Rules has the state and the duration of each rule.").at(service).since(problem.since)
    });
    findings.collect()
}
