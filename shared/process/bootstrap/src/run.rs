//! Runs a service or tool from the command line to the exit code.

use std::ffi::OsString;
use std::future::Future;
use std::io::{self, Write};
use std::pin::Pin;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context;
use farview_config::{Error, Flags, Loaded, Schema, load};
use farview_model::error::with_causes;
use farview_telemetry::logs::{self, LogFlags};
use farview_telemetry::{BuildInfo, TracingError};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{Process, ServiceFlags};

/// A service that is built from its flags and runs until it is told to stop.
///
/// The boxed futures of `async_trait` are compiled once. Others would be compiled again, with all code that they call, in each program that uses
/// the service.
#[async_trait::async_trait]
pub trait App: Sized + Send {
    /// The flags of the service, including those of every service.
    type Config: Flags + AsRef<ServiceFlags> + Send;

    /// Maximum number of threads for blocking work, such as reading files. The default is for services whose blocking work can take long.
    const BLOCKING_THREADS: usize = 512;

    /// Builds the service and binds its listeners, without serving yet.
    async fn build(config: Self::Config, process: Process) -> anyhow::Result<Self>;

    /// Serves until `shutdown` is cancelled, usually with [`crate::Servers::run`].
    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()>;
}

/// A command that performs a single task and exits.
pub trait Tool: Flags + AsRef<LogFlags> + Send {
    /// Performs the task and writes the result to `out`. Returns whether no problems were found.
    fn run(self, out: &mut dyn Write) -> impl Future<Output = anyhow::Result<bool>>;
}

/// Runs a [`Tool`] with arguments.
pub type ToolCall = fn(Vec<String>, &mut dyn Write) -> Pin<Box<dyn Future<Output = anyhow::Result<bool>> + '_>>;

/// A tool as registered on the command line.
#[derive(Debug, Clone, Copy)]
pub struct ToolCommand {
    /// Name of the subcommand after `tools bucket`.
    pub name: &'static str,
    /// Runs the tool with these arguments.
    pub run: fn(Vec<OsString>, BuildInfo) -> ExitCode,
    /// Runs the tool in this process, for simulations. `None` for a tool with an HTTP server.
    pub call: Option<ToolCall>,
    /// Returns the command and its flags.
    pub command: fn() -> (clap::Command, Schema),
}

impl ToolCommand {
    /// Registers a tool that prints its result and exits.
    pub fn tool<T: Tool + 'static>(name: &'static str) -> Self {
        let call: ToolCall = |args, out| Box::pin(async { farview_config::parse::<T>(args)?.run(out).await });
        Self { name, run: |argv, _| run_tool::<T>(argv), call: Some(call), command: farview_config::command::<T> }
    }

    /// Registers a tool that has an HTTP server, like a service.
    pub fn service<A: App>(name: &'static str) -> Self {
        Self {
            name,
            run: |argv, build| run::<A>(argv, build),
            call: None,
            command: farview_config::command::<A::Config>,
        }
    }
}

/// Exit code after a failure.
const FAILED: u8 = 1;
/// Maximum number of threads for blocking work in a tool.
const TOOL_BLOCKING_THREADS: usize = 64;
/// Exit code for an invalid command line or configuration.
const USAGE: u8 = 2;

/// Runs a service as a process. `argv` does not include the names of the program and the subcommand.
pub fn run<A: App>(argv: impl IntoIterator<Item = OsString>, build: BuildInfo) -> ExitCode {
    let loaded = match load::<A::Config>(argv, |name| std::env::var(name).ok()) {
        Ok(loaded) => loaded,
        Err(Error::HelpRequested(text)) => return print(&text),
        Err(Error::VersionRequested) => return print(&version(&build)),
        Err(error) => {
            let service = farview_config::command_words(A::Config::SERVICE);
            return refuse(&format!("farview {service}: error: {error}\nTry 'farview {service} --help'."));
        }
    };
    raise_open_files();
    let Some(runtime) = runtime(A::BLOCKING_THREADS) else { return ExitCode::from(FAILED) };
    match runtime.block_on(run_app::<A>(loaded, build)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Kubernetes shows the last log line as the reason for a restart.
            tracing::error!(
                error = with_causes(error.as_ref()),
                "farview {} failed",
                farview_config::command_words(A::Config::SERVICE)
            );
            ExitCode::from(FAILED)
        }
    }
}

/// Raises the limit of open files to the maximum, as Go programs do, because every connection needs one.
fn raise_open_files() {
    if let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE)
        && soft < hard
    {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
}

/// Starts the runtime. If this fails, prints the error and returns `None`.
fn runtime(blocking_threads: usize) -> Option<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.enable_all().thread_name("farview").max_blocking_threads(blocking_threads).build();
    runtime.inspect_err(|error| print_error(&format!("farview: error: cannot start the runtime: {error}"))).ok()
}

/// Runs a tool. `argv` does not include the names of the program and the tool. Signals terminate it immediately.
pub fn run_tool<T: Tool>(argv: impl IntoIterator<Item = OsString>) -> ExitCode {
    let name = farview_config::command_words(T::SERVICE);
    let loaded = match load::<T>(argv, |name| std::env::var(name).ok()) {
        Ok(loaded) => loaded,
        Err(Error::HelpRequested(text)) => return print(&text),
        Err(error) => return refuse(&format!("farview {name}: error: {error}\nTry 'farview {name} --help'.")),
    };
    logs::init(loaded.config.as_ref(), None);
    let Some(runtime) = runtime(TOOL_BLOCKING_THREADS) else { return ExitCode::from(FAILED) };
    let mut out = io::BufWriter::new(io::stdout());
    let result = runtime.block_on(loaded.config.run(&mut out)).and_then(|succeeded| {
        out.flush()?;
        Ok(succeeded)
    });
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(FAILED),
        // A closed pipe is not an error: commands such as `head` close it early.
        Err(error) if error.downcast_ref::<io::Error>().is_some_and(|e| e.kind() == io::ErrorKind::BrokenPipe) => {
            ExitCode::SUCCESS
        }
        Err(error) => {
            print_error(&format!("farview {name}: error: {}", with_causes(error.as_ref())));
            ExitCode::from(FAILED)
        }
    }
}

async fn run_app<A: App>(loaded: Loaded<A::Config>, build: BuildInfo) -> anyhow::Result<()> {
    let Loaded { config, effective, ignored } = loaded;
    let component = A::Config::SERVICE;
    let flags = config.as_ref();
    crate::memory::set_limit(flags.memory_limit.get());
    let tracer = flags.tracing.tracer(component);
    logs::init(&flags.log, tracer.as_ref().ok().and_then(Option::as_ref));
    let tracer = match tracer {
        Err(error @ TracingError::Unsupported { is_of_thanos: true, .. }) => {
            tracing::warn!(%error, "starting without tracing");
            None
        }
        tracer => tracer?,
    };
    let set = effective.set().map(|v| format!("--{}={}", v.flag, v.value)).collect::<Vec<_>>().join(" ");
    tracing::info!(
        version = build.version,
        revision = build.revision,
        flags = set,
        "starting farview {}",
        farview_config::command_words(component)
    );
    for line in ignored {
        tracing::info!("{line}");
    }
    let process = Process::new(component, build, effective, flags.request_logging.log()?);
    process.panics.install();
    let shutdown = CancellationToken::new();
    let signals = watch_signals(shutdown.clone(), process.hangups.clone())?;
    let served = async {
        // A signal during the build ends the process immediately, because there are no connections to drain yet.
        let app = tokio::select! {
            built = A::build(config, process) => built?,
            () = shutdown.cancelled() => return Ok(()),
        };
        app.run(shutdown.clone()).await
    };
    let result = tokio::select! {
        served = served => served,
        () = signals => Err(anyhow::anyhow!("received a second signal, stopping immediately")),
    };
    if let Some(tracer) = tracer {
        let _ = tokio::task::spawn_blocking(|| tracer.shut_down()).await;
    }
    if result.is_ok() {
        tracing::info!("stopped");
    }
    result
}

/// Signals within this time after the first one are ignored, because a process can receive a signal twice if it is sent to its process group.
const SAME_SIGNAL: Duration = Duration::from_secs(1);

/// Cancels `shutdown` at the first SIGTERM or SIGINT. The returned future completes at the second one. SIGHUP is passed to `hangups`.
fn watch_signals(shutdown: CancellationToken, hangups: watch::Sender<()>) -> anyhow::Result<impl Future<Output = ()>> {
    let mut term = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
    let mut int = signal(SignalKind::interrupt()).context("listen for SIGINT")?;
    let mut hup = signal(SignalKind::hangup()).context("listen for SIGHUP")?;
    Ok(async move {
        let mut first = None;
        loop {
            let name = tokio::select! {
                _ = term.recv() => "SIGTERM",
                _ = int.recv() => "SIGINT",
                // SIGHUP requests a reload, not a shutdown.
                _ = hup.recv() => {
                    if hangups.send(()).is_err() {
                        tracing::info!("ignoring SIGHUP: files are reloaded automatically when they change");
                    }
                    continue;
                }
            };
            tracing::info!(signal = name, "received signal");
            shutdown.cancel();
            if first.get_or_insert_with(Instant::now).elapsed() > SAME_SIGNAL {
                return;
            }
        }
    })
}

/// Returns the output of `--version`.
pub fn version(build: &BuildInfo) -> String {
    let BuildInfo { version, revision, branch, build_date, rust_version } = build;
    format!(
        "farview, version {version} (branch: {branch}, revision: {revision})\n  build date: {build_date}\n  rust version: {rust_version}\n"
    )
}

/// Prints to standard output. A closed pipe is not an error: commands such as `head` close it early.
pub fn print(text: &str) -> ExitCode {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => ExitCode::from(FAILED),
        _ => ExitCode::SUCCESS,
    }
}

/// Prints an error about the command line to standard error, and returns the exit code for it.
pub fn refuse(text: &str) -> ExitCode {
    print_error(text);
    ExitCode::from(USAGE)
}

fn print_error(text: &str) {
    let _ = writeln!(io::stderr(), "{text}");
}
