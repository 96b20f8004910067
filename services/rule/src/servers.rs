//! Sets of HTTP servers, in the YAML that Thanos uses for query services and Alertmanagers.

mod hosts;

use anyhow::{Context, bail};
use farview_bootstrap::TaskGroup;
use farview_config::{PromDuration, redact_url};
use farview_discovery::{Discovery, DiscoveryConfig, DnsMetrics, FileSd, Lookup, Target, Vitals};
use farview_httpclient::{HttpClient, HttpClientConfig};
use hosts::HostNames;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

/// An entry of `--query.config` or `--alertmanagers.config`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ServersConfig {
    pub(crate) http_config: HttpClientConfig,
    pub(crate) static_configs: Vec<String>,
    pub(crate) file_sd_configs: Vec<FilesConfig>,
    pub(crate) scheme: Option<String>,
    pub(crate) path_prefix: Option<String>,
    /// Only for query services.
    pub(crate) grpc_config: Option<GrpcConfig>,
    /// Only for Alertmanagers.
    pub(crate) timeout: Option<PromDuration>,
    /// Only for Alertmanagers.
    pub(crate) api_version: Option<String>,
    /// The URL of a flag, which may contain credentials.
    #[serde(skip)]
    pub(crate) url: Option<Url>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct FilesConfig {
    pub(crate) files: Vec<String>,
    pub(crate) refresh_interval: Option<PromDuration>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct GrpcConfig {
    pub(crate) endpoint_addresses: Vec<String>,
}

impl ServersConfig {
    /// Parses the value of a flag: `host:port` or a URL, with a prefix for DNS before the scheme or the host. `dns_port` is the port for
    /// `dns+` if there is none.
    pub(crate) fn from_flag(text: &str, dns_port: u16) -> anyhow::Result<Self> {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let (outer, scheme) = scheme.rsplit_once('+').unwrap_or(("", scheme));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (user, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        if user.is_empty() && path.contains('@') && redact_url(text) != text {
            bail!("{}: write each slash in the password as %2F", redact_url(text));
        }
        let (lookup, address) = address.split_once('+').unwrap_or((outer, address));
        let address = match lookup {
            "" => address.to_owned(),
            "dns" if !has_port(address) => format!("dns+{address}:{dns_port}"),
            _ => format!("{lookup}+{address}"),
        };
        let config = Self {
            static_configs: vec![address],
            scheme: Some(scheme.to_owned()),
            path_prefix: Some(path.to_owned()),
            url: Url::parse(&format!(
                "http://{}@host",
                user.replace('#', "%23").replace('?', "%3F").replace('\\', "%5C")
            ))
            .ok(),
            ..Self::default()
        };
        config.targets().with_context(|| redact_url(text))?;
        Ok(config)
    }

    /// Returns a URL of these servers for people, without the prefix for DNS.
    pub(crate) fn link(&self) -> Option<String> {
        let address = self.static_configs.first()?;
        let host = match address.split_once('+') {
            Some((kind, name)) if kind.starts_with("dnssrv") => {
                format!(
                    "{}:10902",
                    name.split('.').skip_while(|part| part.starts_with('_')).collect::<Vec<_>>().join(".")
                )
            }
            Some((_, host)) => host.to_owned(),
            None => address.clone(),
        };
        Some(format!(
            "{}://{host}/{}",
            self.scheme(),
            self.path_prefix.as_deref().unwrap_or_default().trim_matches('/')
        ))
    }

    fn scheme(&self) -> &str {
        self.scheme.as_deref().unwrap_or("http")
    }

    fn targets(&self) -> anyhow::Result<Vec<Target>> {
        let port = match self.scheme() {
            "http" => 80,
            "https" => 443,
            other => bail!("the scheme {other:?} is not supported, expected http or https"),
        };
        let target = |text: &String| match text.starts_with("dnssrv") || has_port(text) {
            true => text.parse(),
            false => format!("{text}:{port}").parse(),
        };
        Ok(self.static_configs.iter().map(target).collect::<Result<_, _>>()?)
    }
}

fn has_port(address: &str) -> bool {
    address.contains(':') && !address.ends_with(']')
}

/// The settings that all sets of query services, or of Alertmanagers, have in common.
pub(crate) struct Finder {
    pub(crate) lookup: Arc<dyn Lookup>,
    pub(crate) interval: Duration,
    pub(crate) metrics: DnsMetrics,
    pub(crate) connections: usize,
}

/// Servers with the same scheme, path and credentials, whose addresses may change.
pub(crate) struct Servers {
    pub(crate) http: HttpClient,
    discovery: Arc<Discovery>,
    hosts: Arc<HostNames>,
    scheme: String,
    prefix: String,
}

impl Servers {
    /// Starts to follow the names and files of `config`.
    pub(crate) fn start(mut config: ServersConfig, finder: &Finder, tasks: &TaskGroup) -> anyhow::Result<Self> {
        let fixed = config.targets()?;
        let scheme = config.scheme().to_owned();
        let every = DiscoveryConfig::every(finder.interval);
        let discovery = Discovery::new(Arc::clone(&finder.lookup), every, Vitals::default(), finder.metrics.clone());
        let discovery = Arc::new(discovery);
        discovery.set_targets(fixed.clone());
        let patterns: Vec<String> = config.file_sd_configs.iter().flat_map(|sd| sd.files.clone()).collect();
        if !patterns.is_empty() {
            let intervals = config.file_sd_configs.iter().filter_map(|sd| sd.refresh_interval).map(PromDuration::get);
            let poll = intervals.filter(|interval| !interval.is_zero()).min().unwrap_or(Duration::from_mins(5));
            let files = FileSd::watch(&patterns, poll)?;
            let discovery = Arc::clone(&discovery);
            tasks.spawn("files with addresses", move |stop| async move {
                let mut changes = files.watch();
                loop {
                    discovery.set_targets(fixed.iter().cloned().chain(files.get().targets()));
                    if !matches!(stop.run_until_cancelled(changes.changed()).await, Some(Ok(()))) {
                        return Ok(());
                    }
                }
            });
        }
        let prefix = format!("/{}", config.path_prefix.unwrap_or_default().trim_matches('/'));
        let hosts = Arc::new(HostNames::new(Arc::clone(&discovery)));
        let settings = config.http_config.with_idle_connections(finder.connections).with_resolver(hosts.clone());
        let http = HttpClient::new(config.url.iter_mut().fold(settings, HttpClientConfig::with_user_of))?;
        Ok(Self { http, discovery, hosts, scheme, prefix: prefix.trim_end_matches('/').to_owned() })
    }

    /// Returns the current base URLs, without a final slash.
    pub(crate) fn urls(&self) -> Vec<String> {
        let addresses = Arc::clone(&self.discovery.addresses().borrow().set);
        addresses.iter().map(|address| format!("{}://{address}{}", self.scheme, self.prefix)).collect()
    }

    /// Requests an early DNS lookup, because a server has failed.
    pub(crate) fn refresh(&self) {
        self.discovery.refresh();
        self.hosts.refresh();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_addresses_or_urls() {
        for (text, expected) in [
            ("query:10902", "http query:10902 "),
            ("dns+query:10902", "http dns+query:10902 "),
            ("https://query.example.com/thanos", "https query.example.com:443 thanos"),
            ("dns+http://alertmanager", "http dns+alertmanager:9093 "),
            ("http://dns+alertmanager:1/a/b", "http dns+alertmanager:1 a/b"),
            ("dnssrv+https://user:a+b@_web._tcp.am/x", "https dnssrv+_web._tcp.am x"),
            (" http://[::1] ", "http [::1]:80 "),
        ] {
            let config = ServersConfig::from_flag(text, 9093).unwrap();
            let target = &config.targets().unwrap()[0];
            let path = config.path_prefix.as_deref().unwrap();
            assert_eq!(format!("{} {target} {path}", config.scheme()), expected);
        }
    }

    #[test]
    fn links_have_no_prefix_for_dns_and_no_password() {
        for (text, link) in [
            ("dns+query:10902", "http://query:10902/"),
            ("https://user:word@query.example.com/thanos/", "https://query.example.com/thanos"),
            ("dnssrv+_http._tcp.query.monitoring.svc", "http://query.monitoring.svc:10902/"),
        ] {
            assert_eq!(ServersConfig::from_flag(text, 10902).unwrap().link().unwrap(), link);
        }
    }

    #[test]
    fn errors_do_not_show_passwords() {
        let error = format!("{:#}", ServersConfig::from_flag("ftp://user:hunter2@host", 1).unwrap_err());
        assert!(error.contains("expected http or https") && !error.contains("hunter2"), "{error}");
    }
}
