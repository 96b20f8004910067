//! The external labels and limits of tenants, from the hashrings and the limits file of Thanos.

use crate::config::{TenantFlags, check_tenant};
use crate::metrics::{Metrics, Reloads};
use crate::refusal::Refusal;
use arc_swap::ArcSwap;
use axum::http::HeaderMap;
use farview_config::{PairSpec, PathOrContent};
use farview_model::{Labels, LabelsBuilder};
use regex::RegexSet;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The fields of a hashring that have an effect.
#[derive(Default, Deserialize)]
#[serde(default)]
struct HashringFields {
    #[serde(alias = "Tenants")]
    tenants: Vec<String>,
    #[serde(alias = "Tenant_matcher_type")]
    tenant_matcher_type: String,
    #[serde(alias = "External_labels")]
    external_labels: BTreeMap<String, String>,
    #[serde(alias = "Endpoints")]
    endpoints: Vec<serde_json::Value>,
    #[serde(rename = "*")]
    others: BTreeMap<String, IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(try_from = "HashringFields")]
struct Hashring {
    /// Empty for all tenants.
    tenants: RegexSet,
    /// The entries of `tenants` as they are written.
    listed: Vec<String>,
    labels: Labels,
    /// The gRPC addresses of its receivers.
    endpoints: Vec<String>,
}

impl Hashring {
    fn has(&self, tenant: &str) -> bool {
        self.tenants.is_empty() || self.tenants.is_match(tenant)
    }
}

impl TryFrom<HashringFields> for Hashring {
    type Error = String;

    fn try_from(fields: HashringFields) -> Result<Self, String> {
        // Thanos reads keys in any letter case. If one were ignored here, its hashring would match all tenants or lose its labels.
        let plain = |key: &str| key.to_lowercase().replace('_', "");
        for key in ["tenants", "tenant_matcher_type", "external_labels"] {
            if let Some(other) = fields.others.keys().find(|other| plain(other) == plain(key)) {
                return Err(format!("write the key {other} as {key}"));
            }
        }
        let pattern = match fields.tenant_matcher_type.as_str() {
            "" | "exact" => regex::escape,
            "glob" => glob_pattern,
            other => return Err(format!("unknown tenant_matcher_type {other:?}, expected exact or glob")),
        };
        let tenants = RegexSet::new(fields.tenants.iter().map(|tenant| format!("^{}$", pattern(tenant))));
        let tenants = tenants.map_err(|error| format!("invalid pattern in tenants: {error}"))?;
        let endpoints =
            fields.endpoints.iter().filter_map(|one| one.as_str().or(one["address"].as_str())).map(str::to_owned);
        Ok(Self {
            tenants,
            listed: fields.tenants,
            labels: Labels::from_pairs(fields.external_labels),
            endpoints: endpoints.collect(),
        })
    }
}

/// Converts a pattern with `*`, `?`, `[a-z]` and `\` to a regular expression.
fn glob_pattern(glob: &str) -> String {
    let mut pattern = String::new();
    let mut in_class = false;
    let mut rest = glob.chars();
    while let Some(c) = rest.next() {
        match (c, in_class) {
            ('*', false) => pattern.push_str(".*"),
            ('?', false) => pattern.push('.'),
            ('[', false) | (']' | '^' | '-', true) => {
                in_class = c != ']';
                pattern.push(c);
            }
            ('\\', _) => pattern.push_str(&regex::escape(&String::from_iter(rest.next()))),
            _ => pattern.push_str(&regex::escape(&c.to_string())),
        }
    }
    pattern
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct LimitsFile {
    write: WriteLimits,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct WriteLimits {
    global: GlobalLimits,
    default: TenantLimits,
    tenants: BTreeMap<String, TenantLimits>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(dead_code, reason = "the members count the series themselves, and need no meta monitoring")]
struct GlobalLimits {
    max_concurrency: usize,
    meta_monitoring_url: IgnoredAny,
    meta_monitoring_limit_query: IgnoredAny,
    meta_monitoring_http_client: IgnoredAny,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TenantLimits {
    request: RequestLimits,
    head_series_limit: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RequestLimits {
    size_bytes_limit: Option<u64>,
    series_limit: Option<u64>,
    samples_limit: Option<u64>,
}

/// The limits of a tenant; `u64::MAX` for none.
pub(crate) struct Limits {
    pub(crate) bytes: u64,
    pub(crate) series: u64,
    pub(crate) samples: u64,
    pub(crate) head_series: u64,
}

/// The last valid content of a file.
struct Watched<T> {
    content: ArcSwap<T>,
    text: ArcSwap<String>,
    metrics: Reloads,
}

impl<T: Default + DeserializeOwned> Watched<T> {
    fn new(flag: &PathOrContent<impl PairSpec>, metrics: &Reloads) -> Result<Self, farview_config::Error> {
        let this = Self { content: ArcSwap::default(), text: ArcSwap::default(), metrics: metrics.clone() };
        this.read(flag)?;
        metrics.is_successful.set(1);
        Ok(this)
    }

    /// Returns whether the content has changed. An empty file is ignored, because it is probably being written.
    fn read(&self, flag: &PathOrContent<impl PairSpec>) -> Result<bool, farview_config::Error> {
        let Some(text) = flag.read()?.filter(|text| text.expose() != self.text.load().as_str()) else {
            return Ok(false);
        };
        let Some(content) = flag.parse()? else { return Ok(false) };
        self.content.store(Arc::new(content));
        self.text.store(Arc::new(text.expose().to_owned()));
        Ok(true)
    }

    fn reload(&self, flag: &PathOrContent<impl PairSpec>) -> bool {
        let result = self.read(flag);
        self.metrics.attempts.inc_by(flag.path().is_some().into());
        self.metrics.errors.inc_by(result.is_err().into());
        let was_successful = self.metrics.is_successful.set(result.is_ok().into()) == 1;
        match &result {
            Ok(true) => tracing::info!(file = flag.origin(), "reloaded"),
            Err(error) if was_successful => {
                tracing::error!(%error, "cannot reload a file, keeping its previous content")
            }
            _ => {}
        }
        result.unwrap_or(false)
    }
}

/// Returns the hashring whose external labels a tenant gets. As in Thanos, one that lists it by name counts also after one for all tenants.
fn with_labels_of<'a>(hashrings: &'a [Hashring], tenant: &str) -> Option<&'a Hashring> {
    let by_name = hashrings.iter().find(|ring| ring.listed.iter().any(|name| name == tenant));
    by_name.or_else(|| hashrings.iter().find(|ring| ring.has(tenant)))
}

/// Returns the endpoints of all hashrings.
pub(crate) fn endpoints(flags: &TenantFlags) -> Result<BTreeSet<String>, farview_config::Error> {
    Ok(flags.hashrings.parse::<Vec<Hashring>>()?.into_iter().flatten().flat_map(|ring| ring.endpoints).collect())
}

/// Returns the headless service in the address of a pod of a StatefulSet, such as `receive-0.receive.monitoring.svc.cluster.local:10901`.
pub(crate) fn stateful_set(address: &str) -> Option<String> {
    let (pod, service) = address.split_once('.')?;
    pod.rsplit_once('-')?.1.parse::<u32>().ok()?;
    (service.split(['.', ':']).nth(2) == Some("svc")).then(|| format!("dns+{service}"))
}

/// Checks the content of a file with hashrings or limits.
///
/// # Errors
/// The first key that is not valid.
pub fn check_tenant_config(text: &str, origin: &str) -> Result<(), farview_config::Error> {
    match &farview_config::yaml::from_str(text, origin)? {
        serde_json::Value::Array(_) => farview_config::yaml::from_str::<Vec<Hashring>>(text, origin).map(drop),
        _ => farview_config::yaml::from_str::<LimitsFile>(text, origin).map(drop),
    }
}

/// Returns a TSDB that is not directly in the folder of the tenants. `folder` is `depth` levels below that.
fn nested_tsdb(folder: &std::path::Path, depth: usize) -> Option<std::path::PathBuf> {
    const MAX_DEPTH: usize = 4;
    if depth > 1 && folder.join("wal").is_dir() {
        return Some(folder.to_owned());
    }
    // File servers keep their snapshots in hidden folders.
    let entries = std::fs::read_dir(folder).ok().filter(|_| depth < MAX_DEPTH)?.flatten();
    let mut visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    visible.find_map(|entry| nested_tsdb(&entry.path(), depth + 1))
}

/// The settings of all tenants.
pub(crate) struct Tenants {
    pub(crate) flags: TenantFlags,
    /// The address of this receiver in the hashrings, if these decide which tenants it stores.
    pub(crate) own_endpoint: Option<String>,
    hashrings: Watched<Vec<Hashring>>,
    limits: Watched<LimitsFile>,
    metrics: Metrics,
}

impl Tenants {
    pub(crate) fn new(flags: TenantFlags, metrics: Metrics) -> Result<Self, farview_config::Error> {
        let hashrings = Watched::new(&flags.hashrings, &metrics.hashrings)?;
        let limits = Watched::new(&flags.limits, &metrics.limits)?;
        let this = Self { flags, own_endpoint: None, hashrings, limits, metrics };
        this.export_limits();
        Ok(this)
    }

    /// Reloads the files until it is dropped.
    pub(crate) async fn watch(&self) {
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            self.hashrings.reload(&self.flags.hashrings);
            if self.limits.reload(&self.flags.limits) {
                self.export_limits();
            }
        }
    }

    fn export_limits(&self) {
        self.metrics.series_limit.clear();
        let file = self.limits.content.load();
        for tenant in
            file.write.tenants.keys().map(String::as_str).filter(|name| check_tenant(name).is_ok()).chain([""])
        {
            let limit = i64::try_from(self.limits(tenant).head_series).unwrap_or(0);
            self.metrics.series_limit.get_or_create(&[("tenant", tenant.to_owned())]).set(limit);
        }
    }

    /// Returns the tenant of a request that names `tenant`, which may be empty.
    pub(crate) fn or_default(&self, tenant: &str) -> Result<String, Refusal> {
        let tenant = if tenant.is_empty() { &self.flags.default_tenant } else { tenant };
        check_tenant(tenant).map(|()| tenant.to_owned()).map_err(Refusal::invalid)
    }

    /// Returns the tenant of a request with these headers.
    pub(crate) fn of_request(&self, headers: &HeaderMap) -> Result<String, Refusal> {
        let name = headers.get(&self.flags.header).map_or(&[][..], |value| value.as_bytes());
        self.or_default(std::str::from_utf8(name).map_err(|_| Refusal::invalid("the tenant is not valid UTF-8"))?)
    }

    /// Returns the folders in which a receiver of Thanos keeps its tenants, with the labels that it gives to their blocks.
    pub(crate) fn tsdbs(&self, path: &std::path::Path) -> Vec<(std::path::PathBuf, Labels)> {
        let tsdb = |entry: std::fs::DirEntry| {
            let tenant = entry.file_name().into_string().ok().filter(|name| {
                if name == "bucket" { entry.path().join("wal").exists() } else { entry.path().is_dir() }
            })?;
            let labels = self
                .external_labels(&tenant)
                .unwrap_or_else(|_| Labels::from_pairs([(&self.flags.label_name, &tenant)]));
            Some((entry.path(), labels.with(&Labels::from_pairs(self.flags.labels.iter().cloned()))))
        };
        std::fs::read_dir(path).into_iter().flatten().flatten().filter_map(tsdb).collect()
    }

    /// Fails at the first start on a volume of Thanos if a tenant there would get labels from a hashring that Thanos has not given it, or has a
    /// slash in its name.
    pub(crate) fn check_takeover(&self, path: &std::path::Path) -> anyhow::Result<()> {
        if farview_member::has_used(path) {
            return Ok(());
        }
        if let Some(folder) = nested_tsdb(path, 0) {
            anyhow::bail!(
                "{} cannot be taken over, because the name of a tenant must not have a slash; rename the tenant in its senders, and move \
                 the folder to the new name",
                folder.display()
            );
        }
        let hashrings = self.hashrings.content.load();
        let folders =
            std::fs::read_dir(path).into_iter().flatten().flatten().filter(|entry| entry.path().join("wal").exists());
        for tenant in folders.filter_map(|entry| entry.file_name().into_string().ok()) {
            if let Some(ring) = with_labels_of(&hashrings, &tenant)
                && !ring.labels.is_empty()
                && !ring.listed.contains(&tenant)
            {
                anyhow::bail!(
                    "the series of the tenant {tenant:?} would get the labels {}, and count twice: Thanos adds the external_labels of a \
                     hashring only for the tenants that it lists by name; remove these labels from --receive.hashrings-file",
                    ring.labels
                );
            }
        }
        Ok(())
    }

    /// Returns the endpoints of the hashring of a tenant.
    pub(crate) fn endpoints_of(&self, tenant: &str) -> Vec<String> {
        let hashrings = self.hashrings.content.load();
        hashrings.iter().find(|ring| ring.has(tenant)).map(|ring| ring.endpoints.clone()).unwrap_or_default()
    }

    /// Returns whether a hashring has endpoints, and none of them is this receiver or a pod of its StatefulSet.
    fn is_elsewhere(&self, ring: &Hashring) -> bool {
        let Some(own) = &self.own_endpoint else { return false };
        let group = stateful_set(own);
        let is_member = |other: &String| other == own || group.is_some() && stateful_set(other) == group;
        !ring.endpoints.is_empty() && !ring.endpoints.iter().any(is_member)
    }

    /// Returns whether a tenant belongs to the receivers of another hashring. These may have another bucket and other labels.
    pub(crate) fn is_of_others(&self, tenant: &str) -> bool {
        let hashrings = self.hashrings.content.load();
        // The address of this receiver may be spelt differently in all hashrings.
        hashrings.iter().find(|ring| ring.has(tenant)).is_some_and(|ring| self.is_elsewhere(ring))
            && hashrings.iter().any(|ring| !self.is_elsewhere(ring))
    }

    /// Returns the endpoints to which this process may pass requests on.
    pub(crate) fn other_endpoints(&self) -> BTreeSet<String> {
        let hashrings = self.hashrings.content.load();
        let others = hashrings.iter().filter(|ring| self.own_endpoint.is_none() || self.is_elsewhere(ring));
        others.flat_map(|ring| &ring.endpoints).cloned().collect()
    }

    pub(crate) fn external_labels(&self, tenant: &str) -> Result<Labels, Refusal> {
        let hashrings = self.hashrings.content.load();
        let own = match with_labels_of(&hashrings, tenant) {
            Some(ring) => ring.labels.clone(),
            None if hashrings.is_empty() => Labels::empty(),
            // The sender keeps its samples until the tenant has been added.
            None => {
                return Err(Refusal::unavailable(format!(
                    "no hashring matches the tenant {tenant:?}; add it to --receive.hashrings-file"
                )));
            }
        };
        Ok(LabelsBuilder::new(&own.with(&self.flags.common_labels())).set(&self.flags.label_name, tenant).build())
    }

    pub(crate) fn limits(&self, tenant: &str) -> Limits {
        let file = self.limits.content.load();
        let limit = |field: fn(&TenantLimits) -> Option<u64>| {
            let own = file.write.tenants.get(tenant).and_then(field);
            own.or(field(&file.write.default)).filter(|limit| *limit > 0).unwrap_or(u64::MAX)
        };
        Limits {
            bytes: limit(|limits| limits.request.size_bytes_limit),
            series: limit(|limits| limits.request.series_limit),
            samples: limit(|limits| limits.request.samples_limit),
            head_series: limit(|limits| limits.head_series_limit),
        }
    }

    /// Returns `write.global.max_concurrency`, if it is set.
    pub(crate) fn max_concurrency(&self) -> Option<usize> {
        Some(self.limits.content.load().write.global.max_concurrency).filter(|limit| *limit > 0)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_tenant_gets_the_labels_of_the_hashring_that_lists_it() {
        let text = r#"[{"hashring": "all"}, {"tenants": ["*"], "tenant_matcher_type": "glob", "external_labels": {"region": "any"}},
            {"tenants": ["a"], "external_labels": {"region": "eu"}}]"#;
        let hashrings: Vec<super::Hashring> = farview_config::yaml::from_str(text, "test").unwrap();
        let region = |tenant| super::with_labels_of(&hashrings, tenant).unwrap().labels.get("region");
        assert_eq!([region("a"), region("b")], [Some("eu"), None]);
    }

    #[test]
    fn the_folder_of_a_tenant_with_a_slash_is_found() {
        let dir = tempfile::tempdir().unwrap();
        for (tenant, is_found) in [("wal", false), (".snapshot/shop", false), ("org/blue", true)] {
            std::fs::create_dir_all(dir.path().join(tenant).join("wal")).unwrap();
            assert_eq!(super::nested_tsdb(dir.path(), 0).is_some(), is_found, "{tenant}");
        }
    }
}
