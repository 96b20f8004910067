//! Limits because of which requests have failed in the last hour.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation, Place};

pub(crate) const CHECK: Check = Check { id: "limit-reached", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let hits = installation.services.iter().flat_map(|service| service.limits.iter().map(move |hit| (service, hit)));
    let findings = hits.map(|(service, hit)| {
        let endpoint = service.query.iter().flat_map(|query| &query.endpoints).find(|one| one.address == hit.endpoint);
        let owner =
            if hit.endpoint.is_empty() { Some(service) } else { endpoint.and_then(|one| installation.service_at(one)) };
        let value = owner
            .map(|owner| owner.flag(hit.flag.trim_start_matches('-')))
            .filter(|value| !value.is_empty() && !value.starts_with('<'));
        let flag = &hit.flag;
        let value = value.map(|value| format!("={value}")).unwrap_or_default();
        let other =
            if service.query.is_some() { "narrow the queries that the page Queries lists" } else { "send less" };
        Finding::new(
            Warning,
            format!("Requests have reached the limit {flag}{value}."),
            format!("{} of them failed or got an incomplete answer.", hit.count),
            format!("Raise `{flag}`, or {other}."),
        )
        .at(owner.map_or_else(|| Place::address("", &hit.endpoint), Place::from))
        .since(hit.first)
    });
    findings.collect()
}
