//! Accepts the certificates that Go, curl and OpenSSL accept, and that rustls refuses for their format.
//!
//! These have X.509 version 1, or are marked as an authority. `openssl x509 -req` creates the first kind, and `openssl req -x509` the second.
//! A query service of Thanos with such a certificate would leave out a server that refuses it, without a warning.
//!
//! All other certificates are left to rustls. So is a chain with anything that is not checked here, such as name constraints. In turn,
//! rustls accepts two things that the others refuse: an expired root, and an authority that may not sign certificates.

use rustls::crypto::CryptoProvider;
use rustls::sign::public_key_to_spki;
use rustls::{CertificateError, Error};
use rustls_pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Extension, X509Version};

/// Maximum number of authorities between a certificate and a trusted one.
const MAX_INTERMEDIATES: usize = 6;

/// The side of a connection that presents a certificate.
#[derive(Debug, Clone, Copy)]
pub(super) enum Peer {
    Client,
    Server,
}

/// The certificates in the configured list of authorities.
#[derive(Debug, Default)]
pub(super) struct Trusted(pub(super) Vec<CertificateDer<'static>>);

impl Trusted {
    /// Returns whether a certificate is in the list, or has an unusual format and a chain that leads to the list. Returns an error if one of
    /// these certificates has expired or is not valid yet.
    pub(super) fn accepts(
        &self,
        peer: Peer,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
        provider: &CryptoProvider,
    ) -> Result<bool, Error> {
        let Ok(mut current) = parsed(certificate) else { return Ok(false) };
        if self.0.iter().any(|trusted| trusted.as_ref() == certificate.as_ref()) {
            return check_times(&current, now).map(|()| true);
        }
        if current.version() == X509Version::V3 && !current.is_ca() {
            return Ok(false);
        }
        for below in 0..=MAX_INTERMEDIATES {
            check_times(&current, now)?;
            if !allows(&current, peer) {
                break;
            }
            let is_issuer =
                |issuer: &X509Certificate<'_>| may_issue(issuer, below) && has_signed(issuer, &current, provider);
            let mut roots = self.0.iter().flat_map(parsed);
            if roots.any(|root| is_issuer(&root) && allows(&root, peer) && check_times(&root, now).is_ok()) {
                return Ok(true);
            }
            let mut intermediates = chain.iter().take(MAX_INTERMEDIATES).flat_map(parsed);
            let Some(issuer) = intermediates.find(|issuer| issuer.is_ca() && is_issuer(issuer)) else { break };
            current = issuer;
        }
        Ok(false)
    }

    /// Checks that a certificate does not depend on an authority that has expired or may not sign certificates. rustls must accept it too.
    pub(super) fn check_authorities(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
        provider: &CryptoProvider,
    ) -> Result<(), Error> {
        let roots = self.0.iter().flat_map(parsed).map(|root| (root, true));
        let mut unused = Vec::from_iter(roots.chain(chain.iter().flat_map(parsed).map(|other| (other, false))));
        let check = |issuer: &X509Certificate<'_>| match may_sign(issuer) {
            true => check_times(issuer, now),
            false => Err(CertificateError::InvalidPurpose.into()),
        };
        let Some(problem) = unused.iter().find_map(|(issuer, _)| check(issuer).err()).filter(|_| !self.0.is_empty())
        else {
            return Ok(());
        };
        unused.retain(|(issuer, _)| check(issuer).is_ok());
        let mut reached = vec![parsed(certificate)?];
        while let Some(current) = reached.pop() {
            for (issuer, is_root) in unused.extract_if(.., |(issuer, _)| has_signed(issuer, &current, provider)) {
                if is_root {
                    return Ok(());
                }
                reached.push(issuer);
            }
        }
        Err(problem)
    }
}

pub(super) fn parsed<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let parsed = x509_parser::parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.1)
}

fn check_times(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), Error> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    match certificate.validity() {
        validity if now < validity.not_before.timestamp() => Err(CertificateError::NotValidYet.into()),
        validity if now > validity.not_after.timestamp() => Err(CertificateError::Expired.into()),
        _ => Ok(()),
    }
}

/// Returns whether the extensions of a certificate allow it in the chain of a peer.
fn allows(certificate: &X509Certificate<'_>, peer: Peer) -> bool {
    let is_allowed = |extension: &X509Extension<'_>| match (extension.parsed_extension(), peer) {
        (ParsedExtension::ExtendedKeyUsage(usage), Peer::Client) => usage.any || usage.client_auth,
        (ParsedExtension::ExtendedKeyUsage(usage), Peer::Server) => usage.any || usage.server_auth,
        (ParsedExtension::NameConstraints(_) | ParsedExtension::ParseError { .. }, _) => false,
        (
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_),
            _,
        ) => true,
        _ => !extension.critical,
    };
    certificate.extensions_map().is_ok() && certificate.extensions().iter().all(is_allowed)
}

/// Returns whether a certificate may sign others, with this number of authorities below it.
fn may_issue(certificate: &X509Certificate<'_>, below: usize) -> bool {
    let is_authority = match certificate.basic_constraints() {
        Ok(Some(basic)) => {
            basic.value.ca && basic.value.path_len_constraint.is_none_or(|limit| below <= limit as usize)
        }
        Ok(None) => certificate.version() == X509Version::V1,
        Err(_) => false,
    };
    is_authority && may_sign(certificate)
}

fn may_sign(certificate: &X509Certificate<'_>) -> bool {
    certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
}

fn has_signed(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>, provider: &CryptoProvider) -> bool {
    let algorithms = provider.signature_verification_algorithms.all;
    issuer.subject().as_raw() == certificate.issuer().as_raw()
        && is_signature_of(issuer, algorithms, certificate.tbs_certificate.as_ref(), &certificate.signature_value.data)
}

/// Returns whether the key of a certificate has signed a message with one of the algorithms.
pub(super) fn is_signature_of(
    certificate: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let info = certificate.public_key();
    let key = &info.subject_public_key.data;
    algorithms.iter().any(|algorithm| {
        public_key_to_spki(&algorithm.public_key_alg_id(), key).as_ref() == info.raw
            && algorithm.verify_signature(key, message, signature).is_ok()
    })
}
