//! Rulers with remote write that no query service has as an endpoint.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation, Place};

pub(crate) const CHECK: Check = Check { id: "ruler-not-an-endpoint", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let names = installation.queries().flat_map(|(_, query)| &query.rulers);
    let others = names.filter(|name| installation.rulers().all(|(_, ruler)| ruler.name != **name));
    let finding = |name: &String| {
        Finding::new(
            Warning,
            "The ruler is not an endpoint of its query service.",
            "While it lacks data, the alerts of other rulers on its series cannot begin. Unless it writes to Farview's receivers, they also end then, and queries cannot tell that its series are late.",
            "Add the gRPC address of the ruler to --endpoint of the query service.",
        )
        .at(Place::address("rule", name))
    };
    others.map(finding).collect()
}
