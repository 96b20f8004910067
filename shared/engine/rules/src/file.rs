//! Rule files: the format of Prometheus, and the key `partial_response_strategy` of Thanos.

use crate::document::{self, Document, Fields, FileError};
use crate::{Alerting, Group, Rule, Template};
use farview_config::yaml::{self, Node};
use farview_model::METRIC_NAME;
use farview_promql::parse::{self, Options};
use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const GROUP_KEYS: &[&str] =
    &["name", "interval", "query_offset", "limit", "labels", "partial_response_strategy", "rules"];
const RULE_KEYS: &[&str] = &["record", "alert", "expr", "for", "keep_firing_for", "labels", "annotations"];

/// Returns the files that match a pattern of Go's `filepath.Glob`, sorted by name.
///
/// # Errors
/// [`FileError`] if the pattern is invalid or a folder cannot be read.
pub fn find_files(pattern: &str) -> Result<Vec<PathBuf>, FileError> {
    let error = |message| FileError { file: pattern.to_owned(), line: None, message };
    // In Go, `**` is the same as `*`, and `^` negates a class.
    let mut translated = pattern.replace("[^", "[!");
    while translated.contains("**") {
        translated = translated.replace("**", "*");
    }
    let paths = glob::glob(&translated).map_err(|invalid| error(format!("invalid pattern: {}", invalid.msg)))?;
    let mut paths: Vec<PathBuf> = paths.collect::<Result<_, _>>().map_err(|unread| error(unread.to_string()))?;
    // A mounted ConfigMap has folders such as `..data` beside its files.
    paths.retain(|path| !path.is_dir());
    Ok(paths)
}

/// Reads and validates a rule file.
///
/// # Errors
/// All errors in the file.
pub fn read_file(path: &Path, options: &Options) -> Result<Vec<Group>, Vec<FileError>> {
    let text = document::read(path).map_err(|error| vec![error])?;
    parse_file(&text, &path.display().to_string(), options)
}

/// Like [`read_file`], but a document without the key `groups` has no rules, as in `thanos rule`.
///
/// # Errors
/// All other errors in the file.
pub fn read_file_leniently(path: &Path, options: &Options) -> Result<Vec<Group>, Vec<FileError>> {
    let text = document::read(path).map_err(|error| vec![error])?;
    parse_documents(&text, &path.display().to_string(), options, true)
}

/// Parses and validates the text of a rule file.
///
/// # Errors
/// All errors in the text.
pub fn parse_file(text: &str, file: &str, options: &Options) -> Result<Vec<Group>, Vec<FileError>> {
    parse_documents(text, file, options, false)
}

fn parse_documents(text: &str, file: &str, options: &Options, is_lenient: bool) -> Result<Vec<Group>, Vec<FileError>> {
    Document::convert(yaml::trees(text), file, |document, roots| {
        let mut names = HashSet::new();
        let mut groups = Vec::new();
        let mut nodes = Vec::new();
        for root in roots {
            // Other keys are for other tools, such as Mimir's `namespace`, or hold anchors. Without `groups`, they are probably a mistake.
            let fields = document.some_fields(root, &["groups"]);
            if !is_lenient && matches!(root.kind, yaml::Kind::Map(_)) && fields.get("groups").is_none() {
                document.fields(root, &["groups", "namespace"]);
            }
            nodes.extend(document.list(fields, "groups"));
        }
        for node in nodes {
            let group = group(document, node, options);
            document.context.clear();
            if group.name.is_empty() {
                document.error(node.line, "the group needs a name");
            } else if !names.insert(group.name.clone()) {
                document.error(node.line, format!("the group name {:?} is repeated in the same file", group.name));
            }
            groups.push(group);
        }
        groups
    })
}

fn group(document: &mut Document<'_>, node: &Node, options: &Options) -> Group {
    let fields = document.fields(node, GROUP_KEYS);
    let name = document.text(fields, "name").to_owned();
    document.context = format!("group {name:?}: ");
    let interval = document.duration(fields, "interval").filter(|interval| *interval > 0);
    let query_offset = document.duration(fields, "query_offset");
    let limit = document.value(fields, "limit", |text| {
        // Helm renders large numbers with an exponent.
        let number = text.replace('_', "").parse::<f64>().ok().filter(|number| number.fract() == 0.0);
        number.map(|number| number as usize).ok_or_else(|| "expected a whole number, for example 100".to_owned())
    });
    let strategy = document.value(fields, "partial_response_strategy", str::parse);
    let labels = labels(document, fields);
    let mut rules = Vec::new();
    for (index, node) in document.list(fields, "rules").into_iter().enumerate() {
        document.context = format!("group {name:?}, rule {}", index + 1);
        rules.push(Arc::new(rule(document, node, &labels, options)));
    }
    let limit = limit.unwrap_or_default();
    Group { name, file: document.file.to_owned(), interval, query_offset, limit, strategy, rules }
}

fn labels(document: &mut Document<'_>, fields: Fields<'_>) -> BTreeMap<String, String> {
    let labels = document.map(fields, "labels");
    for name in labels.keys().filter(|name| name.is_empty() || *name == METRIC_NAME) {
        document.error(fields.line_below("labels", name), format!("invalid label name: {name:?}"));
    }
    labels
}

fn rule(document: &mut Document<'_>, node: &Node, group_labels: &BTreeMap<String, String>, options: &Options) -> Rule {
    let position = document.context.clone();
    document.context.push_str(": ");
    let fields = document.fields(node, RULE_KEYS);
    let record = document.text(fields, "record");
    let alert = document.text(fields, "alert");
    let name = if alert.is_empty() { record } else { alert };
    if name.is_empty() {
        document.error(node.line, "one of 'record' or 'alert' must be set");
    } else {
        document.context = format!("{position}, {name:?}: ");
    }
    if !record.is_empty() && !alert.is_empty() {
        document.error(node.line, "only one of 'record' and 'alert' must be set");
    }
    if record.contains(['{', '}']) {
        document.error(fields.line_of("record"), "braces present in the recording rule name; should it be in expr?");
    }
    let expr = document.text(fields, "expr").trim().to_owned();
    let query = match document.text(fields, "expr") {
        "" => Err("field 'expr' must be set in rule".to_owned()),
        text => parse::parse(text, options).map_err(|error| format!("could not parse expression: {error}")),
    };
    let query = query.map(|expr| expr.to_string()).map_err(|message| document.error(fields.line_of("expr"), message));
    let hold = document.duration(fields, "for").unwrap_or_default();
    let keep_firing_for = document.duration(fields, "keep_firing_for").unwrap_or_default();
    let annotations = document.map(fields, "annotations");
    let mut all_labels = group_labels.clone();
    all_labels.extend(labels(document, fields));

    let mut rule =
        Rule { name: name.to_owned(), query: query.unwrap_or_default(), expr, labels: all_labels, alerting: None };
    if alert.is_empty() {
        let given =
            [("for", hold != 0), ("keep_firing_for", keep_firing_for != 0), ("annotations", !annotations.is_empty())];
        for (key, _) in given.into_iter().filter(|(_, given)| *given && !record.is_empty()) {
            document.error(fields.line_of(key), format!("invalid field '{key}' in recording rule"));
        }
        return rule;
    }
    if annotations.contains_key("") {
        document.error(fields.line_of("annotations"), "an annotation needs a name");
    }
    let mut templates = BTreeMap::new();
    for (key, what, texts) in [("labels", "label", &rule.labels), ("annotations", "annotation", &annotations)] {
        for (name, text) in texts.iter().filter(|(_, text)| text.contains("{{")) {
            match Template::parse_for_alert(alert, text) {
                Ok(template) => drop(templates.insert(text.clone(), template)),
                Err(error) => document.error(fields.line_below(key, name), format!("{what} {name:?}: {error}")),
            }
        }
    }
    rule.alerting = Some(Alerting { hold, keep_firing_for, annotations, templates });
    rule
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{prop_assert, proptest};

    fn errors(text: &str) -> Vec<String> {
        parse_file(text, "r.yaml", &Options::default()).unwrap_err().iter().map(ToString::to_string).collect()
    }

    const FILE: &str = "groups:\n- name: g\n  interval: 30s\n  query_offset: 0s\n  limit: 1e+06\n  partial_response_strategy: WARN\n  \
        labels: {team: a, tier: 1}\n  rules:\n  - record: a:b\n    expr: sum(up)by(job)\n    labels: {team: b, job: }\n  \
        - alert: Down\n    expr: |\n      up == 0\n    for: 5m\n    annotations:\n      text: |\n        {{ query \"up\" | len }}\n";

    #[test]
    fn all_keys_are_read_with_any_line_end() {
        for text in [FILE.to_owned(), format!("\u{feff}{}", FILE.replace('\n', "\r\n"))] {
            let group = parse_file(&text, "r.yaml", &Options::default()).unwrap().remove(0);
            assert_eq!(
                (group.interval, group.query_offset, group.limit, group.strategy),
                (Some(30_000), Some(0), 1_000_000, Some(crate::Strategy::Warn))
            );
            assert_eq!(group.rules[0].query, "sum by (job) (up)");
            assert_eq!(format!("{:?}", group.rules[0].labels), r#"{"job": "", "team": "b", "tier": "1"}"#);
            let alerting = group.rules[1].alerting.as_ref().unwrap();
            assert_eq!((alerting.hold, alerting.annotations["text"].as_str()), (300_000, "{{ query \"up\" | len }}\n"));
            assert!(group.rules[1].has_template_queries() && !group.rules[0].has_template_queries());
        }
    }

    #[test]
    fn all_errors_are_reported_with_their_lines() {
        let text = "groups:\n- name: g\n  partial_response_strategy: skip\n  rules:\n  - alert: A\n    expr: up ==\n    fo: 5m\n    \
            annotations:\n      a: b\n      c: '{{ nope }}'\n  - record: b\n    expr: up\n    for: 1m\n- name: g\n";
        assert_eq!(
            errors(text),
            [
                r#"r.yaml:3: group "g": partial_response_strategy: unknown value "skip", valid are auto, abort and warn"#,
                r#"r.yaml:6: group "g", rule 1, "A": could not parse expression: 1:6: parse error: unexpected end of input"#,
                r#"r.yaml:7: group "g", rule 1: unknown key fo, did you mean for?"#,
                r#"r.yaml:10: group "g", rule 1, "A": annotation "c": template: __alert_A:1: function "nope" not defined"#,
                r#"r.yaml:13: group "g", rule 2, "b": invalid field 'for' in recording rule"#,
                r#"r.yaml:14: the group name "g" is repeated in the same file"#,
            ]
        );
    }

    #[test]
    fn other_keys_and_further_documents_are_accepted() {
        let text = "namespace: a\n.common: &c {interval: 5s}\ngroups: [{name: a, <<: *c}]\n---\ngroups: [{name: b}]\n";
        let groups = parse_file(text, "r.yaml", &Options::default()).unwrap();
        assert_eq!(Vec::from_iter(groups.iter().map(|group| group.interval)), [Some(5_000), None]);
        assert_eq!(errors("group: [{name: a}]"), ["r.yaml:1: unknown key group, did you mean groups?"]);
        assert_eq!(parse_documents("kind: ConfigMap", "r.yaml", &Options::default(), true), Ok(Vec::new()));
    }

    #[test]
    fn patterns_match_only_files() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("..data")).unwrap();
        for name in ["b.yaml", "a.yaml", "..data/a.yaml"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let find = |pattern: &str| find_files(&format!("{}/{pattern}", dir.path().display()));
        assert_eq!(find("**").unwrap(), [dir.path().join("a.yaml"), dir.path().join("b.yaml")]);
        assert_eq!(find("[^a].yaml").unwrap(), [dir.path().join("b.yaml")]);
        assert!(find("c.yaml").unwrap().is_empty() && find("[").is_err());
    }

    proptest! {
        #[test]
        fn damaged_files_cause_no_panic(at in 0..FILE.len(), cut in 0..20_usize, added in "[ -~\n]{0,4}") {
            let text = format!("{}{added}{}", &FILE[..at], &FILE[(at + cut).min(FILE.len())..]);
            if let Err(errors) = parse_file(&text, "r.yaml", &Options::default()) {
                prop_assert!(!errors.is_empty() && errors.iter().all(|error| error.line.is_some()));
            }
        }
    }
}
