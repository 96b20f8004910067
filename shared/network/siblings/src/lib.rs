//! Connects the instances of a service with each other. Sidecars, stores, receivers, rulers and query services find and verify their
//! siblings in the same way.
//!
//! A health check shows that a process answers, but not that it can do its work. Each service therefore lists its [`Need`]s, and [`StepAside`]
//! applies the same rule to all of them: a member that cannot reach something while a sibling can leaves its work to the others.

mod need;
mod step_aside;

pub use need::{Kind, Need, dns_needs};
pub use step_aside::{Peers, StepAside};

use anyhow::Context;
use farview_bootstrap::{GrpcClientFlags, GrpcFlags, Process};
use farview_channels::{ClientTls, ClientTlsConfig, ServicePeers};
use farview_discovery::{DnsMetrics, HickoryConfig, HickoryLookup, Target};
use std::net::SocketAddr;
use std::sync::Arc;

/// Describes how an instance finds and calls the others.
#[derive(Debug, Clone, Default)]
pub struct Siblings {
    /// The headless services of all instances.
    pub services: Vec<Target>,
    /// DNS servers to use instead of those of the system.
    pub dns_servers: Vec<SocketAddr>,
    /// The prefix of the DNS metrics.
    pub dns_metrics: &'static str,
    /// The TLS settings of a service that has flags for them. The name in a certificate must then match too.
    pub tls: Option<ClientTlsConfig>,
    /// Whether calls use TLS even if the gRPC server does not.
    pub secure: bool,
}

/// Parses the values of a flag that names services.
///
/// # Errors
/// If one of them is invalid.
pub fn parse_services(texts: &[String], flag: &'static str) -> anyhow::Result<Vec<Target>> {
    texts.iter().map(|text| text.parse::<Target>()).collect::<Result<_, _>>().context(flag)
}

/// Returns the settings of `--grpc-client-tls-*`.
pub fn client_tls(flags: &GrpcClientFlags) -> ClientTlsConfig {
    ClientTlsConfig {
        ca_file: flags.ca.clone(),
        cert_file: flags.cert.clone(),
        key_file: flags.key.clone(),
        server_name: flags.server_name.clone(),
        insecure_skip_verify: flags.skip_verify,
        min_version: flags.min_version,
        ..ClientTlsConfig::default()
    }
}

impl Siblings {
    /// Starts to follow the instances. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// If the TLS files or the DNS settings are invalid.
    pub fn follow(self, server: &GrpcFlags, process: &Process) -> anyhow::Result<ServicePeers> {
        let services = self.services.clone();
        Ok(self.follower(server, process)?(services))
    }

    /// Returns a function that follows any services with these settings.
    ///
    /// # Errors
    /// Those of [`Self::follow`].
    pub fn follower(
        self,
        server: &GrpcFlags,
        process: &Process,
    ) -> anyhow::Result<impl Fn(Vec<Target>) -> ServicePeers + use<>> {
        let is_secure = (self.secure || server.tls_cert.is_some()) && !server.defers_tls();
        let tls = is_secure.then(|| ClientTls::new(tls_config(self.tls, server)));
        let tls = tls.transpose().context("TLS for calls to other members")?.map(Arc::new);
        let lookup = HickoryLookup::new(HickoryConfig { name_servers: self.dns_servers, ..HickoryConfig::default() });
        let dns = process.registry.register(|registry| DnsMetrics::register(registry, &[self.dns_metrics]));
        let lookup = Arc::new(lookup.context("DNS")?);
        Ok(move |services| {
            ServicePeers::follow(services, Arc::<HickoryLookup>::clone(&lookup), tls.clone(), dns.clone())
        })
    }
}

/// Completes the settings with the files of the gRPC server, which are the same for all instances.
fn tls_config(own: Option<ClientTlsConfig>, server: &GrpcFlags) -> ClientTlsConfig {
    // An instance presents its server certificate to the others, so the CA for clients has signed it. Its name is unknown.
    let unverified = server.tls_client_ca.is_none();
    let own = own.unwrap_or(ClientTlsConfig { any_name: true, insecure_skip_verify: unverified, ..Default::default() });
    ClientTlsConfig {
        cert_file: own.cert_file.or(server.tls_cert.clone()),
        key_file: own.key_file.or(server.tls_key.clone()),
        ca_file: own.ca_file.or(server.tls_client_ca.clone()),
        ..own
    }
}
