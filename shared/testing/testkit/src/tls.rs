//! A certificate authority for tests.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// A certificate authority with its own key.
#[derive(Debug)]
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// A certificate and its private key in PEM format.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The certificate.
    pub cert: String,
    /// The private key.
    pub key: String,
}

impl Authority {
    /// Creates a certificate authority with a new key.
    ///
    /// # Errors
    /// Fails if the key cannot be generated.
    pub fn new() -> anyhow::Result<Self> {
        let mut params = CertificateParams::new(Vec::new())?;
        // OpenSSL treats a certificate as self-signed if its subject and issuer have the same name, so the authority needs a name.
        params.distinguished_name.push(DnType::CommonName, "authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ok(Self { issuer: CertifiedIssuer::self_signed(params, KeyPair::generate()?)? })
    }

    /// Returns the certificate of the authority in PEM format.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Issues a certificate for a DNS name.
    ///
    /// # Errors
    /// Fails if the name is invalid.
    pub fn issue(&self, name: &str) -> anyhow::Result<Identity> {
        self.sign(CertificateParams::new(vec![name.to_owned()])?)
    }

    /// Issues a certificate that expires at the beginning of a day in UTC.
    ///
    /// # Errors
    /// Fails if the name is invalid.
    pub fn issue_until(&self, name: &str, day: jiff::civil::Date) -> anyhow::Result<Identity> {
        let mut params = CertificateParams::new(vec![name.to_owned()])?;
        params.not_after =
            rcgen::date_time_ymd(day.year().into(), day.month().unsigned_abs(), day.day().unsigned_abs());
        self.sign(params)
    }

    fn sign(&self, params: CertificateParams) -> anyhow::Result<Identity> {
        let key = KeyPair::generate()?;
        let cert = params.signed_by(&key, &self.issuer)?;
        Ok(Identity { cert: cert.pem(), key: key.serialize_pem() })
    }
}
