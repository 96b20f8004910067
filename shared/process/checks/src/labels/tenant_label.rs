//! A query service that separates tenants by another label than its series have.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};
use farview_facts::Service;

pub(crate) const CHECK: Check = Check { id: "tenant-label", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let has_tenants = |query: &Service| {
        query.flag("query.enforce-tenancy") == "true" || !query.flag("farview.access-file").is_empty()
    };
    let mut findings = Vec::new();
    for (query, facts) in installation.queries().filter(|(query, _)| has_tenants(query)) {
        let enforced = query.flag("query.tenant-label-name");
        let receivers = installation.all("receive").filter(|receiver| installation.reads(query, receiver));
        let mut labels = receivers.map(|receiver| receiver.flag("receive.tenant-label-name"));
        // Another label than the default is a choice. It may be one that the series have anyway, such as `namespace`.
        if let Some(set) = labels.find(|set| enforced == "tenant_id" && !set.is_empty() && *set != enforced) {
            let finding = Finding::new(
                Critical,
                format!(
                    "The query service selects tenants by the label {enforced}, but receivers set the label {set}."
                ),
                "Tenants do not see their pushed series, and a sender can add series to the answers for another tenant.",
                format!("Set --query.tenant-label-name={set}."),
            );
            findings.push(finding.at(query));
        } else if !query.has_no_tenant_readers
            && facts.metrics.as_ref().is_some_and(|metrics| metrics.lack_tenant_label)
        {
            let finding = Finding::new(
                Critical,
                format!("The query service selects tenants by the label {enforced}, but no series has it."),
                "Tenants get empty answers.",
                "Set --query.tenant-label-name to the label of the receivers, or add it to the external labels of Prometheus.",
            );
            findings.push(finding.at(query));
        }
    }
    findings
}
