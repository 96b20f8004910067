//! Endpoints whose versions do not fit.

use crate::Severity::Warning;
use crate::{Check, Finding, HOUR, Installation};
use std::collections::BTreeSet;

pub(crate) const CHECK: Check = Check { id: "versions", run };

/// Time within which a rollout should replace all members of a name.
const ROLLOUT: i64 = 6 * HOUR;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let old = installation.endpoints().filter_map(|(_, endpoint)| {
        let finding = match (endpoint.instance.is_empty(), endpoint.keeps_replica_labels, endpoint.lacks_api) {
            (true, true, _) => Finding::new(
                Warning,
                "The endpoint is a version of Thanos that cannot remove replica labels.",
                "The query service has to sort all of its series in memory for each query.",
                "Replace it with Farview, or update Thanos.",
            ),
            (false, _, true) => Finding::new(
                Warning,
                "The endpoint is an older version of Farview than the query service.",
                "The doctor cannot examine it or anything behind it.",
                "Update it to the version of the query service.",
            ),
            _ => return None,
        };
        Some(finding.at(installation.place_of(endpoint)).since(endpoint.since))
    });
    let mixed = installation.names().filter_map(|(query, name)| {
        let endpoints =
            query.query.iter().flat_map(|state| &state.endpoints).filter(|one| name.known.contains(&one.address));
        let members: Vec<_> = endpoints.filter_map(|endpoint| installation.service_at(endpoint)).collect();
        let versions: BTreeSet<String> =
            members.iter().map(|one| format!("{} ({:.12})", one.version, one.revision)).collect();
        let last_start = members
            .iter()
            .filter_map(|one| one.started)
            .max()
            .filter(|last| installation.now - last > ROLLOUT && versions.len() > 1)?;
        let finding = Finding::new(
            Warning,
            format!("The members of {} run the versions {}.", name.target, Vec::from_iter(versions).join(" and ")),
            "A rollout has stopped halfway. Members may hold more data than necessary, and behave differently.",
            "Finish the rollout or roll it back.",
        );
        Some(members.into_iter().fold(finding, Finding::at).since(last_start))
    });
    old.chain(mixed).collect()
}
