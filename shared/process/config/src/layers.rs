//! The configuration layers, and merging them with the `config` crate.
//!
//! Every layer is converted to the same form, a map from keys to lists of strings, before the layers are merged.
//! Therefore a value has the same meaning in every layer, and is parsed only once, at the end, according to the
//! declaration of its flag.

use std::collections::BTreeMap;
use std::path::Path;

use config::{Config, Map, Source, Value, ValueKind};

use crate::schema::{FlagKind, FlagSpec, Schema};
use crate::yaml::tree::{KeyValue, Kind, Node};
use crate::yaml::{Fault, redact, tree, yaml_error};
use crate::{Error, Origin, suggest};

/// One layer: the values of some flags by key.
#[derive(Debug, Clone)]
pub(crate) struct Layer {
    origin: Origin,
    values: BTreeMap<String, Vec<String>>,
}

/// The effective value of one flag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Merged {
    pub(crate) values: Vec<String>,
    pub(crate) origin: Origin,
}

impl Layer {
    pub(crate) fn new(origin: Origin, values: BTreeMap<String, Vec<String>>) -> Self {
        Self { origin, values }
    }

    /// Returns the layer with the defaults of the declaration.
    pub(crate) fn defaults(schema: &Schema) -> Self {
        let values = schema.flags().filter(|f| !f.default.is_empty()).map(|f| (f.key.clone(), f.default.clone()));
        Self::new(Origin::Default, values.collect())
    }

    /// Reads the environment. Lists are separated by commas.
    ///
    /// Variables that belong to no flag are ignored, because Kubernetes adds variables such as `FARVIEW_QUERY_PORT` to
    /// every pod if a service is called `farview-query`. An empty variable counts as not set, because manifests often
    /// contain such variables.
    pub(crate) fn env(schema: &Schema, env: impl Fn(&str) -> Option<String>) -> Self {
        let values = schema.flags().filter_map(|f| {
            let text = env(&f.env)?;
            let values: Vec<String> = match f.kind {
                FlagKind::List => text.split(',').filter_map(|value| f.clean(value)).collect(),
                FlagKind::Switch | FlagKind::Value => f.clean(&text).into_iter().collect(),
            };
            (!values.is_empty()).then(|| (f.key.clone(), values))
        });
        Self::new(Origin::Env, values.collect())
    }

    /// Reads the configuration file.
    pub(crate) fn file(schema: &Schema, path: &Path) -> Result<Self, Error> {
        let text = crate::read_text(path).map_err(|reason| Error::Read { path: path.to_owned(), reason })?;
        Self::yaml(schema, &text, &path.display().to_string())
    }

    pub(crate) fn yaml(schema: &Schema, text: &str, file: &str) -> Result<Self, Error> {
        let root = tree(text).map_err(|fault| yaml_error(file, &fault))?;
        let mut reader = Reader { schema, file, values: BTreeMap::new() };
        reader.section(&root, "")?;
        Ok(Self::new(Origin::File, reader.values))
    }
}

impl Source for Layer {
    fn clone_into_box(&self) -> Box<dyn Source + Send + Sync> {
        Box::new(self.clone())
    }

    fn collect(&self) -> Result<Map<String, Value>, config::ConfigError> {
        let origin = self.origin.to_string();
        let value = |text: &String| Value::new(Some(&origin), ValueKind::String(text.clone()));
        let list = |texts: &Vec<String>| Value::new(Some(&origin), ValueKind::Array(texts.iter().map(value).collect()));
        Ok(self.values.iter().map(|(key, texts)| (key.clone(), list(texts))).collect())
    }
}

/// Merges `layers`. Later layers override earlier ones; a list is replaced as a whole, never appended to.
pub(crate) fn merge(schema: &Schema, layers: Vec<Layer>) -> Result<BTreeMap<String, Merged>, Error> {
    let bug = |e: config::ConfigError| Error::Usage(format!("configuration layers: {e}"));
    let builder = layers.into_iter().fold(Config::builder(), |builder, layer| builder.add_source(layer));
    let config = builder.build().map_err(bug)?;
    let mut merged = BTreeMap::new();
    for FlagSpec { flag, key, .. } in schema.flags() {
        let Ok(values) = config.get_array(key) else { continue };
        let origin = match values.first().and_then(Value::origin) {
            Some("file") => Origin::File,
            Some("env") => Origin::Env,
            Some("flag") => Origin::Flag,
            _ => Origin::Default,
        };
        let values = values.into_iter().map(Value::into_string).collect::<Result<_, _>>().map_err(bug)?;
        merged.insert(flag.clone(), Merged { values, origin });
    }
    Ok(merged)
}

/// Collects the values of a configuration file. It follows the schema, so that scalars such as `on`, `1.0` and `0755` keep their original text.
struct Reader<'s> {
    schema: &'s Schema,
    file: &'s str,
    values: BTreeMap<String, Vec<String>>,
}

impl Reader<'_> {
    fn error_at(&self, line: usize, text: String) -> Error {
        yaml_error(self.file, &Fault::at(line, text))
    }

    /// Reads the node at the key prefix `prefix`.
    fn section(&mut self, node: &Node, prefix: &str) -> Result<(), Error> {
        match &node.kind {
            Kind::Map(entries) => entries.iter().try_for_each(|entry| self.entry(entry, prefix)),
            _ if node.is_blank() => Ok(()),
            _ => match self.schema.leaf_of(prefix) {
                // A flag can have the same name as this section: `endpoint: [a:1]` is short for `endpoint: {addresses: [a:1]}`.
                Some(flag) => self.add_value(flag, prefix, node),
                None if prefix.is_empty() => {
                    Err(self.error_at(node.line, "expected keys and values, for example log.level: debug".to_owned()))
                }
                None => {
                    let text = format!("key {prefix}: expected keys below it, for example {prefix}: {{name: value}}");
                    Err(self.error_at(node.line, text))
                }
            },
        }
    }

    fn entry(&mut self, entry: &KeyValue, prefix: &str) -> Result<(), Error> {
        let key = if prefix.is_empty() { entry.key.clone() } else { format!("{prefix}.{}", entry.key) };
        match self.schema.by_key(&key) {
            Some(flag) => self.add_value(flag, &key, &entry.value),
            None if self.schema.is_section(&key) => self.section(&entry.value, &key),
            None => {
                let nearest = suggest::nearest(&key, self.schema.flags().map(|f| f.key.as_str())).map(str::to_owned);
                Err(Error::UnknownKey {
                    file: format!("{}: line {}", self.file, entry.line),
                    key: redact(&key),
                    nearest,
                })
            }
        }
    }

    fn add_value(&mut self, flag: &FlagSpec, key: &str, node: &Node) -> Result<(), Error> {
        let text = |node: &Node| match &node.kind {
            _ if node.is_blank() => Ok(None),
            Kind::Scalar { text, .. } => Ok(flag.clean(text)),
            Kind::List(_) | Kind::Map(_) => {
                let what = if flag.kind == FlagKind::List { "a string or a list of strings" } else { "one value" };
                Err(self
                    .error_at(node.line, format!("key {key}: expected {what}, for example {key}: {}", flag.example())))
            }
        };
        let values: Vec<String> = match &node.kind {
            Kind::List(items) if flag.kind == FlagKind::List => {
                items.iter().filter_map(|item| text(item).transpose()).collect::<Result<_, _>>()?
            }
            _ => text(node)?.into_iter().collect(),
        };
        // The same key can occur both as a nested path and as a dotted name.
        if !values.is_empty() && self.values.insert(flag.key.clone(), values).is_some() {
            return Err(self.error_at(node.line, format!("key {key} is given twice")));
        }
        Ok(())
    }
}
