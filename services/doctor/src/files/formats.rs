//! Recognises configuration files, and checks them with the parsers of the services.

use crate::Services;
use anyhow::anyhow;
use farview_config::{PathOrContent, expand_env, yaml};
use farview_discovery::{EndpointFile, Target, TargetGroup};
use farview_facts::Service;
use farview_model::RelabelConfig;
use farview_model::error::with_causes;
use farview_objstore::{BucketConfig, BucketMetrics};
use farview_promql::parse::Options;
use farview_telemetry::{TracingError, TracingFlags};
use serde_json::Value;
use std::path::Path;

/// The format of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Bucket,
    /// Of a store or of a query service.
    Cache,
    Endpoints,
    Targets,
    Relabelling,
    Web,
    Access,
    Tracing,
    /// The hashrings or limits of receivers.
    Tenants,
    /// The retention or the roll-ups.
    Compactor,
    /// A file of Alertmanager or a unit test of rules, which no service reads.
    Foreign,
    Rules,
    /// `prometheus.yml`, or the template from which the reloader makes it.
    Prometheus,
}

const PROMETHEUS_KEYS: [&str; 7] =
    ["global", "scrape_configs", "scrape_config_files", "rule_files", "alerting", "storage", "remote_read"];
/// The keys of `prometheus.yml` that other files have too.
const OTHER_PROMETHEUS_KEYS: [&str; 4] = ["remote_write", "runtime", "tracing", "otlp"];
const WEB_KEYS: [&str; 4] = ["tls_server_config", "http_server_config", "basic_auth_users", "rate_limit"];
const RELABEL_KEYS: [&str; 5] = ["action", "source_labels", "regex", "target_label", "modulus"];
const CACHE_TYPES: [&str; 4] = ["IN-MEMORY", "MEMCACHED", "REDIS", "DISK"];
const TRACING_TYPES: [&str; 6] = ["OTLP", "JAEGER", "STACKDRIVER", "GOOGLE_CLOUD", "ELASTIC_APM", "LIGHTSTEP"];

impl Format {
    /// Recognises a file by its keys.
    pub(super) fn of(content: &Value) -> Option<Self> {
        let has = |value: &Value, keys: &[&str]| keys.iter().any(|key| value.get(key).is_some());
        let kind = content["type"].as_str().map(|kind| kind.trim().to_uppercase());
        let is_cache = |kind: &String| {
            CACHE_TYPES.contains(&kind.as_str()) || farview_config::nearest(kind, CACHE_TYPES).is_some()
        };
        // The values of Helm charts have a key `global` too.
        let is_known = |key: &String| PROMETHEUS_KEYS.iter().chain(&OTHER_PROMETHEUS_KEYS).any(|known| known == key);
        let has_no_other_key = content.as_object().is_some_and(|all| all.keys().all(is_known));
        let is_prometheus = has(content, &["scrape_configs"]) || has(content, &PROMETHEUS_KEYS) && has_no_other_key;
        let formats = [
            (Self::Foreign, has(content, &["route", "receivers", "inhibit_rules", "tests"])),
            (Self::Tracing, kind.as_ref().is_some_and(|kind| TRACING_TYPES.contains(&kind.as_str()))),
            (Self::Access, has(&content["users"][0], &["token", "password_hash"])),
            (Self::Tenants, has(content, &["write"]) || has(&content[0], &["hashring", "tenants", "endpoints"])),
            (Self::Cache, kind.as_ref().is_some_and(is_cache)),
            (Self::Bucket, kind.is_some()),
            (Self::Prometheus, is_prometheus),
            (Self::Rules, has(content, &["groups"])),
            (Self::Endpoints, has(content, &["endpoints"])),
            (Self::Web, has(content, &WEB_KEYS)),
            (Self::Compactor, has(content, &["detail_labels"]) || has(&content[0], &["series", "matchers", "raw"])),
            (Self::Compactor, content["metrics"].as_object().is_some_and(|all| all.values().all(Value::is_array))),
            (Self::Targets, has(&content[0], &["targets"])),
            (Self::Relabelling, has(&content[0], &RELABEL_KEYS)),
        ];
        formats.into_iter().find_map(|(format, matches)| matches.then_some(format))
    }

    /// Returns the format of the file that a flag of Farview names.
    pub(super) fn of_flag(flag: &str) -> Option<Self> {
        Some(match flag.strip_suffix("-file").unwrap_or(flag) {
            "objstore.config" | "farview.journal-objstore.config" => Self::Bucket,
            "index-cache.config" | "store.caching-bucket.config" => Self::Cache,
            "query-range.response-cache-config" | "labels.response-cache-config" => Self::Cache,
            "endpoint.sd-config" => Self::Endpoints,
            "store.sd-files" | "query.sd-files" => Self::Targets,
            "selector.relabel-config" | "receive.relabel-config" | "alert.relabel-config" => Self::Relabelling,
            "retention.config" | "rollups.config" => Self::Compactor,
            "http.config" => Self::Web,
            "farview.access" => Self::Access,
            "tracing.config" => Self::Tracing,
            "receive.hashrings" | "receive.limits-config" => Self::Tenants,
            "rule" | "reloader.rule-dir" => Self::Rules,
            _ => return None,
        })
    }

    /// Adds the errors of a file to `service`. A configuration of Prometheus also adds its facts.
    pub(super) fn examine<S: Services>(self, text: &str, origin: &str, service: &mut Service) {
        if self == Self::Rules {
            let unquoted = farview_rules::unquoted_labels(text, origin);
            service.notes.extend(unquoted.iter().map(|label| format!("rules: {label}")));
            let errors = farview_rules::parse_file(text, origin, &Options::all()).err().into_iter().flatten();
            return service.invalid.extend(errors.map(|error| error.to_string()));
        }
        let result = match self {
            Self::Prometheus => {
                super::prometheus::standalone(text, origin).map(|found| service.prometheus = found.map(Ok))
            }
            // The variables are those of another process.
            _ => expand_env(text, origin, |_| Some("1".to_owned()))
                .map_err(Into::into)
                .and_then(|text| self.check::<S>(&text, origin)),
        };
        service.invalid.extend(result.err().map(|error| with_causes(error.as_ref())));
    }

    fn check<S: Services>(self, text: &str, origin: &str) -> anyhow::Result<()> {
        match self {
            Self::Bucket => {
                let config = BucketConfig::parse(text, origin)?;
                // Creating the client sends no request. Files and folders are those of another machine.
                if !config.is_folder() && !text.contains("_file") && !text.contains("service_account") {
                    config.open(BucketMetrics::register(&mut Default::default()))?;
                }
            }
            Self::Access => farview_bootstrap::check_access_file(text, Path::new(origin))?,
            Self::Compactor => S::compactor(text, origin)?,
            Self::Tenants => S::tenants(text, origin)?,
            Self::Tracing if text.contains("_file") => {}
            Self::Tracing => match (TracingFlags { config: PathOrContent::inline(text) }).tracer("doctor") {
                Ok(_) | Err(TracingError::Unsupported { is_of_thanos: true, .. }) => {}
                Err(error) => return Err(anyhow!("{origin}: {error}")),
            },
            Self::Cache => {
                S::store_cache(text, origin).or_else(|error| S::query_cache(text, origin).map_err(|_| error))?
            }
            Self::Endpoints => drop(EndpointFile::parse(text, Path::new(origin))?),
            Self::Targets => {
                for target in yaml::from_str::<Vec<TargetGroup>>(text, origin)?.iter().flat_map(|group| &group.targets)
                {
                    target.parse::<Target>().map_err(|error| anyhow!("{origin}: {error}"))?;
                }
            }
            Self::Relabelling => drop(yaml::from_str_verbatim::<Vec<RelabelConfig>>(text, origin)?),
            Self::Web => farview_bootstrap::check_web_config(text, Path::new(origin))?,
            Self::Rules | Self::Prometheus | Self::Foreign => {}
        }
        Ok(())
    }
}
