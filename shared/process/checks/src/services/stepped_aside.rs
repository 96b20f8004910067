//! A member has left its work to its siblings.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation, Place};

pub(crate) const CHECK: Check = Check { id: "stepped-aside", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for service in installation.services.iter() {
        for member in &service.stepped_aside {
            // A member that has left its DNS name is known only from its siblings.
            let place = match installation.services.iter().find(|other| other.id == member.id) {
                Some(_) if member.id != service.id => continue,
                Some(_) => Place::from(service),
                None => Place { name: format!("{} {}", service.component, member.host), address: String::new() },
            };
            let finding = Finding::new(
                Warning,
                format!("The member has stepped aside, because it cannot reach {}.", member.reason),
                "The other members do its work. Fewer of them may fail before the service does.",
                "Compare its node, network and credentials with those of the other members. It returns by itself when it works again.",
            );
            findings.push(finding.at(place).since(member.since));
        }
    }
    findings
}
