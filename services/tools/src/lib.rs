//! Command-line tools: `farview tools bucket …` inspects, repairs and cleans up a bucket, with Thanos' flags and output formats.
//! `farview tools import` brings history from other systems into a bucket, and `farview tools rules-check` validates rule files.
//!
//! Each tool implements [`Tool`] and has its own flags. Results are printed to standard output, logs and progress to standard error.

mod bucket;
mod import;
mod rules_check;

use clap::Command;
use farview_bootstrap::ToolCommand;
use farview_config::nearest;
use farview_telemetry::BuildInfo;
use std::ffi::OsString;
use std::process::ExitCode;

/// Returns the tools of this crate. The compactor has others.
pub fn bucket_tools() -> Vec<ToolCommand> {
    vec![
        ToolCommand::tool::<bucket::Ls>("ls"),
        ToolCommand::tool::<bucket::Inspect>("inspect"),
        ToolCommand::tool::<bucket::Verify>("verify"),
        ToolCommand::tool::<bucket::UploadBlocks>("upload-blocks"),
        ToolCommand::tool::<bucket::Cleanup>("cleanup"),
        ToolCommand::tool::<bucket::Mark>("mark"),
        ToolCommand::tool::<bucket::Rewrite>("rewrite"),
        ToolCommand::tool::<bucket::Backup>("backup"),
        ToolCommand::tool::<bucket::Restore>("restore"),
        ToolCommand::service::<bucket::Replicate>("replicate"),
    ]
}

/// Returns the tools of this crate that do not follow the word `bucket`.
pub fn other_tools() -> [ToolCommand; 2] {
    [ToolCommand::tool::<import::Import>("import"), ToolCommand::tool::<rules_check::RulesCheck>("rules-check")]
}

/// Returns the command with these bucket tools and other tools, for help and shell completions.
pub fn command(tools: &[ToolCommand], other_tools: &[ToolCommand]) -> Command {
    let mut bucket = Command::new("bucket").about("Inspects, repairs and cleans up a bucket").subcommand_required(true);
    for tool in tools {
        let name = format!("farview tools bucket {}", tool.name);
        bucket = bucket.subcommand((tool.command)().0.name(tool.name).bin_name(name));
    }
    Command::new("tools")
        .about("Tools for buckets, imports and rule files")
        .subcommand_required(true)
        .subcommand(bucket)
        .subcommands(other_tools.iter().map(|tool| (tool.command)().0.name(tool.name)))
}

/// Runs the arguments after `tools` with one of these tools. The exit code is 0 for success, 1 if the tool failed or found faults, and 2 for
/// an invalid command line.
pub fn run(argv: Vec<OsString>, tools: &[ToolCommand], other_tools: &[ToolCommand], build: BuildInfo) -> ExitCode {
    let words: Vec<&str> = argv.iter().filter_map(|word| word.to_str()).collect();
    let asks_for_help = words.iter().any(|word| matches!(*word, "-h" | "--help" | "help"));
    // Flags may precede the subcommand, as in Thanos.
    let bucket = words.iter().position(|word| *word == "bucket");
    for tool in other_tools {
        if let Some(at) =
            argv.iter().position(|word| word == tool.name).filter(|at| bucket.is_none_or(|bucket| *at < bucket))
        {
            return (tool.run)([&argv[..at], &argv[at + 1..]].concat(), build);
        }
    }
    let Some(bucket) = bucket else {
        return match words.iter().find(|word| !word.starts_with('-')) {
            None | Some(&"help") if asks_for_help => farview_bootstrap::print(&help(&mut command(tools, other_tools))),
            Some(word) => {
                let other = if word.contains("rule") { "rules-check" } else { "bucket" };
                let near = nearest(word, other_tools.iter().map(|tool| tool.name)).unwrap_or(other);
                refuse(&format!("unknown tool {word}, did you mean {near}?"))
            }
            None => refuse("no tool given, expected: bucket, import, rules-check or rules-backfill"),
        };
    };
    let named = |(at, word): (usize, &&str)| Some((at, tools.iter().find(|tool| tool.name == *word)?));
    let Some((at, tool)) = words.iter().enumerate().find_map(named) else {
        if asks_for_help {
            return farview_bootstrap::print(&help(&mut bucket_command(tools)));
        }
        let names = || tools.iter().map(|tool| tool.name);
        return match words[bucket + 1..].iter().find(|word| !word.starts_with('-')) {
            Some(word) => {
                let hint = nearest(word, names()).map(|near| format!(", did you mean {near}?")).unwrap_or_default();
                refuse(&format!("unknown tool bucket {word}{hint}"))
            }
            None => {
                refuse(&format!("no bucket tool given, expected one of: {}", names().collect::<Vec<_>>().join(", ")))
            }
        };
    };
    let rest = argv.iter().enumerate().filter(|(i, _)| *i != bucket && *i != at).map(|(_, word)| word.clone());
    (tool.run)(rest.collect(), build)
}

fn bucket_command(tools: &[ToolCommand]) -> Command {
    let mut tools = command(tools, &[]);
    tools.build();
    tools.find_subcommand("bucket").cloned().unwrap_or_default()
}

fn help(command: &mut Command) -> String {
    command.render_long_help().to_string()
}

fn refuse(text: &str) -> ExitCode {
    farview_bootstrap::refuse(&format!("farview tools: error: {text}\nTry 'farview tools bucket --help'."))
}
