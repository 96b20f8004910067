//! The facts that every process reports to the doctor, and the gRPC method that returns a report.

use farview_config::Effective;
use farview_facts::{Certificate, Memory, Report, Reporter, Request, Service};
use farview_telemetry::{BuildInfo, Readiness, TlsMetrics, logs};
use tonic::Status;

use crate::json_call::JsonMethod;
use crate::memory;

/// Returns the facts about a new process that never change.
pub(crate) fn identity(build: &BuildInfo, flags: &Effective) -> Service {
    Service {
        process: ulid::Ulid::generate().to_string(),
        host: crate::host_name().unwrap_or_default(),
        version: build.version.to_owned(),
        revision: build.revision.to_owned(),
        started: Some(farview_facts::now()),
        memory_limit: memory::memory_limit(),
        ..flag_facts(flags)
    }
}

/// Returns the facts about a service that its flags contain.
pub fn flag_facts(flags: &Effective) -> Service {
    Service {
        flags: flags.0.iter().map(|one| (one.flag.clone(), one.value.clone())).collect(),
        explicit: flags.set().map(|one| one.flag.clone()).collect(),
        ..Service::default()
    }
}

/// Creates the reporter of a service in the process with this identity.
pub(crate) fn reporter(identity: &Service, component: &str, readiness: &Readiness, tls: &TlsMetrics) -> Reporter {
    let id = format!("{}-{component}", identity.process);
    let reporter = Reporter::new(Service { id, component: component.to_owned(), ..identity.clone() });
    let readiness = readiness.clone();
    let tls = tls.clone();
    reporter.add_known(move |own| {
        own.notes = readiness.report().1;
        let certificates = tls.states().into_iter().map(|(purpose, state)| Certificate {
            purpose,
            expires: state.not_after().map(|seconds| seconds.saturating_mul(1_000)),
            reload_failed: !state.is_current(),
        });
        own.certificates = certificates.collect();
        for flag in ["data-dir", "tsdb.path"] {
            let volume = nix::sys::statvfs::statvfs(own.flag(flag)).ok().filter(|volume| volume.blocks() > 0);
            // Without a free inode, no file can be created. Some file systems have no fixed number of them.
            let free = volume.map(|volume| match volume.files() > 0 && volume.files_available() == 0 {
                true => 0,
                false => volume.blocks_available().saturating_mul(volume.fragment_size()),
            });
            own.free_space.extend(free.map(|bytes| (flag.to_owned(), bytes)));
        }
        let memory = memory::anonymous().zip(own.memory_limit);
        own.memory.extend(memory.map(|(used, limit)| Memory { flag: None, used, limit }));
    });
    reporter.add("the log", |inquiry| {
        if inquiry.request.with_log {
            inquiry.own(|own| own.log = logs::recent());
        }
        std::future::ready(())
    });
    reporter
}

/// The gRPC method whose request and response are a [`Request`] and a [`Report`], both as JSON.
#[derive(Debug, Clone)]
pub struct FactsMethod(pub(crate) Reporter);

#[async_trait::async_trait]
impl JsonMethod for FactsMethod {
    const SERVICE: &'static str = "farview.Doctor";
    const PATH: &'static str = "/farview.Doctor/Facts";
    type Request = String;
    type Response = Report;

    async fn call(&self, request: String) -> Result<Report, Status> {
        let request: Request =
            serde_json::from_str(&request).map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(self.0.report(request).await)
    }
}
