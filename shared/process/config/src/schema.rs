//! The declared flags, each with its key, environment variable, default and help.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::builder::ValueParser;
use clap::{Arg, ArgAction, Command};

use crate::text::trimmed;
use crate::{ByteSize, Error, PromDuration, Secret, TimeOrDuration};

/// Flags whose name is also the prefix of other flags, with the key used instead of their name.
///
/// A node in a tree of keys cannot be both a value and a section: the one that is set later would silently replace the
/// other. All other flags use their name as the key. [`Schema::check`] detects flags that are missing here.
const LEAF_KEYS: &[(&str, &str)] = &[
    ("endpoint", "endpoint.addresses"),
    ("endpoint-group", "endpoint-group.addresses"),
    ("query", "query.addresses"),
    ("receive", "receive.enabled"),
];

/// The way in which a flag takes values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlagKind {
    /// No value: `--flag` or `--no-flag`.
    Switch,
    /// One value.
    Value,
    /// Any number of values, by repeating the flag. In the configuration file, a list.
    List,
}

/// One declared flag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlagSpec {
    /// Name without dashes.
    pub flag: String,
    /// The ID of the argument in clap.
    pub(crate) id: String,
    /// Dotted path in the configuration file.
    pub key: String,
    /// Environment variable.
    pub env: String,
    /// The way in which the flag takes values.
    pub kind: FlagKind,
    /// The placeholder for a value in the help (`DURATION`).
    pub value_name: String,
    /// Default values as text; empty if there are none.
    pub default: Vec<String>,
    /// The allowed values; empty if any value is allowed.
    pub possible: Vec<String>,
    /// The help text.
    pub help: String,
    /// The heading of the flag in the help.
    pub group: String,
    /// Whether the flag is omitted from the help.
    pub hidden: bool,
    /// Whether the value is redacted wherever it is shown.
    pub secret: bool,
    /// The separator between several values in one argument; only for lists.
    pub delimiter: Option<char>,
}

impl FlagSpec {
    /// Trims a value. Returns `None` if it is blank, which means that the flag is not given. Inline content is not
    /// trimmed, because leading spaces are significant in YAML.
    pub(crate) fn clean(&self, value: &str) -> Option<String> {
        let bare = trimmed(value);
        if bare.is_empty() {
            return None;
        }
        match self.delimiter {
            _ if self.secret => Some(value.to_owned()),
            None => Some(bare.to_owned()),
            Some(delimiter) => {
                let parts: Vec<&str> = bare.split(delimiter).map(trimmed).filter(|part| !part.is_empty()).collect();
                (!parts.is_empty()).then(|| parts.join(&delimiter.to_string()))
            }
        }
    }

    /// Returns an example of a valid value, for messages.
    pub(crate) fn example(&self) -> &str {
        match (self.default.first().filter(|text| !text.is_empty()), self.possible.first()) {
            (Some(text), _) | (None, Some(text)) => text,
            (None, None) => "value",
        }
    }
}

/// All flags of a command by name.
#[derive(Debug, Clone, Default)]
pub struct Schema {
    flags: BTreeMap<String, FlagSpec>,
}

impl Schema {
    /// Extracts the flags of a command. The command must not have been changed by [`crate::kingpin::adapt`] yet.
    pub(crate) fn of(command: &Command, service: &str) -> Self {
        let specs = command.get_arguments().filter_map(|arg| {
            let flag = arg.get_long()?.to_owned();
            let kind = match arg.get_action() {
                ArgAction::Help | ArgAction::HelpLong | ArgAction::HelpShort | ArgAction::Version => return None,
                _ if is_switch(arg) => FlagKind::Switch,
                ArgAction::Append => FlagKind::List,
                _ => FlagKind::Value,
            };
            let text = |s: &clap::builder::StyledStr| s.to_string();
            let spec = FlagSpec {
                id: arg.get_id().to_string(),
                key: key_of(&flag),
                env: env_of(service, &flag),
                kind,
                value_name: value_name(arg.get_value_parser()).map(str::to_owned).unwrap_or_else(|| {
                    arg.get_value_names().and_then(|n| n.first()).map(ToString::to_string).unwrap_or_default()
                }),
                default: arg.get_default_values().iter().map(|v| v.to_string_lossy().into_owned()).collect(),
                possible: match kind {
                    FlagKind::Switch => Vec::new(),
                    FlagKind::Value | FlagKind::List => {
                        arg.get_possible_values().iter().map(|v| v.get_name().to_owned()).collect()
                    }
                },
                help: arg.get_long_help().or_else(|| arg.get_help()).map(text).unwrap_or_default(),
                group: arg.get_help_heading().unwrap_or("General").to_owned(),
                hidden: arg.is_hide_set(),
                secret: arg.get_value_parser().type_id() == TypeId::of::<Secret>(),
                delimiter: arg.get_value_delimiter(),
                flag: flag.clone(),
            };
            Some((flag, spec))
        });
        Self { flags: specs.collect() }
    }

    /// Returns the flag `name`, given without dashes.
    pub fn flag(&self, name: &str) -> Option<&FlagSpec> {
        self.flags.get(name)
    }

    /// Returns whether `name` is that of a flag, with or without the prefix `no-`.
    pub fn accepts(&self, name: &str) -> bool {
        self.flag(name).or_else(|| self.flag(name.strip_prefix("no-")?)).is_some()
    }

    /// Returns all flags, sorted by name.
    pub fn flags(&self) -> impl Iterator<Item = &FlagSpec> {
        self.flags.values()
    }

    /// Returns the flag with the configuration file key `key`.
    pub fn by_key(&self, key: &str) -> Option<&FlagSpec> {
        self.flags.values().find(|f| f.key == key)
    }

    /// Returns the flag whose name is the same as that of a section (see [`LEAF_KEYS`]).
    pub(crate) fn leaf_of(&self, section: &str) -> Option<&FlagSpec> {
        self.flags.get(section).filter(|flag| flag.key != section)
    }

    /// Returns whether there are keys below `prefix`.
    pub fn is_section(&self, prefix: &str) -> bool {
        self.flags.values().any(|f| f.key.strip_prefix(prefix).is_some_and(|rest| rest.starts_with('.')))
    }

    /// Checks that no two flags have the same key or environment variable, and that no key is the prefix of another.
    pub fn check(&self) -> Result<(), Error> {
        let mut envs = BTreeMap::new();
        for a in self.flags.values() {
            let collision = |b: &FlagSpec, place: &str| {
                Err(Error::Collision { a: a.flag.clone(), b: b.flag.clone(), place: place.to_owned() })
            };
            if let Some(b) = envs.insert(&a.env, a) {
                return collision(b, &a.env);
            }
            let below = |b: &&FlagSpec| b.key.strip_prefix(&a.key).is_some_and(|r| r.is_empty() || r.starts_with('.'));
            if let Some(b) = self.flags.values().filter(|b| b.flag != a.flag).find(below) {
                return collision(b, &a.key);
            }
        }
        Ok(())
    }
}

/// Returns whether `arg` is a flag without a value.
pub(crate) fn is_switch(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::SetTrue | ArgAction::SetFalse)
}

/// Returns the placeholder for a value in the help, by type. It is more descriptive than clap's default, the name of the field.
pub(crate) fn value_name(parser: &ValueParser) -> Option<&'static str> {
    let is = |id: TypeId| parser.type_id() == id;
    let named = [
        (TypeId::of::<PromDuration>(), "DURATION"),
        (TypeId::of::<ByteSize>(), "SIZE"),
        (TypeId::of::<TimeOrDuration>(), "TIME"),
        (TypeId::of::<Secret>(), "CONTENT"),
        (TypeId::of::<PathBuf>(), "FILE"),
        (TypeId::of::<u64>(), "N"),
        (TypeId::of::<u32>(), "N"),
        (TypeId::of::<usize>(), "N"),
        (TypeId::of::<i64>(), "N"),
        (TypeId::of::<f64>(), "NUMBER"),
    ];
    named.into_iter().find(|(id, _)| is(*id)).map(|(_, name)| name)
}

fn key_of(flag: &str) -> String {
    LEAF_KEYS.iter().find(|(f, _)| *f == flag).map_or(flag, |(_, key)| key).to_owned()
}

/// Returns the environment variable of a flag: `FARVIEW_QUERY_HTTP_ADDRESS` for `--http-address` of `query`. The
/// variables of `--farview.*` flags do not include the service.
fn env_of(service: &str, flag: &str) -> String {
    let upper = |s: &str| s.replace(['.', '-'], "_").to_ascii_uppercase();
    match flag.strip_prefix("farview.") {
        Some(own) => format!("FARVIEW_{}", upper(own)),
        None => format!("FARVIEW_{}_{}", upper(service), upper(flag)),
    }
}
