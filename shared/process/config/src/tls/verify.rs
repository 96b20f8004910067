//! The verifiers for the certificates of servers and clients. They accept what rustls or [`Trusted`] accepts.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{
    CryptoProvider, verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key,
};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{X509Certificate, X509Version};

use super::trusted::{Peer, Trusted, is_signature_of, parsed};

/// Verifies the certificate of a server. rustls checks separately that the peer owns the private key.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) provider: Arc<CryptoProvider>,
    /// The expected name, if it differs from the one that the client connects to.
    pub(super) name: Option<ServerName<'static>>,
    /// Whether the name in the certificate is ignored.
    pub(super) any_name: bool,
    /// Verifies certificates signed by a CA. `None` accepts any certificate.
    pub(super) authorities: Option<Arc<WebPkiServerVerifier>>,
    pub(super) trusted: Trusted,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        dialled: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(authorities) = &self.authorities else { return Ok(ServerCertVerified::assertion()) };
        let name = self.name.as_ref().unwrap_or(dialled);
        // rustls checks the name after the chain.
        let verified = match self.trusted.accepts(Peer::Server, certificate, chain, now, &self.provider)? {
            true => verify_server_name(&ParsedCertificate::try_from(certificate)?, name),
            false => {
                self.trusted.check_authorities(certificate, chain, now, &self.provider)?;
                authorities.verify_server_cert(certificate, chain, name, ocsp, now).map(drop)
            }
        };
        match verified {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if self.any_name => Ok(()),
            verified => verified,
        }
        .map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, signature, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, signature, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies the certificates of clients.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) provider: Arc<CryptoProvider>,
    /// Whether a client certificate is required.
    pub(super) mandatory: bool,
    /// Verifies certificates signed by a CA. `None` accepts any certificate.
    pub(super) authorities: Option<Arc<dyn ClientCertVerifier>>,
    pub(super) trusted: Trusted,
    /// Subject alternative names, one of which the certificate must have; empty to allow any.
    pub(super) names: Vec<String>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.authorities.as_ref().map_or(&[], |authorities| authorities.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(authorities) = &self.authorities
            && !self.trusted.accepts(Peer::Client, certificate, chain, now, &self.provider)?
        {
            authorities.verify_client_cert(certificate, chain, now)?;
            self.trusted.check_authorities(certificate, chain, now, &self.provider)?;
        }
        if self.names.is_empty() || names(&parsed(certificate)?).iter().any(|name| self.names.contains(name)) {
            return Ok(ClientCertVerified::assertion());
        }
        Err(CertificateError::ApplicationVerificationFailure.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let supported = &self.provider.signature_verification_algorithms;
        let Some(certificate) = of_version_1(cert) else {
            return verify_tls12_signature(message, cert, signature, supported);
        };
        let mut of_scheme = supported.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
        let is_valid =
            of_scheme.any(|(_, algorithms)| is_signature_of(&certificate, algorithms, message, signature.signature()));
        is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let supported = &self.provider.signature_verification_algorithms;
        match of_version_1(cert) {
            Some(old) => {
                verify_tls13_signature_with_raw_key(message, &old.public_key().raw.into(), signature, supported)
            }
            None => verify_tls13_signature(message, cert, signature, supported),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Returns a certificate if it has X.509 version 1, which rustls cannot read.
fn of_version_1<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    parsed(certificate).ok().filter(|parsed| parsed.version() == X509Version::V1)
}

/// Returns the subject alternative names of a certificate: DNS names, email addresses, IP addresses and URIs.
fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return Vec::new() };
    let name = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) | GeneralName::RFC822Name(name) | GeneralName::URI(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(ip) => match <[u8; 4]>::try_from(*ip) {
            Ok(ip) => Some(std::net::Ipv4Addr::from(ip).to_string()),
            Err(_) => <[u8; 16]>::try_from(*ip).ok().map(|ip| std::net::Ipv6Addr::from(ip).to_string()),
        },
        _ => None,
    };
    extension.value.general_names.iter().filter_map(name).collect()
}
