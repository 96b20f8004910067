//! Parsing of the web configuration.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use farview_config::tls::{ClientAuth, Pem, TlsServerFiles, TlsVersion};
use farview_config::{PromDuration, Secret, yaml};
use http::{HeaderName, HeaderValue};
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The format of the file. Unknown keys are errors, because a misspelt `basic_auth_users` would disable authentication.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Document {
    tls_server_config: Tls,
    http_server_config: Http,
    rate_limit: RateLimit,
    basic_auth_users: BTreeMap<String, Secret>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Tls {
    cert: Option<Secret>,
    cert_file: Option<PathBuf>,
    key: Option<Secret>,
    key_file: Option<PathBuf>,
    client_auth_type: String,
    client_ca: Option<Secret>,
    client_ca_file: Option<PathBuf>,
    client_allowed_sans: Vec<String>,
    min_version: String,
    max_version: String,
    cipher_suites: Vec<String>,
    /// Accepted without effect, as in Go since 1.17.
    #[serde(rename = "prefer_server_cipher_suites")]
    _prefer_server_cipher_suites: IgnoredAny,
    curve_preferences: Vec<String>,
}

/// Limits the rate of requests to one per `interval` (0 for no limit), with bursts of up to `burst` requests.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RateLimit {
    interval: PromDuration,
    burst: u32,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Http {
    http2: bool,
    headers: BTreeMap<String, String>,
}

impl Default for Http {
    fn default() -> Self {
        Self { http2: true, headers: BTreeMap::new() }
    }
}

/// The headers that can be set, the same as in the exporter-toolkit.
const HEADERS: [&str; 5] = [
    "content-security-policy",
    "strict-transport-security",
    "x-content-type-options",
    "x-frame-options",
    "x-xss-protection",
];

/// The parsed settings. Referenced files and password hashes have not been checked yet.
pub(super) struct Settings {
    pub(super) tls: Option<TlsServerFiles>,
    /// Headers that are added to every response.
    pub(super) headers: Vec<(HeaderName, HeaderValue)>,
    /// Password hashes by user.
    pub(super) users: BTreeMap<String, Secret>,
    /// The interval between requests and the size of bursts.
    pub(super) rate_limit: Option<(Duration, u32)>,
}

impl Settings {
    /// Parses the content of the file at `path`.
    ///
    /// # Errors
    /// The name of the invalid or unsupported key.
    pub(super) fn parse(text: &str, path: &Path) -> anyhow::Result<Self> {
        let document: Document = yaml::from_str(text, &path.display().to_string())?;
        let alpn = if document.http_server_config.http2 {
            vec![b"h2".to_vec(), b"http/1.1".to_vec()]
        } else {
            vec![b"http/1.1".to_vec()]
        };
        let headers = document.http_server_config.headers.into_iter().filter(|(_, value)| !value.is_empty()).map(
            |(name, value)| {
                let lower = name.to_ascii_lowercase();
                anyhow::ensure!(HEADERS.contains(&lower.as_str()), "http_server_config: header {name:?} cannot be set");
                let value = value.parse().with_context(|| format!("http_server_config: header {name:?}"))?;
                Ok((HeaderName::try_from(lower)?, value))
            },
        );
        Ok(Self {
            headers: headers.collect::<anyhow::Result<_>>()?,
            tls: files(path, document.tls_server_config, alpn)?,
            users: document.basic_auth_users,
            rate_limit: (!document.rate_limit.interval.is_zero())
                .then(|| (document.rate_limit.interval.get(), document.rate_limit.burst)),
        })
    }
}

/// Returns PEM data from a file or inline. As in the exporter-toolkit, paths are relative to the web configuration file.
fn pem(base: &Path, key: &str, file: Option<PathBuf>, text: Option<Secret>) -> anyhow::Result<Option<Pem>> {
    match (file, text) {
        (Some(_), Some(_)) => anyhow::bail!("tls_server_config: {key} and {key}_file are both given, give one of them"),
        (Some(file), None) => Ok(Some(Pem::File(base.join(file)))),
        (None, text) => Ok(text.map(Pem::Text)),
    }
}

/// Returns the TLS settings of a section, or `None` for plain HTTP if it is empty.
fn files(path: &Path, tls: Tls, alpn: Vec<Vec<u8>>) -> anyhow::Result<Option<TlsServerFiles>> {
    let base = path.parent().unwrap_or(Path::new("."));
    let cert = pem(base, "cert", tls.cert_file, tls.cert)?;
    let key = pem(base, "key", tls.key_file, tls.key)?;
    let client_ca = pem(base, "client_ca", tls.client_ca_file, tls.client_ca)?;
    if cert.is_none() && key.is_none() && client_ca.is_none() && tls.client_auth_type.is_empty() {
        return Ok(None);
    }
    let (Some(cert), Some(key)) = (cert, key) else {
        anyhow::bail!("tls_server_config: cert_file and key_file are needed, or cert and key")
    };
    let client_auth = match (tls.client_auth_type.as_str(), &client_ca) {
        // With RequestClientCert, Go requests a certificate without verifying it, which has no effect here.
        ("" | "NoClientCert", None) | ("RequestClientCert", _) => ClientAuth::None,
        ("RequireAnyClientCert", _) => ClientAuth::RequireAny,
        ("VerifyClientCertIfGiven", Some(_)) => ClientAuth::VerifyIfGiven,
        ("RequireAndVerifyClientCert", Some(_)) => ClientAuth::RequireAndVerify,
        ("VerifyClientCertIfGiven" | "RequireAndVerifyClientCert", None) => {
            anyhow::bail!("tls_server_config: client_auth_type {} needs client_ca_file", tls.client_auth_type)
        }
        ("" | "NoClientCert", Some(_)) => {
            anyhow::bail!("tls_server_config: client_ca_file is given but client_auth_type is NoClientCert")
        }
        (other, _) => anyhow::bail!(
            "tls_server_config: client_auth_type {other:?} is not known, valid are NoClientCert, RequestClientCert, \
             RequireAnyClientCert, VerifyClientCertIfGiven, RequireAndVerifyClientCert"
        ),
    };
    if !tls.client_allowed_sans.is_empty() && client_auth == ClientAuth::None {
        anyhow::bail!(
            "tls_server_config: client_allowed_sans needs a client_auth_type that asks for certificates, for example \
             RequireAndVerifyClientCert"
        );
    }
    let min_version = match tls.min_version.as_str() {
        "" | "TLS10" | "TLS11" | "TLS12" => TlsVersion::V1_2,
        "TLS13" => TlsVersion::V1_3,
        other => anyhow::bail!("tls_server_config: min_version {other:?} is not known, for example TLS12"),
    };
    let only_1_2 = match tls.max_version.as_str() {
        "" | "TLS13" => false,
        "TLS12" if min_version == TlsVersion::V1_2 => true,
        "TLS12" => anyhow::bail!("tls_server_config: max_version TLS12 is below min_version TLS13"),
        other => anyhow::bail!("tls_server_config: max_version {other:?} is not supported, valid are TLS12 and TLS13"),
    };
    Ok(Some(TlsServerFiles {
        cert,
        key,
        client_ca,
        client_auth,
        client_names: tls.client_allowed_sans,
        min_version,
        only_1_2,
        ciphers: tls.cipher_suites,
        curves: tls.curve_preferences,
        alpn,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> anyhow::Result<Settings> {
        Settings::parse(text, Path::new("/etc/web.yml"))
    }

    #[test]
    fn all_keys_of_the_exporter_toolkit_are_supported() {
        let text = "
            tls_server_config:
              cert: x
              key_file: server.key
              client_auth_type: RequireAndVerifyClientCert
              client_ca: y
              client_allowed_sans: [a, b]
              min_version: TLS12
              max_version: TLS12
              cipher_suites: [TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384]
              prefer_server_cipher_suites: true
              curve_preferences: [X25519]
            http_server_config: {http2: false, headers: {X-Frame-Options: deny, X-XSS-Protection: }}
            rate_limit: {interval: 1s, burst: 5}
            basic_auth_users: {alice: x}";
        let read = settings(text).unwrap();
        let tls = read.tls.unwrap();
        assert!(
            matches!((&tls.cert, &tls.key), (Pem::Text(_), Pem::File(path)) if path == Path::new("/etc/server.key"))
        );
        assert_eq!((tls.client_names.len(), tls.only_1_2, tls.alpn.len()), (2, true, 1));
        assert_eq!((read.headers.len(), read.users.len()), (1, 1));
        assert_eq!(read.rate_limit, Some((Duration::from_secs(1), 5)));
    }

    #[test]
    fn blank_values_mean_plain_http_without_authentication() {
        let text = "
            tls_server_config: {cert_file: '', key_file: '', client_auth_type: '', client_ca_file: '', min_version: '', cipher_suites: }
            http_server_config: {http2: , headers: }
            rate_limit: {interval: 0s, burst: 0}
            basic_auth_users:";
        let read = settings(text).unwrap();
        assert!(read.tls.is_none() && read.headers.is_empty() && read.users.is_empty() && read.rate_limit.is_none());
        // A user with an empty password hash must not disable authentication.
        assert_eq!(settings("basic_auth_users: {alice: }").unwrap().users.len(), 1);
        for (text, says) in [
            ("tls_server_config: {cert_file: a}", "cert_file and key_file are needed"),
            ("tls_server_config: {cert_file: a, cert: b}", "both given"),
            ("tls_server_config: {cert_file: a, key_file: b, client_allowed_sans: c}", "client_auth_type"),
            ("basic_auth_user: ", "did you mean basic_auth_users?"),
        ] {
            let error = settings(text).map(|_| ()).unwrap_err().to_string();
            assert!(error.contains(says), "{text}: {error}");
        }
    }
}
