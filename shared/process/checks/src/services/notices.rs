//! Other problems that a service reports about itself.

use crate::Severity::Warning;
use crate::{Check, Finding, Installation, Place};

pub(crate) const CHECK: Check = Check { id: "notice", run };

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let announced = installation
        .endpoints()
        .flat_map(|(_, one)| one.notices.iter().map(move |text| (installation.place_of(one), text.as_str())));
    // A note begins with its subject, and is often announced too.
    let notes = installation.services.iter().flat_map(|service| {
        service
            .notes
            .iter()
            .map(move |note| (Place::from(service), note.split_once(": ").map_or(note.as_str(), |(_, text)| text)))
    });
    let findings = announced.chain(notes).map(|(place, text)| {
        let remedy = "Follow this message. The log of the service has more details.";
        Finding::new(
            Warning,
            format!("The service reports: {text}."),
            "Answers may lack data. If samples never reach the bucket, they are missing without a warning.",
            remedy,
        )
        .at(place)
    });
    findings.collect()
}
