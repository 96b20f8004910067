//! Parses text to a tree in which every scalar keeps its original text and line number.

use granit_parser::{Event, Parser, ScalarStyle};
use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use super::fault::{Fault, redact};
use crate::text::trimmed;

/// Maximum number of nodes that aliases may add to a document.
const MAX_ALIASED_NODES: u64 = 1_000_000;
/// Length of a text that counts as one more node, in bytes.
const BYTES_PER_NODE: usize = 64;
/// Maximum nesting depth of a document, including its aliases.
const MAX_DEPTH: u32 = 500;

/// A value and its position.
#[derive(Debug)]
pub struct Node {
    /// The line, beginning at 1.
    pub line: usize,
    /// The value.
    pub kind: Kind,
    /// The number of nodes in this subtree, including this node and the targets of aliases. Long texts count several times.
    size: u64,
    depth: u32,
}

/// A value. Aliases and merge keys are resolved.
#[derive(Debug)]
pub enum Kind {
    /// A string, number, boolean or null.
    Scalar {
        /// The original text.
        text: String,
        /// True for all styles of quoting and for block scalars: the text is a string, whatever it looks like.
        quoted: bool,
    },
    /// A list.
    List(Vec<Rc<Node>>),
    /// A mapping with unique keys.
    Map(Vec<KeyValue>),
}

/// An entry of a mapping.
#[derive(Debug, Clone)]
pub struct KeyValue {
    /// The key.
    pub key: String,
    /// The line of the key.
    pub line: usize,
    /// The value.
    pub value: Rc<Node>,
}

/// A list or mapping whose end has not been parsed yet.
struct Unfinished {
    line: usize,
    anchor: usize,
    items: Items,
}

enum Items {
    List(Vec<Rc<Node>>),
    Map { entries: Vec<KeyValue>, merged: Vec<Rc<Node>>, key: Option<(String, usize)> },
}

impl Node {
    fn new(line: usize, kind: Kind) -> Result<Rc<Self>, Fault> {
        let below: Vec<&Node> = match &kind {
            Kind::Scalar { .. } => Vec::new(),
            Kind::List(items) => items.iter().map(Rc::as_ref).collect(),
            Kind::Map(entries) => entries.iter().map(|entry| entry.value.as_ref()).collect(),
        };
        let text = match &kind {
            Kind::Scalar { text, .. } => text.len(),
            Kind::List(_) => 0,
            Kind::Map(entries) => entries.iter().map(|entry| entry.key.len()).sum(),
        };
        let size = below.iter().fold(1 + (text / BYTES_PER_NODE) as u64, |sum, node| sum.saturating_add(node.size));
        let depth = below.iter().map(|node| node.depth + 1).max().unwrap_or_default();
        if depth > MAX_DEPTH {
            return Err(Fault::at(line, "the nesting is too deep"));
        }
        Ok(Rc::new(Self { line, kind, size, depth }))
    }

    /// Returns the value of an empty document.
    pub(crate) fn null() -> Result<Rc<Self>, Fault> {
        Self::new(1, Kind::Scalar { text: String::new(), quoted: false })
    }

    /// Returns whether the value is null: missing, `~` or `null`.
    pub fn is_null(&self) -> bool {
        matches!(&self.kind, Kind::Scalar { text, quoted: false } if matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL"))
    }

    /// Returns whether the value is null or consists only of white space.
    pub(crate) fn is_blank(&self) -> bool {
        self.is_null() || matches!(&self.kind, Kind::Scalar { text, .. } if trimmed(text).is_empty())
    }
}

/// Parses a text that contains at most one non-empty document. Returns `None` if there is none.
pub(crate) fn parse(text: &str) -> Result<Option<Rc<Node>>, Fault> {
    let mut roots = parse_all(text)?;
    let text = "a second document begins here, but only one is allowed: remove it or the --- above it";
    roots.get(1).map_or(Ok(()), |second| Err(Fault::at(second.line, text)))?;
    Ok(roots.pop())
}

/// Parses all non-empty documents of a text.
pub(crate) fn parse_all(text: &str) -> Result<Vec<Rc<Node>>, Fault> {
    let options = granit_parser::options! { emit_comments: false };
    let mut builder = Builder::default();
    for event in Parser::new_from_str_with_options(text, options) {
        let (event, span) = event.map_err(|error| {
            let text = format!("{}; keys are written as name: value, with a space after the colon", error.kind());
            Fault::at(error.marker().line(), text)
        })?;
        builder.handle(event, span.start.line())?;
    }
    Ok(builder.roots)
}

#[derive(Default)]
struct Builder {
    roots: Vec<Rc<Node>>,
    open: Vec<Unfinished>,
    anchors: HashMap<usize, Rc<Node>>,
    /// The size of all values that aliases have added.
    aliased: u64,
}

impl Builder {
    fn handle(&mut self, event: Event<'_>, line: usize) -> Result<(), Fault> {
        match event {
            Event::Scalar { value: text, style, anchor_id: anchor, tag, .. } => {
                let quoted =
                    !matches!(style, ScalarStyle::Plain { .. }) || tag.is_some_and(|tag| tag.suffix() == "str");
                let is_key = self.open.last().is_some_and(|open| matches!(&open.items, Items::Map { key: None, .. }));
                if is_key && anchor == 0 {
                    self.key(text.into_owned(), line);
                    return Ok(());
                }
                let node = Node::new(line, Kind::Scalar { text: text.into_owned(), quoted })?;
                self.add(node, anchor)
            }
            Event::Alias { anchor_id, .. } => match self.anchors.get(&anchor_id).cloned() {
                Some(node) => {
                    self.aliased += node.size;
                    if self.aliased > MAX_ALIASED_NODES {
                        return Err(Fault::at(line, "the aliases expand to too many values"));
                    }
                    self.add(node, 0)
                }
                None => Err(Fault::at(line, "an alias refers to a value that contains it")),
            },
            Event::SequenceStart { anchor_id: anchor, .. } => {
                self.open.push(Unfinished { line, anchor, items: Items::List(Vec::new()) });
                Ok(())
            }
            Event::MappingStart { anchor_id: anchor, .. } => {
                let items = Items::Map { entries: Vec::new(), merged: Vec::new(), key: None };
                self.open.push(Unfinished { line, anchor, items });
                Ok(())
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some(open) = self.open.pop() else { return Ok(()) };
                let kind = match open.items {
                    Items::List(items) => Kind::List(items),
                    Items::Map { entries, merged, .. } => Kind::Map(merge(entries, &merged)?),
                };
                self.add(Node::new(open.line, kind)?, open.anchor)
            }
            _ => Ok(()),
        }
    }

    fn key(&mut self, text: String, line: usize) {
        if let Some(Unfinished { items: Items::Map { key, .. }, .. }) = self.open.last_mut() {
            *key = Some((trimmed(&text).to_owned(), line));
        }
    }

    fn add(&mut self, node: Rc<Node>, anchor: usize) -> Result<(), Fault> {
        if anchor != 0 {
            self.anchors.insert(anchor, Rc::clone(&node));
        }
        match self.open.last_mut().map(|open| &mut open.items) {
            None if node.is_null() => {}
            None => self.roots.push(node),
            Some(Items::List(items)) => items.push(node),
            Some(Items::Map { entries, merged, key }) => match (key.take(), &node.kind) {
                (Some((name, _)), _) if name == "<<" => merged.push(node),
                (Some((name, line)), _) => entries.push(KeyValue { key: name, line, value: node }),
                (None, Kind::Scalar { text, .. }) => *key = Some((trimmed(text).to_owned(), node.line)),
                (None, _) => {
                    // An unrendered template such as `{{ .Values.x }}` is a mapping used as the key of a mapping.
                    let text =
                        "a key must be a string, for example name: value; is this a template that was not rendered?";
                    return Err(Fault::at(node.line, text));
                }
            },
        }
        Ok(())
    }
}

/// Adds the entries of merge keys (`<<`). Entries of the mapping itself take precedence.
fn merge(mut entries: Vec<KeyValue>, merged: &[Rc<Node>]) -> Result<Vec<KeyValue>, Fault> {
    let mut known = HashSet::new();
    for entry in &entries {
        if !known.insert(entry.key.clone()) {
            return Err(Fault::at(entry.line, format!("key {} is given twice", redact(&entry.key))));
        }
    }
    for node in merged {
        let from: Vec<&Rc<Node>> = match &node.kind {
            Kind::List(items) => items.iter().collect(),
            _ => vec![node],
        };
        for node in from {
            let Kind::Map(more) = &node.kind else {
                return Err(Fault::at(node.line, "the value of << must be a mapping"));
            };
            entries.extend(more.iter().filter(|entry| known.insert(entry.key.clone())).cloned());
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    #[test]
    fn aliases_of_long_texts_are_limited() {
        let document = |copies| format!("- &a {}\n{}", "x".repeat(1 << 20), "- *a\n".repeat(copies));
        assert!(super::parse(&document(10)).is_ok());
        assert!(
            super::parse(&document(100)).unwrap_err().to_string().contains("the aliases expand to too many values")
        );
    }
}
