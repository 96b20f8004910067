//! The `farview` executable, with one subcommand per service and some tools.
//!
//! It only selects the subcommand: each service has its own flags and `App`, which `bootstrap` runs. Exit codes are 0 for success, 1 for a
//! failure, and 2 for an invalid command line or configuration.

mod all;
mod commands;
mod docs;
mod doctor;
mod promql;
mod services;

use std::ffi::OsString;
use std::process::ExitCode;

use farview_allocator::Allocator;
use farview_telemetry::BuildInfo;

use commands::Invocation;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Information about this build.
const BUILD: BuildInfo = BuildInfo {
    version: env!("CARGO_PKG_VERSION"),
    revision: env!("FARVIEW_REVISION"),
    branch: env!("FARVIEW_BRANCH"),
    build_date: env!("FARVIEW_BUILD_DATE"),
    rust_version: env!("FARVIEW_RUST_VERSION"),
};

fn main() -> ExitCode {
    farview_allocator::limit_resident_memory();
    let argv: Vec<OsString> = std::env::args_os().skip(1).collect();
    match commands::parse_command_line(&argv) {
        Invocation::Service { service, argv } => (service.run)(argv),
        Invocation::Promql(argv) => promql::run(argv),
        Invocation::Doctor(argv) => (doctor::tool().run)(farview_doctor::arguments(argv), BUILD),
        Invocation::Tools(argv) => farview_tools::run(argv, &services::bucket_tools(), &services::other_tools(), BUILD),
        Invocation::ManPages(folder) => docs::write_man_pages(commands::command(), &folder),
        Invocation::Print(text) => farview_bootstrap::print(&text),
        Invocation::Refuse(text) => farview_bootstrap::refuse(&text),
    }
}
