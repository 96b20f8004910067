//! Rulers whose stored results no query returns.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation, Place};

pub(crate) const CHECK: Check = Check { id: "results-not-visible", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let finding = || {
        Finding::new(
            Critical,
            "Queries do not return the results that the ruler has stored.",
            "Recorded series are missing in dashboards, and alerts on them do not fire.",
            "Add the ruler, or the destination of its remote write, to --endpoint of the query service in its --query.",
        )
    };
    let known =
        installation.rulers().filter_map(|(service, ruler)| Some(finding().at(service).since(ruler.unseen_since?)));
    let names = installation.queries().flat_map(|(_, query)| &query.unseen_rulers);
    let others = names.filter(|name| installation.rulers().all(|(_, ruler)| ruler.name != **name));
    known.chain(others.map(|name| finding().at(Place::address("rule", name)))).collect()
}
