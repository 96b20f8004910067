//! Compatibility with kingpin, the flag library of Thanos, on top of clap.
//!
//! Flags are declared with plain clap. [`adapt`] extends the resulting command: it also accepts `--no-switch`,
//! `--switch=false` and values that begin with `-`, and its help shows the environment variable of each flag.

use std::ffi::OsString;
use std::path::Path;

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Command};

use crate::Error;
use crate::schema::{FlagKind, Schema, is_switch};

/// Returns the ID of the hidden negation of the switch `name`.
pub(crate) fn negation(name: &str) -> String {
    format!("no-{name}")
}

/// Makes every flag of `command` behave as in kingpin. `schema` must describe the same command.
pub(crate) fn adapt(command: Command, schema: &Schema) -> Command {
    let switches: Vec<(String, String)> = command
        .get_arguments()
        .filter(|a| is_switch(a))
        .filter_map(|a| Some((a.get_id().to_string(), a.get_long()?.to_owned())))
        .collect();
    let command = command.mut_args(|arg| adapt_arg(arg, schema));
    let command = command.args(switches.iter().map(|(id, long)| {
        Arg::new(negation(id))
            .long(negation(long))
            .hide(true)
            .action(ArgAction::SetTrue)
            .overrides_with_all([id.clone(), negation(id)])
    }));
    command.mut_args(|arg| match switches.iter().find(|(id, _)| arg.get_id() == id.as_str()) {
        Some((id, _)) => arg.overrides_with(negation(id)),
        None => arg,
    })
}

fn adapt_arg(arg: Arg, schema: &Schema) -> Arg {
    let Some(spec) = arg.get_long().and_then(|long| schema.flag(long)) else { return arg };
    let help = arg.get_long_help().or_else(|| arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let arg = arg.long_help(format!("{help} [env: {}]", spec.env));
    match spec.kind {
        FlagKind::Switch => arg
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .default_value(spec.default.first().cloned().unwrap_or_else(|| "false".to_owned()))
            .hide_default_value(true)
            .value_parser(BoolishValueParser::new())
            .value_name("BOOL"),
        FlagKind::Value | FlagKind::List => arg.allow_hyphen_values(true).value_name(spec.value_name.clone()),
    }
}

/// Replaces each `@file` argument by the lines of the file, without empty lines and lines that begin with `#`.
pub(crate) fn expand_files(argv: impl IntoIterator<Item = OsString>) -> Result<Vec<String>, Error> {
    let mut out = Vec::new();
    for arg in argv {
        let arg = arg.into_string().map_err(|a| Error::Usage(format!("argument {a:?} is not valid UTF-8")))?;
        let Some(path) = arg.strip_prefix('@') else {
            out.push(arg);
            continue;
        };
        let path = Path::new(path);
        let text = crate::read_text(path).map_err(|reason| Error::Read { path: path.to_owned(), reason })?;
        out.extend(text.lines().filter(|l| !l.is_empty() && !l.starts_with('#')).map(str::to_owned));
    }
    Ok(out)
}

/// Rejects `--flag --other`. With `allow_hyphen_values`, clap would use `--other` as the value of `--flag`.
pub(crate) fn check_missing_values(argv: &[String], schema: &Schema) -> Result<(), Error> {
    for pair in argv.windows(2) {
        let [flag, next] = pair else { continue };
        let takes_value = flag
            .strip_prefix("--")
            .and_then(|name| schema.flag(name))
            .is_some_and(|spec| !matches!(spec.kind, FlagKind::Switch));
        let next_is_flag = next.strip_prefix("--").is_some_and(|rest| {
            let name = rest.split_once('=').map_or(rest, |(name, _)| name);
            schema.accepts(name)
        });
        if takes_value && next_is_flag {
            return Err(Error::Usage(format!("flag {flag} needs a value")));
        }
    }
    Ok(())
}

/// Removes flags with a blank value, which count as not given, and trims values. Helm charts often render
/// `--flag={{ .Values.x }}` with an empty value.
pub(crate) fn without_blanks(argv: Vec<String>, schema: &Schema) -> Vec<String> {
    let mut out = Vec::with_capacity(argv.len());
    let mut argv = argv.into_iter();
    while let Some(arg) = argv.next() {
        let flag = arg.strip_prefix("--").map(|rest| rest.split_once('=').map_or((rest, None), |(n, v)| (n, Some(v))));
        let Some((spec, value)) = flag.and_then(|(name, value)| Some((schema.flag(name)?, value))) else {
            out.push(arg);
            continue;
        };
        let value = match value {
            Some(value) => Some(value.to_owned()),
            None if spec.kind == FlagKind::Switch => None,
            None => argv.next(),
        };
        match value {
            None => out.push(arg),
            Some(value) => out.extend(spec.clean(&value).map(|value| format!("--{}={value}", spec.flag))),
        }
    }
    out
}
