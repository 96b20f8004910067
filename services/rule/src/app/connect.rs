//! Builds the client from the flags.

use crate::client::{Client, Local};
use crate::config::QueryFlags;
use crate::metrics::Metrics;
use crate::servers::{FilesConfig, Finder, Servers, ServersConfig};
use anyhow::Context;
use farview_bootstrap::{GrpcClientFlags, SharedRoutes, TaskGroup};
use farview_channels::{ClientTls, ServicePeers};
use farview_discovery::{DnsMetrics, Lookup, Target};
use farview_promql::engine::Engine;
use std::sync::Arc;

/// Returns the query services that the flags name, apart from `--grpc-query-endpoint`.
pub(crate) fn query_configs(flags: &QueryFlags) -> anyhow::Result<Vec<ServersConfig>> {
    let mut configs: Vec<ServersConfig> = flags.config.parse()?.unwrap_or_default();
    for address in &flags.addresses {
        configs.push(ServersConfig::from_flag(address, 10902).context("--query")?);
    }
    if !flags.sd_files.is_empty() {
        let files = FilesConfig { files: flags.sd_files.clone(), refresh_interval: Some(flags.sd_interval) };
        configs.push(ServersConfig { file_sd_configs: vec![files], ..ServersConfig::default() });
    }
    Ok(configs)
}

/// Creates the client. `dns` registers metrics with a prefix. `routes` are those of the other services in this process.
pub(crate) fn connect(
    (flags, grpc): (&QueryFlags, &GrpcClientFlags),
    lookup: &Arc<dyn Lookup>,
    engine: Engine,
    metrics: &Metrics,
    mut dns: impl FnMut(&'static str) -> DnsMetrics,
    (tasks, routes): (&TaskGroup, Option<SharedRoutes>),
) -> anyhow::Result<Client> {
    let finder = Finder {
        lookup: Arc::clone(lookup),
        interval: flags.dns_interval.get(),
        metrics: dns("thanos_rule_query_apis"),
        connections: flags.max_queries.get(),
    };
    let mut http = Vec::new();
    let mut targets = flags.grpc.clone();
    for mut entry in query_configs(flags)? {
        for address in entry.grpc_config.take().unwrap_or_default().endpoint_addresses {
            targets.push(address.parse::<Target>().context("--query.config: endpoint_addresses")?);
        }
        http.push(Servers::start(entry, &finder, tasks).context("query services")?);
    }
    let tls = grpc.secure.then(|| ClientTls::new(farview_siblings::client_tls(grpc)).map(Arc::new));
    let tls = tls.transpose().context("--grpc-client-tls-*")?;
    let follow = |targets| ServicePeers::follow(targets, Arc::clone(lookup), tls, dns("thanos_rule_endpoints"));
    let is_alone = http.is_empty() && targets.is_empty();
    let mut client = Client::new(
        http,
        Some(targets).filter(|targets| !targets.is_empty()).map(follow),
        engine,
        flags,
        metrics.queries.clone(),
    );
    if is_alone {
        let (routes, prefix) = routes.zip(flags.in_process.as_ref()).context("--query.config has no query service")?;
        client.local = Some(Local::new(routes, prefix)?);
    }
    Ok(client)
}
