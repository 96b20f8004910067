//! Prints findings for people.

use farview_checks::{Diagnosis, Finding, Severity};
use farview_model::number::counted;
use farview_model::time::rfc3339_seconds;
use std::fmt::Write;

/// Number of places of a finding that are listed without `--verbose`.
const MAX_PLACES: usize = 5;

/// Escapes control characters, with which labels and errors could control the terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() }).collect()
}

/// Returns all findings and a summary in the last line. `now` is the time of the report, in ms.
pub(crate) fn text(diagnosis: &Diagnosis, now: i64, verbose: bool) -> String {
    let mut out: String = diagnosis.findings.iter().map(|finding| describe(finding, now, verbose)).collect();
    let files = diagnosis.services.get("").copied().unwrap_or_default();
    let services = diagnosis.services.values().sum::<usize>() - files;
    let subject = match (services, files) {
        (_, 0) => counted(services, "service"),
        (0, _) => counted(files, "file"),
        _ => format!("{} and {}", counted(services, "service"), counted(files, "file")),
    };
    let mut rest = String::new();
    if verbose {
        diagnosis.unexamined.iter().for_each(|text| _ = writeln!(out, "Not examined: {}", printable(text)));
    } else if !diagnosis.unexamined.is_empty() {
        rest = format!(" {} could not be examined: see --verbose.", counted(diagnosis.unexamined.len(), "thing"));
    }
    let not_understood =
        diagnosis.unexamined.iter().filter(|text| text.ends_with(crate::files::UNKNOWN_FORMAT)).count();
    if diagnosis.findings.is_empty() && not_understood > 0 {
        return out
            + &format!(
                "The check is incomplete: the doctor does not know the format of {}.{rest}\n",
                counted(not_understood, "file")
            );
    }
    let found = if diagnosis.findings.is_empty() {
        "No problems".to_owned()
    } else {
        counted(diagnosis.findings.len(), "problem")
    };
    out + &format!("{found} found in {subject}.{rest}\n")
}

fn describe(finding: &Finding, now: i64, verbose: bool) -> String {
    let severity = match finding.severity {
        Severity::Critical => "CRITICAL",
        Severity::Warning => "WARNING",
        Severity::Advice => "ADVICE",
    };
    let mut out = format!("{severity} [{}] {}\n", finding.check, printable(&finding.summary));
    let mut line = |label: &str, text: &str| _ = writeln!(out, "  {label:<9}{}", printable(text));
    let shown = if verbose { usize::MAX } else { MAX_PLACES };
    for (number, place) in finding.places.iter().take(shown).enumerate() {
        line(if number == 0 { "Where:" } else { "" }, &place.name);
    }
    if finding.places.len() > shown {
        line("", &format!("and {} more", finding.places.len() - shown));
    }
    finding.since.iter().for_each(|since| {
        line("Since:", &format!("{} ({} ago)", rfc3339_seconds(*since), age(now.saturating_sub(*since))))
    });
    line("Effect:", &finding.consequence);
    line("Fix:", &finding.remedy);
    finding.command.iter().for_each(|command| line("", command));
    out + "\n"
}

/// Formats a duration in ms with one unit.
fn age(millis: i64) -> String {
    let (length, unit) = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m")]
        .into_iter()
        .find(|(length, _)| millis >= 2 * length)
        .unwrap_or((1_000, "s"));
    format!("{}{unit}", millis.max(0) / length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_services_cannot_control_the_terminal() {
        let finding =
            Finding { check: "a", since: Some(0), ..Finding::new(Severity::Warning, "b\x1b[2J\nc", "d", "e") };
        let diagnosis =
            Diagnosis { findings: vec![finding], services: [("store".to_owned(), 1)].into(), ..Diagnosis::default() };
        let expected = "WARNING [a] b\\u{1b}[2J\\nc\n  Since:   1970-01-01T00:00:00Z (3h ago)\n  Effect:  d\n  Fix:     e\n\n1 problem found in 1 service.\n";
        assert_eq!(text(&diagnosis, 10_800_000, false), expected);
    }
}
