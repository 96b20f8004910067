//! The services of this binary.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::Command;
use farview_bootstrap::{App, ToolCommand, run};
use farview_config::{Effective, Error, Flags, Schema};

use crate::{BUILD, all};

/// A service as registered on the command line.
pub(crate) struct Service {
    /// Name of the subcommand.
    pub(crate) name: &'static str,
    /// Runs the service with the arguments after the subcommand.
    pub(crate) run: fn(Vec<OsString>) -> ExitCode,
    /// Returns the command and its flags.
    pub(crate) command: fn() -> (Command, Schema),
    /// Loads its flags from arguments and an environment, without running it.
    pub(crate) flags: LoadFlags,
}

type LoadFlags = fn(&[String], &BTreeMap<String, String>) -> Result<Effective, Error>;

impl Service {
    fn of<A: App>() -> Self {
        Self {
            name: A::Config::SERVICE,
            run: |argv| run::<A>(argv, BUILD),
            command: farview_config::command::<A::Config>,
            flags: |argv, environment| {
                farview_config::load::<A::Config>(argv, |name| environment.get(name).cloned())
                    .map(|loaded| loaded.effective)
            },
        }
    }
}

/// Returns all services of this binary.
pub(crate) fn services() -> Vec<Service> {
    vec![
        Service::of::<all::App>(),
        Service::of::<farview_sidecar::App>(),
        Service::of::<farview_store::App>(),
        Service::of::<farview_query::App>(),
        Service::of::<farview_query::Frontend>(),
        Service::of::<farview_compact::App>(),
        Service::of::<farview_receive::App>(),
        Service::of::<farview_rule::App>(),
    ]
}

/// Returns all tools after `tools bucket`. Some of them are parts of the compactor.
pub(crate) fn bucket_tools() -> Vec<ToolCommand> {
    let mut tools = farview_tools::bucket_tools();
    tools.extend(farview_compact::bucket_tools());
    tools
}

/// Returns the other tools after `tools`. One of them is a part of the ruler.
pub(crate) fn other_tools() -> Vec<ToolCommand> {
    farview_tools::other_tools().into_iter().chain([farview_rule::backfill_tool()]).collect()
}
