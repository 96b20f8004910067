//! Loading the typed configuration of a service from its declaration, files, environment and command line.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command};

use crate::kingpin::{adapt, check_missing_values, expand_files, negation, without_blanks};
use crate::layers::{Layer, Merged, merge};
use crate::schema::{FlagKind, FlagSpec, Schema};
use crate::secret::{REDACTED, redact_url};
use crate::{Effective, EffectiveValue, Error, Origin, suggest};

/// The flags of one service. `flags/tests.rs` has an example with a flag of every kind.
pub trait Flags: Args {
    /// The name of the subcommand. It is also part of the environment variables (`FARVIEW_<SERVICE>_…`).
    const SERVICE: &'static str;
    /// A one-sentence description of the service.
    const ABOUT: &'static str;
    /// Flags that Thanos has removed, or that Farview replaces by something else, each with its replacement.
    const REMOVED: &'static [(&'static str, &'static str)] = &[];

    /// The flags that most people need, which `--help` shows. If it is empty, it shows all of them, like `--help-long`.
    const COMMON: &'static [&'static str] = &[];

    /// Checks that the values are valid in combination. Does no I/O.
    fn validate(&self) -> Result<(), Error> {
        Ok(())
    }
}

/// A loaded configuration and the origins of its values.
#[derive(Debug)]
pub struct Loaded<T> {
    /// The typed configuration.
    pub config: T,
    /// The values and origins of all flags, for display.
    pub effective: Effective,
    /// Log lines for flags that were given but have no effect. The help of such flags begins with "Accepted".
    pub ignored: Vec<String>,
}

/// Flags that every service accepts in addition to its own.
#[derive(Debug, Default, Clone, Args)]
#[command(next_help_heading = "General")]
pub struct GeneralFlags {
    /// YAML file with values for any flag. The dotted name of the flag is the path of the key. Environment variables
    /// and the command line override it.
    #[arg(long = "farview.config-file")]
    pub config_file: Option<PathBuf>,
    /// Accepted for compatibility with Thanos: there is no Go runtime to limit.
    #[arg(long = "enable-auto-gomemlimit", hide = true)]
    pub enable_auto_gomemlimit: bool,
    /// Accepted for compatibility with Thanos: there is no Go runtime to limit.
    #[arg(long = "auto-gomemlimit.ratio", hide = true, default_value_t = 0.9)]
    pub auto_gomemlimit_ratio: f64,
}

const CONFIG_FILE: &str = "farview.config-file";
/// First word in the help of flags that exist for compatibility with Thanos and have no effect. The reason follows after a colon.
const ACCEPTED: &str = "Accepted";

/// Returns the command line words of a service or tool, which follow `farview`.
pub fn command_words(service: &str) -> String {
    service.replacen("tools-bucket-", "tools bucket ", 1).replacen("tools-", "tools ", 1)
}

/// Returns the clap command of a service, as used for `--help` and shell completions, and its schema.
pub fn command<T: Flags>() -> (Command, Schema) {
    let command = Command::new(T::SERVICE).bin_name(format!("farview {}", command_words(T::SERVICE)));
    // `augment_args` replaces the description by that of the struct, so the description is set last.
    let command = GeneralFlags::augment_args(T::augment_args(command)).about(T::ABOUT).long_about(None);
    // clap puts its own `--help` into a separate section at the top unless it has a heading.
    let command = command.mut_args(|arg| match arg.get_help_heading() {
        None => arg.help_heading("General"),
        Some(_) => arg,
    });
    let schema = Schema::of(&command, T::SERVICE);
    (adapt(command, &schema).max_term_width(120), schema)
}

/// Loads the configuration of a service from the command line, the configuration file that it names, and the
/// environment. `argv` does not include the program name and the subcommand.
pub fn load<T: Flags>(
    argv: impl IntoIterator<Item = impl Into<OsString>>,
    env: impl Fn(&str) -> Option<String>,
) -> Result<Loaded<T>, Error> {
    let (command, schema) = command::<T>();
    let mut argv = expand_files(argv.into_iter().map(Into::into))?;
    if argv.iter().any(|word| word == "--help-long") {
        argv = vec!["--help".to_owned()];
    } else if !T::COMMON.is_empty() && argv.iter().any(|word| word == "--help" || word == "-h") {
        return Err(Error::HelpRequested(short_help::<T>(&command)));
    }
    if argv.iter().any(|a| a == "--version") {
        return Err(Error::VersionRequested);
    }
    check_missing_values(&argv, &schema)?;
    let argv = without_blanks(argv, &schema);
    // Required flags may be set by another layer, so only the second parse, over the merged layers, enforces them.
    let lenient = command.clone().mut_args(|arg| arg.required(false));
    let matches = lenient.try_get_matches_from(with_program_name(argv)).map_err(|e| explain::<T>(&e, &schema, &[]))?;
    let flags = Layer::new(Origin::Flag, command_line_values(&matches, &schema));
    let environment = Layer::env(&schema, env);

    let mut layers = vec![Layer::defaults(&schema)];
    let named = merge(&schema, vec![environment.clone(), flags.clone()])?;
    if let Some(path) = named.get(CONFIG_FILE).and_then(|m| m.values.first()) {
        layers.push(Layer::file(&schema, path.as_ref())?);
    }
    layers.extend([environment, flags]);
    let merged = merge(&schema, layers)?;

    let config = parse_merged::<T>(command, &schema, &merged)?;
    config.validate()?;
    let ignored = schema.flags().filter(|flag| flag.help.starts_with(ACCEPTED));
    let ignored = ignored.filter(|flag| merged.get(&flag.flag).is_some_and(|value| value.origin != Origin::Default));
    let why = |flag: &FlagSpec| flag.help.split_once(": ").map_or_else(String::new, |(_, why)| format!(": {why}"));
    Ok(Loaded {
        config,
        ignored: ignored.map(|flag| format!("--{} is accepted and has no effect{}", flag.flag, why(flag))).collect(),
        effective: effective(&schema, &merged),
    })
}

fn short_help<T: Flags>(command: &Command) -> String {
    let common = T::COMMON.iter().filter_map(|name| command.get_arguments().find(|arg| arg.get_long() == Some(name)));
    debug_assert_eq!(common.clone().count(), T::COMMON.len(), "a common flag does not exist");
    let plain = common.enumerate().map(|(at, arg)| arg.clone().help_heading("Common flags").display_order(at));
    let name = format!("farview {}", command_words(T::SERVICE));
    let more = format!("'{name} --help-long' lists all {} flags.", Schema::of(command, T::SERVICE).flags().count());
    let mut short = Command::new(T::SERVICE).bin_name(name).about(T::ABOUT).args(plain).after_help(more);
    short = short.disable_help_flag(true).next_line_help(true).max_term_width(120);
    short.render_help().to_string()
}

/// Loads a configuration from flags only, for tests and tools.
pub fn parse<T: Flags>(argv: impl IntoIterator<Item = impl Into<OsString>>) -> Result<T, Error> {
    load(argv, |_| None).map(|loaded| loaded.config)
}

fn with_program_name(argv: Vec<String>) -> impl Iterator<Item = String> {
    std::iter::once("farview".to_owned()).chain(argv)
}

/// Returns the values given on the command line, by key.
fn command_line_values(matches: &ArgMatches, schema: &Schema) -> BTreeMap<String, Vec<String>> {
    let from_command_line = |id: &str| {
        matches.try_contains_id(id).unwrap_or(false) && matches.value_source(id) == Some(ValueSource::CommandLine)
    };
    let mut values = BTreeMap::new();
    for spec in schema.flags() {
        if spec.kind == FlagKind::Switch && from_command_line(&negation(&spec.id)) {
            values.insert(spec.key.clone(), vec!["false".to_owned()]);
        } else if from_command_line(&spec.id) {
            let raw = matches.get_raw(&spec.id).into_iter().flatten();
            values.insert(spec.key.clone(), raw.map(|v| v.to_string_lossy().into_owned()).collect());
        }
    }
    values
}

/// Parses the merged values with clap, as if all of them had been given on the command line.
fn parse_merged<T: Flags>(command: Command, schema: &Schema, merged: &BTreeMap<String, Merged>) -> Result<T, Error> {
    let set = merged.iter().filter(|(_, m)| m.origin != Origin::Default);
    let argv = set.clone().flat_map(|(flag, m)| m.values.iter().map(move |v| format!("--{flag}={v}")));
    let origins: Vec<(&str, Origin)> = set.clone().map(|(flag, m)| (flag.as_str(), m.origin)).collect();
    let matches = command
        .try_get_matches_from(with_program_name(argv.collect()))
        .map_err(|e| explain::<T>(&e, schema, &origins))?;
    T::from_arg_matches(&matches).map_err(|e| explain::<T>(&e, schema, &origins))
}

fn effective(schema: &Schema, merged: &BTreeMap<String, Merged>) -> Effective {
    let value = |spec: &FlagSpec| {
        let (text, origin) = match merged.get(&spec.flag) {
            Some(m) => (m.values.iter().map(|value| redact_url(value)).collect::<Vec<_>>().join(","), m.origin),
            None if spec.kind == FlagKind::Switch => ("false".to_owned(), Origin::Default),
            None => (String::new(), Origin::Default),
        };
        let value = if spec.secret && !text.is_empty() { REDACTED.to_owned() } else { text };
        EffectiveValue { flag: spec.flag.clone(), value, origin, hidden: spec.hidden }
    };
    Effective(schema.flags().map(value).collect())
}

/// Converts an error of clap to a one-line error, with the origin of the value if it is not the command line.
fn explain<T: Flags>(error: &clap::Error, schema: &Schema, origins: &[(&str, Origin)]) -> Error {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(s)) => s.clone(),
        Some(ContextValue::Strings(s)) => s.join(", "),
        _ => String::new(),
    };
    let arg = context(ContextKind::InvalidArg);
    let flag = arg.trim_start_matches('-').split([' ', '=', '[']).next().unwrap_or_default().to_owned();
    match error.kind() {
        ErrorKind::DisplayHelp => Error::HelpRequested(error.render().to_string()),
        ErrorKind::UnknownArgument if arg.starts_with("--") => unknown_flag::<T>(flag, schema),
        ErrorKind::InvalidValue | ErrorKind::ValueValidation if schema.flag(&flag).is_some() => {
            let spec = schema.flag(&flag);
            let value = context(ContextKind::InvalidValue);
            let origin = origins.iter().find(|(f, _)| *f == flag).map(|(_, o)| *o);
            let reason = std::error::Error::source(error).map(ToString::to_string);
            let possible = context(ContextKind::ValidValue);
            Error::InvalidValue {
                value: if spec.is_some_and(|s| s.secret) { REDACTED.to_owned() } else { redact_url(&value) },
                origin: match (origin, spec) {
                    (Some(Origin::File), Some(s)) => format!("key {} of the configuration file", s.key),
                    (Some(Origin::Env), Some(s)) => format!("environment variable {}", s.env),
                    _ => String::new(),
                },
                reason: reason.unwrap_or_else(|| match possible.as_str() {
                    "" if value.is_empty() => "a value is required".to_owned(),
                    "" => "not a valid value".to_owned(),
                    _ => format!("valid values are {possible}"),
                }),
                flag,
            }
        }
        _ => {
            let text = error.render().to_string();
            let lines = text.trim_start_matches("error: ").lines().map(str::trim);
            let message = lines.take_while(|l| !l.is_empty() && !l.starts_with("Usage:"));
            Error::Usage(message.collect::<Vec<_>>().join(" "))
        }
    }
}

fn unknown_flag<T: Flags>(flag: String, schema: &Schema) -> Error {
    if let Some((_, instead)) = T::REMOVED.iter().find(|(removed, _)| *removed == flag) {
        return Error::RemovedFlag { flag, instead: (*instead).to_owned() };
    }
    let nearest = suggest::nearest(&flag, schema.flags().map(|f| f.flag.as_str())).map(str::to_owned);
    Error::UnknownFlag { flag, nearest }
}

#[cfg(test)]
mod tests;
