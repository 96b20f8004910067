//! Reads the values of a YAML file, and collects all errors with their lines.

use farview_config::yaml::{self, KeyValue, Kind, Node};
use farview_config::{nearest, read_text};
use farview_model::ErrorKind;
use farview_promql::duration;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

/// An error in a rule file or test file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{file}{}: {message}", line.map(|line| format!(":{line}")).unwrap_or_default())]
pub struct FileError {
    /// The file.
    pub file: String,
    /// The line, beginning at 1, if the error has one.
    pub line: Option<usize>,
    /// The description.
    pub message: String,
}

impl FileError {
    /// Returns the kind of the error.
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::Invalid
    }
}

/// Reads a file in any Unicode encoding.
pub(crate) fn read(path: &Path) -> Result<String, FileError> {
    read_text(path).map_err(|error| FileError {
        file: path.display().to_string(),
        line: None,
        message: error.to_string(),
    })
}

/// The errors in one file. After an error, a method returns an empty value, so that later errors are found too.
pub(crate) struct Document<'a> {
    pub(crate) file: &'a str,
    /// The text before each message, for example the name of a group.
    pub(crate) context: String,
    errors: Vec<FileError>,
}

/// The keys of a mapping.
#[derive(Clone, Copy)]
pub(crate) struct Fields<'a> {
    entries: &'a [KeyValue],
    pub(crate) line: usize,
}

impl<'a> Fields<'a> {
    /// Returns the value of a key, unless it is null.
    pub(crate) fn get(self, key: &str) -> Option<&'a Node> {
        self.entries.iter().find(|entry| entry.key == key).map(|entry| &*entry.value).filter(|node| !node.is_null())
    }

    /// Returns the line of a key, or else that of the mapping.
    pub(crate) fn line_of(self, key: &str) -> usize {
        self.entries.iter().find(|entry| entry.key == key).map_or(self.line, |entry| entry.line)
    }

    /// Returns the line of a key in the mapping below `key`.
    pub(crate) fn line_below(self, key: &str, name: &str) -> usize {
        match self.get(key).map(|node| &node.kind) {
            Some(Kind::Map(entries)) => Fields { entries, line: self.line_of(key) }.line_of(name),
            _ => self.line_of(key),
        }
    }
}

impl<'a> Document<'a> {
    /// Parses the text of a file, and converts it with `convert`.
    pub(crate) fn parse<T>(
        text: &str,
        file: &'a str,
        convert: impl FnOnce(&mut Self, &Node) -> T,
    ) -> Result<T, Vec<FileError>> {
        Self::convert(yaml::tree(text), file, |document, root| convert(document, root))
    }

    /// Converts the result of the YAML parser.
    pub(crate) fn convert<Y, T>(
        parsed: Result<Y, yaml::Fault>,
        file: &'a str,
        convert: impl FnOnce(&mut Self, &Y) -> T,
    ) -> Result<T, Vec<FileError>> {
        let parsed = parsed.map_err(|fault| {
            vec![FileError { file: file.to_owned(), line: fault.line(), message: fault.text().to_owned() }]
        })?;
        let mut document = Self { file, context: String::new(), errors: Vec::new() };
        let value = convert(&mut document, &parsed);
        document.errors.sort_by_key(|error| error.line);
        if document.errors.is_empty() { Ok(value) } else { Err(document.errors) }
    }

    pub(crate) fn error(&mut self, line: usize, message: impl std::fmt::Display) {
        let message = format!("{}{message}", self.context);
        self.errors.push(FileError { file: self.file.to_owned(), line: Some(line), message });
    }

    /// Returns the keys of a mapping, which must be among `known`.
    pub(crate) fn fields<'n>(&mut self, node: &'n Node, known: &[&str]) -> Fields<'n> {
        let entries = match &node.kind {
            Kind::Map(entries) => entries.as_slice(),
            _ if node.is_null() => &[],
            _ => {
                self.error(node.line, format!("expected keys and values, for example {}: …", known[0]));
                &[]
            }
        };
        for entry in entries.iter().filter(|entry| !known.contains(&entry.key.as_str())) {
            let hint = match nearest(&entry.key, known.iter().copied()) {
                Some(near) => format!("did you mean {near}?"),
                None => format!("valid are {}", known.join(", ")),
            };
            self.error(entry.line, format!("unknown key {}, {hint}", yaml::redact(&entry.key)));
        }
        Fields { entries, line: node.line }
    }

    /// Like [`Document::fields`], but other keys are allowed.
    pub(crate) fn some_fields<'n>(&mut self, node: &'n Node, known: &[&str]) -> Fields<'n> {
        match &node.kind {
            Kind::Map(entries) => Fields { entries, line: node.line },
            _ => self.fields(node, known),
        }
    }

    /// Returns the text of a scalar unchanged. It is empty for null.
    pub(crate) fn scalar<'n>(&mut self, node: &'n Node, key: &str) -> &'n str {
        match &node.kind {
            _ if node.is_null() => "",
            Kind::Scalar { text, .. } => text,
            Kind::List(_) | Kind::Map(_) => {
                self.error(node.line, format!("{key}: expected text; put it in quotes if it begins with {{ or ["));
                ""
            }
        }
    }

    pub(crate) fn text<'n>(&mut self, fields: Fields<'n>, key: &str) -> &'n str {
        fields.get(key).map_or("", |node| self.scalar(node, key))
    }

    /// Converts the value of a key, unless it is blank.
    pub(crate) fn value<T>(
        &mut self,
        fields: Fields<'_>,
        key: &str,
        convert: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        let text = Some(farview_config::trimmed(self.text(fields, key))).filter(|text| !text.is_empty())?;
        convert(text).map_err(|message| self.error(fields.line_of(key), format!("{key}: {message}"))).ok()
    }

    pub(crate) fn duration(&mut self, fields: Fields<'_>, key: &str) -> Option<i64> {
        self.value(fields, key, |text| {
            duration::parse(text).map_err(|error| format!("{error}; expected for example 30s, 5m or 1h30m"))
        })
    }

    /// Returns the items of a list that are not null.
    pub(crate) fn list<'n>(&mut self, fields: Fields<'n>, key: &str) -> Vec<&'n Node> {
        match fields.get(key).map(|node| &node.kind) {
            Some(Kind::List(items)) => items.iter().map(Rc::as_ref).filter(|node| !node.is_null()).collect(),
            None => Vec::new(),
            Some(_) => {
                self.error(fields.line_of(key), format!("{key}: expected a list, in which each item begins with -"));
                Vec::new()
            }
        }
    }

    /// Returns a mapping with any keys, such as labels.
    pub(crate) fn map(&mut self, fields: Fields<'_>, key: &str) -> BTreeMap<String, String> {
        match fields.get(key).map(|node| &node.kind) {
            Some(Kind::Map(entries)) => entries
                .iter()
                .map(|entry| (entry.key.clone(), self.scalar(&entry.value, &entry.key).to_owned()))
                .collect(),
            None => BTreeMap::new(),
            Some(_) => {
                self.error(fields.line_of(key), format!("{key}: expected keys and values, for example severity: page"));
                BTreeMap::new()
            }
        }
    }
}
