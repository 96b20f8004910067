//! A lifecycle rule that deletes blocks, or moves them to where they cannot be read.

use crate::Severity::Critical;
use crate::{Check, Finding, Installation};
use farview_facts::Service;
use farview_facts::bucket::{Bucket, LifecycleRule};

pub(crate) const CHECK: Check = Check { id: "lifecycle-deletes", run };

/// Storage classes whose objects have to be restored before they can be read.
const ARCHIVES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

/// Returns whether a rule applies to blocks, whose names begin with 0, or to a journal.
pub(crate) fn applies(rule: &LifecycleRule, bucket: &Bucket) -> bool {
    let folder = if bucket.prefix.is_empty() { String::new() } else { format!("{}/", bucket.prefix) };
    let is_inside = rule.prefix.strip_prefix(&folder).is_some_and(|rest| {
        rest.starts_with('0') || rest.starts_with("farview/journal") || "farview/journal".starts_with(rest)
    });
    !rule.needs_tags && (folder.starts_with(&rule.prefix) || is_inside)
}

/// Returns the rules that apply to the objects of each service.
pub(crate) fn rules<'a>(
    installation: &Installation<'a>,
) -> impl Iterator<Item = (&'a Service, &'a Bucket, &'a LifecycleRule)> {
    installation.buckets().flat_map(|(service, bucket)| {
        bucket.lifecycle.iter().flatten().filter(|rule| applies(rule, bucket)).map(move |rule| (service, bucket, rule))
    })
}

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = rules(installation).filter_map(|(service, bucket, rule)| {
        let archive = rule.storage_classes.iter().find(|class| ARCHIVES.contains(&class.as_str()));
        let action = rule.deletes.as_ref().map(|when| format!("deletes blocks {when}"));
        let action = action.or(archive.map(|class| format!("moves blocks to {class}")))?;
        let finding = Finding::new(Critical,
            format!("The lifecycle rule {:?} of bucket {} {action}.", rule.id, bucket.name),
            "Old data disappear or cannot be read, whatever retention is set. Queries fail on blocks that have lost some of their files.",
            "Remove this action from the rule. Set the retention with `--retention.resolution-raw`, `--retention.resolution-5m` and `--retention.resolution-1h` of the compactor.");
        Some(finding.at(service))
    });
    findings.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_for_other_folders_do_not_apply() {
        for (own, prefix, expected) in [
            ("", "", true),
            ("", "logs/", false),
            ("", "01", true),
            ("a", "a", true),
            ("a", "a/", true),
            ("a", "ab", false),
            ("a/b", "a/", true),
            ("a", "a/debug/", false),
        ] {
            let bucket = Bucket { prefix: own.to_owned(), ..Bucket::default() };
            assert_eq!(
                applies(&LifecycleRule { prefix: prefix.to_owned(), ..LifecycleRule::default() }, &bucket),
                expected,
                "{own} {prefix}"
            );
        }
    }
}
