//! Parses the command line up to the subcommand.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Command, ValueEnum};
use clap_complete::Shell;
use farview_bootstrap::version;
use farview_config::nearest;

use crate::services::{Service, bucket_tools, other_tools, services};
use crate::{BUILD, docs, doctor, promql};

/// The action that a command line requests.
pub(crate) enum Invocation {
    /// Run a service.
    Service {
        /// The service.
        service: Service,
        /// Its arguments.
        argv: Vec<OsString>,
    },
    /// Run `farview promql` with these arguments.
    Promql(Vec<OsString>),
    /// Run `farview doctor` with these arguments.
    Doctor(Vec<OsString>),
    /// Run `farview tools` with these arguments.
    Tools(Vec<OsString>),
    /// Write the man pages to this folder.
    ManPages(PathBuf),
    /// Print a text.
    Print(String),
    /// Print an error and exit.
    Refuse(String),
}

/// Parses the arguments after the name of the program.
///
/// Flags may precede the subcommand, as in Thanos.
pub(crate) fn parse_command_line(argv: &[OsString]) -> Invocation {
    // These subcommands take queries and other arguments that may equal the name of a service, so they are handled first.
    match argv.split_first() {
        Some((word, rest)) if word == "help" && !rest.is_empty() => {
            return parse_command_line(&[rest, &["--help".into()]].concat());
        }
        Some((word, rest)) if word == "promql" => return Invocation::Promql(rest.to_vec()),
        Some((word, rest)) if word == "doctor" => return Invocation::Doctor(rest.to_vec()),
        Some((word, rest)) if word == "tools" => {
            return Invocation::Tools(rest.to_vec());
        }
        _ => {}
    }
    let services = services();
    let words = || argv.iter().enumerate().filter_map(|(i, a)| Some((i, a.to_str()?)));
    let known = |word: &str| services.iter().any(|s| s.name == word);
    let at = words().find(|(_, w)| known(w)).or_else(|| words().find(|(_, w)| !w.starts_with('-')));
    let Some((at, name)) = at else {
        return match words().next() {
            Some((_, "--version")) => Invocation::Print(version(&BUILD)),
            None | Some((_, "-h" | "--help" | "--help-long")) => Invocation::Print(help()),
            Some((_, flag)) => refuse(&format!("flag {flag} is given without a command")),
        };
    };
    let rest: Vec<OsString> = argv[..at].iter().chain(&argv[at + 1..]).cloned().collect();
    let words: Vec<&str> = rest.iter().filter_map(|w| w.to_str()).collect();
    if let Some(service) = crate::services::services().into_iter().find(|s| s.name == name) {
        return Invocation::Service { service, argv: rest };
    }
    match (name, words.as_slice()) {
        ("version", _) => Invocation::Print(version(&BUILD)),
        ("help", _) => Invocation::Print(help()),
        ("completions", [shell]) => completions(shell),
        ("completions", _) => refuse("completions needs the name of a shell: bash, zsh, fish, elvish or powershell"),
        ("docs", ["flags"]) => Invocation::Print(docs::flags(&crate::services::services())),
        ("docs", ["man", folder]) => Invocation::ManPages(folder.into()),
        ("docs", _) => refuse("docs needs an argument: 'flags', or 'man' and a folder for the pages"),
        _ => unknown(name),
    }
}

fn refuse(text: &str) -> Invocation {
    Invocation::Refuse(format!("farview: error: {text}\nTry 'farview --help'."))
}

fn unknown(name: &str) -> Invocation {
    let command = command();
    let names = command.get_subcommands().map(Command::get_name);
    let hint = nearest(name, names).map(|n| format!(", did you mean {n}?")).unwrap_or_default();
    refuse(&format!("unknown command {name}{hint}"))
}

/// Returns the complete command line, for help and shell completions.
pub(crate) fn command() -> Command {
    let command = Command::new("farview")
        .about("Highly available Prometheus monitoring with unlimited retention and a global view")
        .after_help("Farview accepts the flags of Thanos. 'farview <COMMAND> --help-long' lists them.")
        .disable_help_subcommand(true)
        .subcommand_required(true)
        .version(BUILD.version);
    let command = services().into_iter().fold(command, |command, s| command.subcommand((s.command)().0));
    command
        .subcommand((doctor::tool().command)().0)
        .subcommand(promql::command())
        .subcommand(farview_tools::command(&bucket_tools(), &other_tools()))
        .subcommand(Command::new("version").about("Prints the version"))
        .subcommand(
            Command::new("completions").about("Prints a completion script for a shell").arg(clap::arg!(<SHELL>)),
        )
}

fn help() -> String {
    command().render_long_help().to_string()
}

fn completions(shell: &str) -> Invocation {
    let Ok(shell) = Shell::from_str(shell, true) else {
        return refuse(&format!("completions: unknown shell {shell}, expected bash, zsh, fish, elvish or powershell"));
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "farview", &mut script);
    Invocation::Print(String::from_utf8_lossy(&script).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completions_are_generated_for_every_shell() {
        for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
            let Invocation::Print(script) = completions(shell) else { panic!("{shell}") };
            for word in ["sidecar", "query.timeout", "upload-blocks"] {
                assert!(script.contains(word), "{shell}: {word}");
            }
            // For fish, clap_complete supports only two levels of commands.
            assert!(shell == "fish" || script.contains("exclude-delete"), "{shell}");
        }
    }

    #[test]
    fn help_shows_the_complete_command() {
        for (mut tool, name) in bucket_tools().into_iter().map(|tool| ((tool.command)().0, tool.name)) {
            let help = tool.render_long_help().to_string();
            assert!(help.contains(&format!("Usage: farview tools bucket {name}")), "{help}");
        }
    }

    #[test]
    fn all_forms_of_asking_for_help_work() {
        for line in ["query --help", "help query", "query --help-long", "--help-long query"] {
            let argv: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let Invocation::Service { service, argv } = parse_command_line(&argv) else { panic!("{line}") };
            let flag = if line.contains("long") { "--help-long" } else { "--help" };
            assert_eq!((service.name, argv), ("query", vec![flag.into()]), "{line}");
        }
        for line in ["help", "--help", "--help-long", "help help"] {
            let argv: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            assert!(
                matches!(parse_command_line(&argv), Invocation::Print(text) if text.contains("Commands:")),
                "{line}"
            );
        }
    }
}
