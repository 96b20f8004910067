//! The YAML reader for all configuration. It also reads JSON. The same rules apply everywhere:
//!
//! - A blank value (`key:`, `key: ""`, `key: " "`) means that the key is not given, so that templates can omit values.
//! - White space around keys and values is removed.
//! - If a string is expected, numbers and booleans are read as their original text (`ha: true`, `version: 1.0`).
//! - Errors include the line, the key and an example. They do not include the value, which may be a secret.
//!
//! Numbers are parsed as in Go, including `6.7108864e+07`, which is how Helm renders large ones. A second document is
//! an error: Thanos silently ignores everything after the first one.
//!
//! In relabelling rules, quoted strings can be blank on purpose (`separator: " "`, `replacement: ""`). They stay unchanged below keys that end
//! with `relabel_configs`, and everywhere with [`from_str_verbatim`].
//!
//! A field with `#[serde(rename = "*")]` is read from the keys for which its struct has no field. Unlike `#[serde(flatten)]`, this keeps the rules above.

mod de;
mod fault;
pub(crate) mod tree;

use crate::Error;
use de::Value;
use serde::de::DeserializeOwned;

/// Parses a single document. `origin` names the source in errors.
///
/// # Errors
/// [`Error::Yaml`] with line and key.
pub fn from_str<T: DeserializeOwned>(text: &str, origin: &str) -> Result<T, Error> {
    read(text, origin, false)
}

/// Like [`from_str`], but keeps quoted strings unchanged, even if they are blank.
///
/// # Errors
/// The same as for [`from_str`].
pub fn from_str_verbatim<T: DeserializeOwned>(text: &str, origin: &str) -> Result<T, Error> {
    read(text, origin, true)
}

/// Returns whether a document is empty, that is, has only comments and document markers.
pub fn is_blank(text: &str) -> bool {
    text.lines().map(crate::text::trimmed).all(|line| matches!(line, "" | "---" | "...") || line.starts_with('#'))
}

fn read<T: DeserializeOwned>(text: &str, origin: &str, verbatim: bool) -> Result<T, Error> {
    let result = tree(text).and_then(|node| T::deserialize(Value { node: &node, verbatim, taken: &[] }));
    result.map_err(|fault| yaml_error(origin, &fault))
}

/// Parses a document to a tree, for formats whose own errors need lines. An empty document is null.
///
/// # Errors
/// [`Fault`] with the line of a syntax error.
pub fn tree(text: &str) -> Result<std::rc::Rc<tree::Node>, fault::Fault> {
    tree::parse(text.trim_start_matches('\u{feff}'))?.map_or_else(tree::Node::null, Ok)
}

/// Like [`tree`], for formats that allow several documents. Empty ones are left out.
///
/// # Errors
/// The same as for [`tree`].
pub fn trees(text: &str) -> Result<Vec<std::rc::Rc<tree::Node>>, fault::Fault> {
    tree::parse_all(text.trim_start_matches('\u{feff}'))
}

pub(crate) fn yaml_error(origin: &str, fault: &fault::Fault) -> Error {
    Error::Yaml { origin: origin.to_owned(), message: fault.to_string() }
}

pub use fault::{Fault, redact};
pub use tree::{KeyValue, Kind, Node};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ByteSize, PromDuration, Secret};
    use std::collections::BTreeMap;

    #[derive(Debug, PartialEq, serde::Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Doc {
        name: String,
        on: bool,
        part_size: u64,
        share: f64,
        ttl: PromDuration,
        size: Option<ByteSize>,
        secret_key: Secret,
        list: Vec<String>,
        labels: BTreeMap<String, String>,
        mode: Mode,
        below: Below,
    }

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Below {
        file: Option<String>,
        on: Option<bool>,
    }

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Mode {
        #[default]
        Fast,
        Slow,
    }

    impl Default for Doc {
        fn default() -> Self {
            let ttl = PromDuration::from_secs(60);
            let mode = Mode::Fast;
            let name = "nobody".to_owned();
            let secret_key = Secret::default();
            let list = Vec::new();
            let labels = BTreeMap::new();
            let below = Below::default();
            Self { name, on: true, part_size: 64, share: 0.5, ttl, size: None, secret_key, list, labels, mode, below }
        }
    }

    fn doc(text: &str) -> Doc {
        from_str(text, "doc.yaml").unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    fn message(text: &str) -> String {
        from_str::<Doc>(text, "doc.yaml").map(|d| panic!("{text}: {d:?}")).unwrap_err().to_string()
    }

    #[test]
    fn blank_values_count_as_missing_keys() {
        let keys = ["name", "on", "part_size", "share", "ttl", "size", "secret_key", "list", "labels", "mode", "below"];
        for blank in ["", "~", "null", "''", "\"\"", "\" \\n\"", "|\n  \n"] {
            for key in keys {
                assert_eq!(doc(&format!("{key}: {blank}\n")), Doc::default(), "{key}: {blank:?}");
            }
            assert_eq!(doc(&format!("below:\n  file: {blank}\n")), Doc::default());
        }
        for text in ["", "\n", "# nothing\n", "---\n", "---\n---\n", "{}", "\u{feff}", "null"] {
            assert_eq!(doc(text), Doc::default(), "{text:?}");
        }
        assert_eq!(doc("list: ['', a, ~]").list, ["a"]);
        assert_eq!(
            doc("labels: {a: '', b:}").labels,
            BTreeMap::from([("a", ""), ("b", "")].map(|(k, v)| (k.into(), v.into())))
        );
    }

    #[test]
    fn white_space_around_values_is_removed() {
        let read = doc("name: \" a b \\n\"\nsecret_key: \"hunter2\\n\"\n\" on \": no\nlist: [\"a \"]\n");
        assert_eq!((read.name.as_str(), read.secret_key.expose(), read.on), ("a b", "hunter2", false));
        assert_eq!(read.list, ["a"]);
        assert_eq!(doc("secret_key: |\r\n  hunter2\r\n").secret_key.expose(), "hunter2");
    }

    #[test]
    fn scalars_are_converted_to_the_expected_type() {
        for text in ["1", "1.0", "true", "0755", "on", "1e3", "2020-01-01", "-1"] {
            assert_eq!(doc(&format!("name: {text}")).name, text);
            assert_eq!(doc(&format!("labels: {{a: {text}}}")).labels["a"], text);
        }
        for text in ["67108864", "'67108864'", "6.7108864e+07", "67_108_864", "0x4000000", "+67108864"] {
            assert_eq!(doc(&format!("part_size: {text}")).part_size, 64 << 20, "{text}");
        }
        for text in ["yes", "on", "True", "'true'", "Y"] {
            assert!(doc(&format!("below: {{on: {text}}}")).below.on.unwrap(), "{text}");
        }
        assert_eq!((doc("share: 1").share, doc("ttl: 0").ttl), (1.0, PromDuration::ZERO));
        assert_eq!(doc("size: 1048576").size, Some(ByteSize::mib(1)));
        assert_eq!(doc("list: a").list, ["a"]);
        assert_eq!(doc("mode: slow").mode, Mode::Slow);
        let any: serde_json::Value = from_str("{a: 1, b: 1.5, c: true, d: '1', e: [x], f: ~}", "x").unwrap();
        assert_eq!(any, serde_json::json!({"a": 1, "b": 1.5, "c": true, "d": "1", "e": ["x"], "f": null}));
    }

    #[test]
    fn verbatim_parsing_keeps_quoted_strings() {
        #[derive(Debug, PartialEq, serde::Deserialize)]
        #[serde(default)]
        struct Rule {
            separator: String,
            replacement: String,
        }
        impl Default for Rule {
            fn default() -> Self {
                Self { separator: ";".to_owned(), replacement: "$1".to_owned() }
            }
        }
        let rules: Vec<Rule> = from_str_verbatim("- {separator: ' ', replacement: ''}\n- replacement:\n", "x").unwrap();
        assert_eq!(rules, [Rule { separator: " ".into(), replacement: String::new() }, Rule::default()]);
    }

    #[test]
    fn one_mapping_can_fill_two_structs() {
        #[derive(Debug, Default, serde::Deserialize)]
        #[serde(default)]
        struct Outer {
            url: String,
            write_relabel_configs: Vec<String>,
            #[serde(rename = "*")]
            below: Below,
        }
        let read: Outer = from_str("{file: 1.0, url: a, on: '', write_relabel_configs: [' ']}", "x").unwrap();
        assert_eq!((read.url.as_str(), read.below), ("a", Below { file: Some("1.0".to_owned()), on: None }));
        assert_eq!(read.write_relabel_configs, [" "]);
        let error = from_str::<Outer>("url: a\nfil: b", "x").unwrap_err().to_string();
        assert_eq!(error, "x: line 2: unknown key fil, did you mean file?");
    }

    #[test]
    fn errors_have_line_key_and_example() {
        for (text, expected) in [
            ("name: a\npart_size: many\n", "doc.yaml: line 2: part_size: expected a whole number, for example 10"),
            ("below:\n  on: maybe\n", "doc.yaml: line 2: below.on: expected true or false"),
            ("ttl: 5", "doc.yaml: line 1: ttl: a number needs a unit, for example 30s, 5m or 1h30m"),
            ("below: [a]", "doc.yaml: line 1: below: expected keys and values, for example {name: value}"),
            ("below:\n  fil: a\n", "doc.yaml: line 2: below: unknown key fil, did you mean file?"),
            ("nam: ''", "doc.yaml: line 1: unknown key nam, did you mean name?"),
            ("mode: slw", "doc.yaml: line 1: mode: unknown value slw, valid are fast, slow, did you mean slow?"),
            ("name: a\nname: b", "doc.yaml: line 2: key name is given twice"),
            ("list: {a: b}", "doc.yaml: line 1: list: expected a list, for example [a, b]"),
        ] {
            assert_eq!(message(text), expected, "{text}");
        }
        assert!(message("name: a\n---\nname: b\n").contains("line 3: a second document"));
        assert!(message("name: {{ .Values.name }}").contains("template"));
    }

    #[test]
    fn errors_do_not_contain_values() {
        for text in [
            "secret_key:hunter2",
            "{secret_key:hunter2}",
            "{name: a, secret_key:hunter2}",
            "below: {secret_key:hunter2}",
            "below: secret_key:hunter2",
            "name: a\nsecret_key:hunter2\non: true",
            "name: [hunter2",
            "name: [hunter2]",
            "on: hunter2",
            "hunter2",
            "part_size: hunter2",
            "ttl: 5m secret_key:hunter2",
            "mode: fast secret_key:hunter2",
            "size: \"1 secret_key: hunter2\"",
            "secret_key: {hunter2: a}",
        ] {
            let text = message(text);
            assert!(!text.contains("hunter2") && text.contains("line "), "{text}");
        }
        let text = message("{secret_key:hunter2}");
        assert!(text.ends_with("a space is missing after the colon, as in secret_key: value"), "{text}");
    }

    #[test]
    fn aliases_and_merge_keys_are_resolved_up_to_a_limit() {
        let read = doc("below: &b {file: a, on: no}\nlist: &l [x]\nlabels: {<<: {a: b, c: d}, a: e}\nname: b\n");
        assert_eq!((read.labels["a"].as_str(), read.labels["c"].as_str()), ("e", "d"));
        let mut text = String::from("a0: &a0 [x,x,x,x,x,x,x,x,x,x]\n");
        for i in 1..9 {
            let row = vec![format!("*a{}", i - 1); 10].join(",");
            text.push_str(&format!("a{i}: &a{i} [{row}]\n"));
        }
        assert!(from_str::<serde_json::Value>(&text, "bomb").is_err());
        assert!(from_str::<serde_json::Value>(&"[".repeat(100_000), "deep").is_err());
    }

    #[test]
    fn a_large_document_is_read() {
        let jobs: String = (0..20_000).map(|i| format!("- {{job: j{i}, targets: [a, b, c]}}\n")).collect();
        let read: Vec<BTreeMap<String, serde_json::Value>> = from_str(&jobs, "jobs").unwrap();
        assert_eq!(read.len(), 20_000);
    }
}
