//! Finds the label values in a rule file that `thanos rule` changes.
//!
//! Thanos reads a file with the types of YAML 1.1 and writes it again, so `page: yes` becomes `page="true"`. Prometheus and Farview keep the
//! text. After a move, the routes of Alertmanager would no longer match.

use crate::document::FileError;
use farview_config::yaml::{self, Kind, Node};

const BOOLEANS: [&str; 8] = ["y", "yes", "on", "true", "n", "no", "off", "false"];

/// Returns whether Thanos gives an unquoted value another spelling.
fn is_changed(text: &str) -> bool {
    if BOOLEANS.iter().any(|word| word.eq_ignore_ascii_case(text)) {
        return !["true", "false"].contains(&text);
    }
    let digits = text.replace('_', "");
    if !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) {
        false
    } else if let Ok(number) = digits.parse::<i64>() {
        number.to_string() != text
    } else if let Ok(number) = digits.parse::<f64>() {
        // Go writes other numbers with an exponent.
        number.is_finite() && (number.to_string() != text || !(1e-4..1e6).contains(&number.abs()))
    } else {
        digits.strip_prefix("0x").is_some_and(|hex| u64::from_str_radix(hex, 16).is_ok())
    }
}

fn search(node: &Node, is_labels: bool, origin: &str, found: &mut Vec<FileError>) {
    match &node.kind {
        Kind::Scalar { .. } => {}
        Kind::List(items) => items.iter().for_each(|item| search(item, false, origin, found)),
        Kind::Map(entries) => {
            for entry in entries {
                match &entry.value.kind {
                    Kind::Scalar { text, quoted: false } if is_labels && is_changed(text) => {
                        let message = format!(
                            "Thanos changes the value {text} of the label {}, and Farview keeps it; write the value that your alerts and \
                             series have, in quotes",
                            entry.key
                        );
                        found.push(FileError { file: origin.to_owned(), line: Some(entry.line), message });
                    }
                    _ => search(&entry.value, entry.key == "labels", origin, found),
                }
            }
        }
    }
}

/// Describes the label values that differ between `thanos rule` and Farview. An invalid file has none.
pub fn unquoted_labels(text: &str, origin: &str) -> Vec<FileError> {
    let mut found = Vec::new();
    yaml::trees(text).iter().flatten().for_each(|document| search(document, false, origin, &mut found));
    found
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_values_with_another_spelling_are_found() {
        let count = |value: &str| {
            let text = format!("groups: [{{name: 007, rules: [{{alert: A, labels: {{a: {value}}}}}]}}]");
            super::unquoted_labels(&text, "r.yaml").len()
        };
        assert_eq!(["yes", "No", "True", "007", "99.90", "1.0", "1e3", "0x10", "1_000"].map(count), [1; 9]);
        assert_eq!(["'yes'", "true", "7", "0", "99.9", "1.2.3", "5m", "info", "inf"].map(count), [0; 9]);
    }
}
