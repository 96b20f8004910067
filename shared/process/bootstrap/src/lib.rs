//! Starts, serves and stops a process.
//!
//! A service implements [`App`]. It is built from its typed flags and a [`Process`], which contains the registry,
//! readiness, tasks and everything else that is shared within the process. When `build` returns, the listeners are
//! bound. For the binary, [`run`] loads the configuration and sets up logging, tracing, the runtime and signal
//! handlers. Tests do not need it: they build the app on port 0 with [`Process::for_test`], read the addresses and run
//! it with a [`CancellationToken`].
//!
//! [`Servers::run`] serves until the process has to stop. The shutdown has three steps:
//!
//! 1. `/-/ready` returns 503 and gRPC health checks return NOT_SERVING, but all requests are still served. This lasts
//!    for the drain delay, so that load balancers and DNS clients can stop using the process.
//! 2. New connections are refused. Open ones can finish their requests within the grace period (HTTP/2 clients receive GOAWAY).
//! 3. The remaining connections are closed, and background tasks are stopped.
//!
//! A second signal ends the process immediately.
//!
//! [`EmbeddedServices`] runs several services in one process.
//!
//! Only this crate installs signal handlers, a log subscriber, a panic hook or a runtime.

mod connections;
mod facts;
mod flags;
mod grpc;
mod host;
mod http;
mod json_call;
mod listener;
mod memory;
mod parts;
mod process;
pub mod progress;
mod run;
mod servers;
mod tasks;

pub use facts::{FactsMethod, flag_facts};
pub use flags::{
    Compression, GrpcClientFlags, GrpcFlags, HttpFlags, ListenAddress, ServiceFlags, ShutdownFlags, TlsRollout,
    tls_version,
};
pub use grpc::{GrpcServer, GrpcServerBuilder};
pub use host::host_name;
pub use http::{
    Access, ClientCertificate, Grant, HttpServer, Right, WholeQuery, check_access_file, check_web_config, unknown_path,
};
pub use json_call::{JsonMethod, JsonServer, call_json};
pub use memory::{fit_memory, memory_share};
pub use parts::{EmbeddedService, EmbeddedServices};
pub use process::{Process, SharedRoutes};
pub use run::{App, Tool, ToolCall, ToolCommand, print, refuse, run, run_tool, version};
pub use servers::Servers;
pub use tasks::TaskGroup;
pub use tokio_util::sync::CancellationToken;
