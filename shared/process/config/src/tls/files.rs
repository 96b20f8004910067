//! Building rustls configurations from files.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, NamedGroup, RootCertStore, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde::Deserialize;

use super::trusted::{Trusted, parsed};
use super::verify::{ClientVerifier, ServerVerifier};
use crate::{Error, Secret};

/// The minimum TLS version. TLS 1.0 and 1.1 are insecure and not supported; configurations that ask for them get 1.2.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2.
    V1_2,
    /// TLS 1.3.
    #[default]
    V1_3,
}

impl TlsVersion {
    fn and_above(self) -> &'static [&'static SupportedProtocolVersion] {
        match self {
            Self::V1_2 => rustls::ALL_VERSIONS,
            Self::V1_3 => TLS13_ONLY,
        }
    }
}

static TLS12_ONLY: &[&SupportedProtocolVersion] = &[&rustls::version::TLS12];
static TLS13_ONLY: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13];

/// A certificate or key in PEM format.
#[derive(Debug, Clone)]
pub enum Pem {
    /// In a file, which is watched for changes.
    File(PathBuf),
    /// Inline in the configuration.
    Text(Secret),
}

impl Default for Pem {
    fn default() -> Self {
        Self::File(PathBuf::new())
    }
}

impl From<PathBuf> for Pem {
    fn from(path: PathBuf) -> Self {
        Self::File(path)
    }
}

impl std::fmt::Display for Pem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Text(_) => f.write_str("inline PEM data"),
        }
    }
}

impl Pem {
    pub(super) fn file(&self) -> Option<&PathBuf> {
        match self {
            Self::File(path) => Some(path),
            Self::Text(_) => None,
        }
    }

    fn read(&self) -> Result<Vec<u8>, Error> {
        match self {
            Self::File(path) => {
                let text = crate::read_text(path).map_err(|reason| Error::Read { path: path.clone(), reason })?;
                Ok(text.into_bytes())
            }
            Self::Text(text) => Ok(text.expose().as_bytes().to_vec()),
        }
    }

    /// Reads all certificates. Returns an error if there are none.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, Error> {
        let certificates = CertificateDer::pem_slice_iter(&self.read()?).collect::<Result<Vec<_>, _>>();
        let certificates = certificates.map_err(|e| tls(self, e))?;
        if certificates.is_empty() { Err(tls(self, "contains no certificate in PEM format")) } else { Ok(certificates) }
    }
}

/// The client authentication policy of a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// No client certificate is requested.
    #[default]
    None,
    /// A certificate is required, but not verified.
    RequireAny,
    /// A certificate is optional, but must be signed by the CA if given.
    VerifyIfGiven,
    /// A certificate signed by the CA is required.
    RequireAndVerify,
}

/// TLS files and settings of a server.
#[derive(Debug, Clone, Default)]
pub struct TlsServerFiles {
    /// Certificate chain.
    pub cert: Pem,
    /// Private key of the first certificate.
    pub key: Pem,
    /// CA certificates for verifying clients.
    pub client_ca: Option<Pem>,
    /// The client authentication policy. Policies that verify certificates need `client_ca`.
    pub client_auth: ClientAuth,
    /// Subject alternative names, one of which a client certificate must have; empty to allow any.
    pub client_names: Vec<String>,
    /// Minimum TLS version.
    pub min_version: TlsVersion,
    /// Whether TLS 1.2 is also the maximum version.
    pub only_1_2: bool,
    /// IANA names of the TLS 1.2 cipher suites; empty for the defaults of rustls. TLS 1.3 suites are always enabled, as in Go.
    pub ciphers: Vec<String>,
    /// Curves by their names in Go (`X25519`, `CurveP256`); empty for the defaults of rustls.
    pub curves: Vec<String>,
    /// ALPN protocols to offer, in order of preference (`h2`, `http/1.1`).
    pub alpn: Vec<Vec<u8>>,
}

/// TLS files and settings of a client.
#[derive(Debug, Clone, Default)]
pub struct TlsClientFiles {
    /// CA certificates for verifying servers, in PEM format. The default is the CAs of the system.
    pub ca: Option<Pem>,
    /// Certificate chain of the client, in PEM format. Requires `key`.
    pub cert: Option<Pem>,
    /// Private key of the first certificate, in PEM format.
    pub key: Option<Pem>,
    /// The expected name in the server's certificate, if it differs from the host in the URL. Only for HTTP clients:
    /// code that opens connections itself passes the expected name to rustls.
    pub server_name: Option<String>,
    /// Disables verification of the server's certificate. Insecure; intended for tests.
    pub skip_verify: bool,
    /// Accepts a certificate of the CAs for any name.
    pub any_name: bool,
    /// Minimum TLS version.
    pub min_version: TlsVersion,
    /// Whether TLS 1.2 is also the maximum version.
    pub only_1_2: bool,
    /// ALPN protocols to offer, in order of preference.
    pub alpn: Vec<Vec<u8>>,
}

/// The section `tls_config` of a client's configuration, as in Prometheus and Thanos.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsClientSection {
    ca_file: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    ca: Option<Secret>,
    cert: Option<Secret>,
    key: Option<Secret>,
    /// The expected name in the server's certificate, if it differs from the host in the URL.
    pub server_name: Option<String>,
    insecure_skip_verify: bool,
    min_version: Option<VersionName>,
    max_version: Option<VersionName>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum VersionName {
    Tls10,
    Tls11,
    Tls12,
    Tls13,
}

impl TlsClientSection {
    /// Returns the files and settings for an HTTP client that offers the ALPN protocol `alpn`.
    pub fn files(&self, alpn: &[u8]) -> TlsClientFiles {
        let pem =
            |text: &Option<Secret>, file: &Option<PathBuf>| text.clone().map(Pem::Text).or(file.clone().map(Pem::File));
        TlsClientFiles {
            ca: pem(&self.ca, &self.ca_file),
            cert: pem(&self.cert, &self.cert_file),
            key: pem(&self.key, &self.key_file),
            server_name: self.server_name.clone(),
            skip_verify: self.insecure_skip_verify,
            any_name: false,
            min_version: if self.min_version == Some(VersionName::Tls13) { TlsVersion::V1_3 } else { TlsVersion::V1_2 },
            only_1_2: self.max_version.is_some_and(|version| version != VersionName::Tls13),
            alpn: vec![alpn.to_vec()],
        }
    }
}

impl TlsServerFiles {
    /// Returns the server settings for a group of flags: `None` if neither certificate nor key is given, and an error
    /// if only one of them is. If a client CA is given, client certificates are required. `flag` is the common prefix
    /// of the flags, for messages.
    pub fn from_pair(
        flag: &str,
        cert: Option<&PathBuf>,
        key: Option<&PathBuf>,
        client_ca: Option<&PathBuf>,
    ) -> Result<Option<Self>, Error> {
        match (cert, key) {
            (Some(cert), Some(key)) => Ok(Some(Self {
                cert: cert.clone().into(),
                key: key.clone().into(),
                client_auth: if client_ca.is_some() { ClientAuth::RequireAndVerify } else { ClientAuth::None },
                client_ca: client_ca.cloned().map(Pem::from),
                ..Self::default()
            })),
            (None, None) if client_ca.is_some() => {
                Err(Error::Inconsistent(format!("--{flag}-client-ca needs --{flag}-cert and --{flag}-key")))
            }
            (None, None) => Ok(None),
            _ => Err(Error::Inconsistent(format!("--{flag}-cert and --{flag}-key must be given together"))),
        }
    }

    /// Reads the files and checks that they match.
    pub fn load(&self) -> Result<ServerConfig, Error> {
        let provider = Arc::new(self.provider()?);
        let versions = if self.only_1_2 { TLS12_ONLY } else { self.min_version.and_above() };
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(versions)
            .map_err(|e| tls("TLS versions", e))?;
        let (authorities, trusted) = match (self.client_auth, &self.client_ca) {
            (ClientAuth::None | ClientAuth::RequireAny, _) => (None, Trusted::default()),
            (_, Some(ca)) => {
                let certificates = ca.certificates()?;
                let roots = Arc::new(roots(ca, &certificates)?);
                let verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider));
                (Some(verifier.build().map_err(|e| tls(ca, e))?), Trusted(certificates))
            }
            (_, None) => return Err(tls("client authentication", "needs a client CA")),
        };
        let builder = match self.client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            auth => builder.with_client_cert_verifier(Arc::new(ClientVerifier {
                provider,
                mandatory: auth != ClientAuth::VerifyIfGiven,
                authorities,
                trusted,
                names: self.client_names.clone(),
            })),
        };
        let mut config = builder.with_cert_resolver(pair(&self.cert, &self.key)?);
        config.alpn_protocols.clone_from(&self.alpn);
        Ok(config)
    }

    pub(super) fn files(&self) -> Vec<PathBuf> {
        let all = [Some(&self.cert), Some(&self.key), self.client_ca.as_ref()];
        all.into_iter().flatten().filter_map(Pem::file).cloned().collect()
    }

    fn provider(&self) -> Result<CryptoProvider, Error> {
        let mut provider = aws_lc_rs::default_provider();
        if !self.ciphers.is_empty() {
            let keep = |s: &SupportedCipherSuite| {
                s.tls13().is_some() || s.suite().as_str().is_some_and(|name| self.ciphers.iter().any(|c| c == name))
            };
            let known = |name: &str| aws_lc_rs::ALL_CIPHER_SUITES.iter().any(|s| iana(s) == name);
            warn_of_unknown("cipher suite", self.ciphers.iter().filter(|name| !known(name)));
            provider.cipher_suites.retain(keep);
        }
        if !self.curves.is_empty() {
            let wanted: Vec<NamedGroup> = self.curves.iter().filter_map(|c| curve(c)).collect();
            warn_of_unknown("curve", self.curves.iter().filter(|name| curve(name).is_none()));
            provider.kx_groups.retain(|g| wanted.contains(&g.name()));
            if provider.kx_groups.is_empty() {
                return Err(tls(
                    "TLS curves",
                    "none of the curves is supported, valid are X25519, CurveP256, CurveP384",
                ));
            }
        }
        Ok(provider)
    }
}

impl TlsClientFiles {
    /// Reads the files and checks that they match.
    pub fn load(&self) -> Result<ClientConfig, Error> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(if self.only_1_2 { TLS12_ONLY } else { self.min_version.and_above() })
            .map_err(|e| tls("TLS versions", e))?;
        let name = self.server_name.clone().map(|name| ServerName::try_from(name.clone()).map_err(|e| tls(name, e)));
        let (authorities, trusted) = if self.skip_verify {
            (None, Trusted::default())
        } else {
            let (roots, certificates) = match &self.ca {
                Some(ca) => {
                    let certificates = ca.certificates()?;
                    (roots(ca, &certificates)?, certificates)
                }
                None => (system_roots(), Vec::new()),
            };
            let authorities = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
            let authorities = authorities.build().map_err(|e| tls("the certificates of authorities", e))?;
            (Some(authorities), Trusted(certificates))
        };
        let verifier =
            ServerVerifier { provider, name: name.transpose()?, any_name: self.any_name, authorities, trusted };
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => builder.with_client_cert_resolver(pair(cert, key)?),
            (None, None) => builder.with_no_client_auth(),
            _ => return Err(Error::Inconsistent("a client certificate and its key must be given together".to_owned())),
        };
        config.alpn_protocols.clone_from(&self.alpn);
        Ok(config)
    }

    pub(super) fn files(&self) -> Vec<PathBuf> {
        [self.ca.as_ref(), self.cert.as_ref(), self.key.as_ref()]
            .into_iter()
            .flatten()
            .filter_map(Pem::file)
            .cloned()
            .collect()
    }
}

pub(super) fn tls(what: impl ToString, reason: impl ToString) -> Error {
    Error::Tls { what: what.to_string(), reason: reason.to_string() }
}

/// Reads a certificate and its key. rustls would compare them too, but it cannot read X.509 version 1.
fn pair(cert: &Pem, key: &Pem) -> Result<Arc<SingleCertAndKey>, Error> {
    let chain = cert.certificates()?;
    let private = PrivateKeyDer::from_pem_slice(&key.read()?).map_err(|e| tls(key, e))?;
    let signer = aws_lc_rs::sign::any_supported_type(&private).map_err(|e| tls(key, e))?;
    let first = chain.first().map(parsed).transpose().map_err(|e| tls(cert, e))?;
    if first.zip(signer.public_key()).is_some_and(|(first, public)| first.public_key().raw != public.as_ref()) {
        return Err(tls(cert, rustls::Error::from(rustls::InconsistentKeys::KeyMismatch)));
    }
    Ok(Arc::new(CertifiedKey::new(chain, signer).into()))
}

fn roots(ca: &Pem, certificates: &[CertificateDer<'static>]) -> Result<RootCertStore, Error> {
    let mut store = RootCertStore::empty();
    for certificate in certificates {
        store.add(certificate.clone()).map_err(|e| tls(ca, e))?;
    }
    Ok(store)
}

/// Returns the CA certificates of the system. Invalid ones are skipped, so that a single broken file does not prevent connections.
fn system_roots() -> RootCertStore {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    store
}

fn iana(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replacen("TLS13_", "TLS_", 1)
}

fn curve(name: &str) -> Option<NamedGroup> {
    Some(match name {
        "X25519" => NamedGroup::X25519,
        "CurveP256" | "P256" => NamedGroup::secp256r1,
        "CurveP384" | "P384" => NamedGroup::secp384r1,
        "X25519MLKEM768" => NamedGroup::X25519MLKEM768,
        _ => return None,
    })
}

/// Logs a warning for unsupported names. They are ignored because manifests list everything that Go supports, including
/// options that are too weak for rustls.
fn warn_of_unknown<'a>(what: &str, names: impl Iterator<Item = &'a String>) {
    for name in names {
        tracing::warn!(name, "unsupported {what}, ignoring it");
    }
}
