//! The configured endpoints, from flags and from files that are reloaded, with their client settings.

use crate::config::EndpointFlags;
use crate::ledger::{Member, Name};
use anyhow::Context;
use farview_bootstrap::GrpcClientFlags;
use farview_channels::{ClientSettings, ClientTls, ClientTlsConfig};
use farview_config::tls::TlsVersion;
use farview_discovery::{
    Address, ClientConfig, Compression, Discovery, EndpointEntry, EndpointFile, FileSd, FileStatus,
};
use farview_discovery::{Scheme, Target, TlsConfig, WatchedFiles};
use farview_model::error::with_causes;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Settings of a configured endpoint.
#[derive(Clone, Default)]
struct EndpointSettings {
    strict: bool,
    group: bool,
    /// `None` uses the settings of the flags.
    tls: Option<Tls>,
    /// `None` uses `--grpc-compression`.
    compression: Option<Compression>,
}

impl EndpointSettings {
    fn has_client_settings(&self) -> bool {
        self.tls.is_some() || self.compression.is_some()
    }
}

/// A TLS client, or `None` for plain text.
type Tls = Option<Arc<ClientTls>>;

type SettingsByTarget = BTreeMap<Target, EndpointSettings>;

/// All configured endpoints. Files are followed until this value is dropped.
pub(crate) struct ConfiguredEndpoints {
    discovery: Discovery,
    /// Endpoints from flags. They do not change.
    from_flags: SettingsByTarget,
    /// All current endpoints, including those from files.
    current: RwLock<SettingsByTarget>,
    /// Whether any endpoint is strict, a group, or has its own client settings.
    has_special: AtomicBool,
    default_tls: Tls,
    clients: Clients,
    endpoint_file: Option<WatchedFiles<EndpointFile>>,
    target_files: Option<WatchedFiles<FileSd>>,
}

impl ConfiguredEndpoints {
    /// Reads flags and files, and starts to follow the files. `neighbours` are services in the same process. Must be
    /// called in a tokio runtime.
    ///
    /// # Errors
    /// If an address or a file is invalid.
    pub(crate) fn start(
        flags: &EndpointFlags,
        neighbours: &[SocketAddr],
        discovery: Discovery,
        by_flags: FlagTls,
    ) -> anyhow::Result<Arc<Self>> {
        let mut from_flags = SettingsByTarget::new();
        for address in neighbours {
            let settings = EndpointSettings { strict: true, tls: Some(None), ..EndpointSettings::default() };
            from_flags.insert(address.to_string().parse()?, settings);
        }
        for text in &flags.endpoints {
            from_flags.insert(text.parse().with_context(|| format!("--endpoint={text}"))?, EndpointSettings::default());
        }
        for (texts, strict) in [(&flags.groups, false), (&flags.strict_groups, true)] {
            for text in texts {
                let target = text.parse().with_context(|| format!("--endpoint-group={text}"))?;
                from_flags.insert(
                    group_target(target)?,
                    EndpointSettings { strict, group: true, ..EndpointSettings::default() },
                );
            }
        }
        for text in &flags.strict {
            let target = text.parse::<Target>().with_context(|| format!("--endpoint-strict={text}"))?;
            if target.is_dynamic() {
                anyhow::bail!(
                    "--endpoint-strict={text}: a strict endpoint is a fixed host:port, not a DNS name to look up"
                );
            }
            from_flags.insert(target, EndpointSettings { strict: true, ..EndpointSettings::default() });
        }
        let default_tls = by_flags.default.clone();
        let clients = Clients { by_flags, cache: Mutex::default() };
        let endpoint_file = match flags.file.path() {
            Some(path) => Some(EndpointFile::watch(path.to_owned(), flags.reload_interval.into())?),
            None => None,
        };
        if endpoint_file.is_none()
            && let Some(text) = flags.file.read()?
        {
            let file = EndpointFile::parse(text.expose(), Path::new(&flags.file.origin()))?;
            clients.inherit(&mut from_flags, &file)?;
            from_flags.extend(from_file(&file, &clients)?);
        }
        let target_files = match flags.sd_files.is_empty() {
            true => None,
            false => Some(FileSd::watch(&flags.sd_files, flags.sd_interval.into())?),
        };
        let current = RwLock::new(from_flags.clone());
        let has_special = AtomicBool::new(false);
        let this =
            Self { discovery, from_flags, current, has_special, default_tls, clients, endpoint_file, target_files };
        this.apply()?;
        let this = Arc::new(this);
        Self::follow(&this);
        Ok(this)
    }

    /// Applies the current content of the files.
    fn apply(&self) -> anyhow::Result<()> {
        let mut current = SettingsByTarget::new();
        let mut from_flags = self.from_flags.clone();
        if let Some(files) = &self.target_files {
            current.extend(files.get().targets().into_iter().map(|target| (target, EndpointSettings::default())));
        }
        if let Some(file) = &self.endpoint_file {
            let file = file.get();
            self.clients.inherit(&mut current, &file)?;
            self.clients.inherit(&mut from_flags, &file)?;
            current.extend(from_file(&file, &self.clients)?);
        }
        // The settings of flags take precedence over those of files.
        current.extend(from_flags);
        let targets: Vec<Target> = current.keys().cloned().collect();
        let special =
            current.values().any(|settings| settings.strict || settings.group || settings.has_client_settings());
        *self.current.write() = current;
        self.has_special.store(special, Ordering::Relaxed);
        self.discovery.set_targets(targets);
        Ok(())
    }

    fn follow(this: &Arc<Self>) {
        let mut endpoints = this.endpoint_file.as_ref().map(WatchedFiles::watch);
        let mut targets = this.target_files.as_ref().map(WatchedFiles::watch);
        if endpoints.is_none() && targets.is_none() {
            return;
        }
        let this = Arc::downgrade(this);
        tokio::spawn(async move {
            loop {
                let changed = tokio::select! {
                    changed = changed(&mut endpoints) => changed,
                    changed = changed(&mut targets) => changed,
                };
                let Some(this) = changed.then(|| this.upgrade()).flatten() else { return };
                if let Err(error) = this.apply() {
                    tracing::warn!(
                        error = with_causes(error.as_ref()),
                        "the endpoint file is invalid, the previous endpoints stay in use"
                    );
                }
            }
        });
    }

    /// Returns the discovery of the addresses.
    pub(crate) fn discovery(&self) -> &Discovery {
        &self.discovery
    }

    /// Returns the number of configured addresses and DNS names.
    pub(crate) fn count(&self) -> usize {
        self.current.read().len()
    }

    fn settings_of(&self, address: &Address) -> Option<(Target, EndpointSettings)> {
        // Every query calls this for every endpoint. The flag avoids the lookup if no endpoint has settings of its own.
        if !self.has_special.load(Ordering::Relaxed) {
            return None;
        }
        let targets = self.discovery.targets_of(address);
        let current = self.current.read();
        let matching =
            targets.into_iter().filter_map(|target| current.get(&target).map(|settings| (target, settings.clone())));
        // An address may be configured more than once. The entry with special settings takes precedence.
        matching.max_by_key(|(_, settings)| (settings.group, settings.strict, settings.has_client_settings()))
    }

    /// Returns whether an endpoint is strict, and the name of its group if it has one.
    pub(crate) fn strict_and_group(&self, address: &Address) -> (bool, Option<String>) {
        let settings = self.settings_of(address);
        settings
            .map_or((false, None), |(target, settings)| (settings.strict, settings.group.then(|| group_name(&target))))
    }

    /// Returns the name of the endpoint's group, if it has one. All members of a group hold the same data.
    pub(crate) fn group_of(&self, address: &Address) -> Option<String> {
        self.strict_and_group(address).1
    }

    /// Returns all configured addresses and DNS names. `member` returns the state of an address.
    pub(crate) fn names(&self, member: impl Fn(&Address) -> Member) -> Vec<Name> {
        let targets = self.discovery.targets();
        let current = self.current.read();
        let names = targets.into_iter().map(|status| {
            let (strict, group) = current.get(&status.target).map_or((false, false), |own| (own.strict, own.group));
            let members = status.addresses.iter().map(&member).collect();
            Name { name: status.target.to_string(), members, strict, group, last_answer: status.last_answer }
        });
        names.collect()
    }

    /// Returns the client settings for an address.
    pub(crate) fn client(&self, address: &Address) -> ClientSettings {
        let settings = self.settings_of(address).map(|(_, settings)| settings).unwrap_or_default();
        ClientSettings {
            tls: settings.tls.unwrap_or_else(|| self.default_tls.clone()),
            snappy: settings.compression.map(|compression| compression == Compression::Snappy),
        }
    }

    /// Returns the status of the files that are followed, by their flags.
    pub(crate) fn files(&self) -> Vec<(&'static str, FileStatus)> {
        let endpoints = self.endpoint_file.as_ref().map(|file| ("--endpoint.sd-config-file", file.status()));
        let targets = self.target_files.as_ref().map(|files| {
            let mut status = files.status();
            let problems: Vec<_> = files.get().problems.values().cloned().collect();
            if !problems.is_empty() {
                status.error = Some(problems.join("; "));
            }
            ("--store.sd-files", status)
        });
        endpoints.into_iter().chain(targets).collect()
    }
}

async fn changed<T>(watch: &mut Option<tokio::sync::watch::Receiver<Arc<T>>>) -> bool {
    match watch {
        Some(watch) => watch.changed().await.is_ok(),
        None => std::future::pending().await,
    }
}

fn group_name(target: &Target) -> String {
    format!("group {target}")
}

/// Adds the prefix `dns+` to the name of a group if it has none: a group is a DNS name with several addresses, and
/// Thanos accepts it with and without a prefix.
fn group_target(target: Target) -> anyhow::Result<Target> {
    let is_name = target.host().parse::<std::net::IpAddr>().is_err();
    Ok(if target.scheme() == Scheme::Static && is_name { format!("dns+{target}").parse()? } else { target })
}

fn from_file(file: &EndpointFile, clients: &Clients) -> anyhow::Result<SettingsByTarget> {
    let settings = |entry: &EndpointEntry| {
        let target = entry.address.clone();
        let client = file.client_config(entry);
        let tls = clients.client_for(&client).with_context(|| format!("endpoint {target}"))?;
        let target = if entry.group { group_target(target)? } else { target };
        let compression = client.compression;
        Ok((target, EndpointSettings { strict: entry.strict, group: entry.group, tls, compression }))
    };
    file.endpoints.iter().map(settings).collect()
}

/// TLS settings from flags.
#[derive(Clone, Default)]
pub(crate) struct FlagTls {
    /// The default client. `None` without `--grpc-client-tls-secure`.
    pub(crate) default: Tls,
    /// The settings, also if TLS is not the default.
    pub(crate) settings: ClientTlsConfig,
}

impl FlagTls {
    /// Reads the TLS files, if TLS is the default.
    ///
    /// # Errors
    /// If the files cannot be used.
    pub(crate) fn new(flags: &GrpcClientFlags) -> anyhow::Result<Self> {
        let settings = farview_siblings::client_tls(flags);
        let default = flags.secure.then(|| ClientTls::new(settings.clone()).context("--grpc-client-tls-*"));
        Ok(Self { default: default.transpose()?.map(Arc::new), settings })
    }
}

/// TLS clients. Endpoints with the same settings share a client, which is also kept when the file is reloaded.
struct Clients {
    by_flags: FlagTls,
    cache: Mutex<Vec<(ClientConfig, Tls)>>,
}

impl Clients {
    /// Applies the default client settings of a file to endpoints without their own.
    fn inherit(&self, endpoints: &mut SettingsByTarget, file: &EndpointFile) -> anyhow::Result<()> {
        let default = self.client_for(&file.default_client_config).context("default_client_config")?;
        for settings in endpoints.values_mut() {
            if settings.tls.is_none() {
                settings.tls.clone_from(&default);
            }
            settings.compression = settings.compression.or(file.default_client_config.compression);
        }
        Ok(())
    }

    /// Returns the TLS client for these settings, or `None` to use that of the flags.
    fn client_for(&self, config: &ClientConfig) -> anyhow::Result<Option<Tls>> {
        let TlsConfig { insecure_skip_verify, cert_file, key_file, ca_file, min_version, .. } =
            config.tls_config.clone();
        let flags = &self.by_flags;
        match config.speaks_tls() {
            Some(false) => return Ok(Some(None)),
            None if flags.default.is_none() || (config.server_name.is_none() && min_version.is_none()) => {
                return Ok(None);
            }
            Some(true) | None => {}
        }
        let mut cache = self.cache.lock();
        if let Some((_, tls)) = cache.iter().find(|(known, _)| known == config) {
            return Ok(Some(tls.clone()));
        }
        let below = flags.settings.clone();
        let tls = ClientTlsConfig {
            ca_file: ca_file.or(below.ca_file),
            cert_file: cert_file.or(below.cert_file),
            key_file: key_file.or(below.key_file),
            server_name: config.server_name.clone().or(below.server_name),
            insecure_skip_verify: insecure_skip_verify.unwrap_or(below.insecure_skip_verify),
            min_version: match min_version.as_deref() {
                Some("1.3" | "TLS13") => TlsVersion::V1_3,
                Some(_) => TlsVersion::V1_2,
                None if flags.default.is_some() => below.min_version,
                None => TlsVersion::V1_2,
            },
            ..below
        };
        let tls = Some(Arc::new(ClientTls::new(tls).context("tls_config")?));
        cache.push((config.clone(), tls.clone()));
        Ok(Some(tls))
    }
}
