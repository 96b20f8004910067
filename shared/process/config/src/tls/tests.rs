use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SigningKey};
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};
use rustls_pki_types::ServerName;
use tempfile::TempDir;

use super::*;

type Ca = CertifiedIssuer<'static, KeyPair>;

fn ca(name: &str) -> Ca {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes `<name>.crt` and `<name>.key` for the host `localhost`, signed by `ca`.
fn issue(dir: &Path, name: &str, ca: &Ca, year: i32) {
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, ca).unwrap();
    std::fs::write(dir.join(format!("{name}.crt")), certificate.pem()).unwrap();
    std::fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
}

fn setup() -> (TempDir, Ca) {
    let dir = tempfile::tempdir().unwrap();
    let ca = ca("first");
    std::fs::write(dir.path().join("ca.crt"), ca.pem()).unwrap();
    issue(dir.path(), "server", &ca, 2040);
    issue(dir.path(), "client", &ca, 2040);
    (dir, ca)
}

fn server(dir: &Path) -> TlsServerFiles {
    TlsServerFiles { cert: dir.join("server.crt").into(), key: dir.join("server.key").into(), ..Default::default() }
}

fn client(dir: &Path) -> TlsClientFiles {
    TlsClientFiles { ca: Some(dir.join("ca.crt").into()), ..Default::default() }
}

/// Performs a handshake in memory.
fn handshake(client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> Result<(), String> {
    handshake_with("localhost", client, server)
}

fn handshake_with(name: &'static str, client: Arc<ClientConfig>, server: Arc<ServerConfig>) -> Result<(), String> {
    let name = ServerName::try_from(name).unwrap();
    let mut client = ClientConnection::new(client, name).unwrap();
    let mut server = ServerConnection::new(server).unwrap();
    for _ in 0..10 {
        let mut wire = Vec::new();
        client.write_tls(&mut wire).unwrap();
        server.read_tls(&mut wire.as_slice()).unwrap();
        server.process_new_packets().map_err(|e| format!("server: {e}"))?;
        let mut wire = Vec::new();
        server.write_tls(&mut wire).unwrap();
        client.read_tls(&mut wire.as_slice()).unwrap();
        client.process_new_packets().map_err(|e| format!("client: {e}"))?;
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    Ok(())
}

fn handshake_with_files(client: &TlsClientFiles, server: &TlsServerFiles) -> Result<(), String> {
    handshake(Arc::new(client.load().unwrap()), Arc::new(server.load().unwrap()))
}

#[test]
fn only_certificates_signed_by_the_ca_are_trusted() {
    let (dir, _) = setup();
    let dir = dir.path();
    handshake_with_files(&client(dir), &server(dir)).unwrap();

    std::fs::write(dir.join("other.crt"), ca("other").pem()).unwrap();
    let stranger = TlsClientFiles { ca: Some(dir.join("other.crt").into()), ..Default::default() };
    assert!(handshake_with_files(&stranger, &server(dir)).unwrap_err().starts_with("client: invalid peer certificate"));
    let misnamed = TlsClientFiles { server_name: Some("elsewhere".to_owned()), any_name: true, ..client(dir) };
    handshake_with_files(&misnamed, &server(dir)).unwrap();
    assert!(handshake_with_files(&TlsClientFiles { any_name: false, ..misnamed }, &server(dir)).is_err());
    assert!(handshake_with_files(&TlsClientFiles { any_name: true, ..stranger.clone() }, &server(dir)).is_err());
    handshake_with_files(&TlsClientFiles { skip_verify: true, ..stranger }, &server(dir)).unwrap();
}

#[test]
fn the_expected_server_name_can_be_configured() {
    let (dir, _) = setup();
    let dir = dir.path();
    let dial = |server_name: Option<&str>| {
        let client = TlsClientFiles { server_name: server_name.map(str::to_owned), ..client(dir) };
        handshake_with("127.0.0.1", Arc::new(client.load().unwrap()), Arc::new(server(dir).load().unwrap()))
    };
    assert!(dial(None).is_err());
    dial(Some("localhost")).unwrap();
    assert!(dial(Some("elsewhere")).unwrap_err().contains("elsewhere"));
}

#[test]
fn mutual_tls_requires_a_certificate_signed_by_the_client_ca() {
    let (dir, _) = setup();
    let dir = dir.path();
    let mutual = TlsServerFiles {
        client_ca: Some(dir.join("ca.crt").into()),
        client_auth: ClientAuth::RequireAndVerify,
        ..server(dir)
    };
    let with_certificate = |name: &str| TlsClientFiles {
        cert: Some(dir.join(format!("{name}.crt")).into()),
        key: Some(dir.join(format!("{name}.key")).into()),
        ..client(dir)
    };
    handshake_with_files(&with_certificate("client"), &mutual).unwrap();
    assert!(handshake_with_files(&client(dir), &mutual).unwrap_err().starts_with("server: "));
    issue(dir, "stranger", &ca("other"), 2040);
    assert!(handshake_with_files(&with_certificate("stranger"), &mutual).unwrap_err().starts_with("server: "));

    let lenient = TlsServerFiles { client_auth: ClientAuth::VerifyIfGiven, ..mutual };
    handshake_with_files(&client(dir), &lenient).unwrap();
    assert!(handshake_with_files(&with_certificate("stranger"), &lenient).is_err());
}

/// `openssl req -x509` creates such a certificate: it is a CA and signed by itself.
#[test]
fn explicitly_trusted_certificates_can_be_self_signed() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let own = |name: &str, ends: i32| {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(ends, 1, 1);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        std::fs::write(dir.join(format!("{name}.crt")), issuer.pem()).unwrap();
        std::fs::write(dir.join(format!("{name}.key")), issuer.key().serialize_pem()).unwrap();
    };
    own("server", 2040);
    own("client", 2040);
    own("other", 2040);
    let trusts = |ca: &str| TlsClientFiles {
        ca: Some(dir.join(format!("{ca}.crt")).into()),
        cert: Some(dir.join("client.crt").into()),
        key: Some(dir.join("client.key").into()),
        ..Default::default()
    };
    let mutual = |ca: &str| TlsServerFiles {
        client_ca: Some(dir.join(format!("{ca}.crt")).into()),
        client_auth: ClientAuth::RequireAndVerify,
        ..server(dir)
    };
    handshake_with_files(&trusts("server"), &mutual("client")).unwrap();
    assert!(handshake_with_files(&trusts("other"), &mutual("client")).unwrap_err().starts_with("client: "));
    assert!(handshake_with_files(&trusts("server"), &mutual("other")).unwrap_err().starts_with("server: "));
    let client = trusts("server").load().unwrap();
    let files = mutual("client").load().unwrap();
    assert!(handshake_with("elsewhere", Arc::new(client), Arc::new(files)).unwrap_err().contains("elsewhere"));
    own("server", 2001);
    assert!(handshake_with_files(&trusts("server"), &mutual("client")).unwrap_err().to_lowercase().contains("expired"));
}

/// Returns a DER value with a tag.
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, short @ 0..128] => vec![short],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [&[tag], &length[..], content].concat()
}

/// Returns a certificate of X.509 version 1 in PEM. It names `issuer`, and has the signature of `signer`.
fn of_version_1(key: &KeyPair, issuer: &Ca, signer: &Ca, year: i32) -> String {
    const ECDSA_WITH_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
    let model = CertificateParams::default().signed_by(key, issuer).unwrap();
    let model = trusted::parsed(model.der()).unwrap();
    let times = [der(0x17, b"000101000000Z"), der(0x17, format!("{:02}0101000000Z", year % 100).as_bytes())];
    let validity = der(0x30, &times.concat());
    let names = [model.issuer().as_raw(), &validity, model.subject().as_raw()].concat();
    let signed = der(0x30, &[b"\x02\x01\x01", ECDSA_WITH_SHA256, &names, model.public_key().raw].concat());
    let signature = der(0x03, &[vec![0], signer.key().sign(&signed).unwrap()].concat());
    let certificate = der(0x30, &[&signed, ECDSA_WITH_SHA256, &signature].concat());
    let text = base64::engine::general_purpose::STANDARD.encode(certificate);
    format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
}

/// Returns a certificate that `issuer` has signed. It is marked as an authority unless `change` says otherwise.
fn authority(issuer: &Ca, change: impl Fn(&mut CertificateParams)) -> Ca {
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), issuer).unwrap()
}

/// Returns whether a server that trusts `ca.crt` accepts a client, which must be the same in both versions of TLS.
fn is_accepted(dir: &Path, chain: &str, key: &KeyPair) -> bool {
    let text = |text: &str| Some(Pem::Text(crate::Secret::new(text)));
    let client = TlsClientFiles {
        cert: text(chain),
        key: text(&key.serialize_pem()),
        min_version: TlsVersion::V1_2,
        ..client(dir)
    };
    let results = [false, true].map(|only_1_2| {
        let client_ca = Some(dir.join("ca.crt").into());
        let server = TlsServerFiles { client_ca, client_auth: ClientAuth::RequireAndVerify, only_1_2, ..server(dir) };
        handshake_with_files(&client, &server)
    });
    assert_eq!(results[0].is_ok(), results[1].is_ok(), "{results:?}");
    results[0].is_ok()
}

#[test]
fn a_client_certificate_of_version_1_needs_a_valid_chain() {
    let (dir, root) = setup();
    let key = KeyPair::generate().unwrap();
    let accepts = |chain: &str| is_accepted(dir.path(), chain, &key);
    assert!(accepts(&of_version_1(&key, &root, &root, 2040)));
    assert!(!accepts(&of_version_1(&key, &root, &root, 2001)));
    assert!(!accepts(&of_version_1(&key, &root, &ca("first"), 2040)));

    let accepts_below = |change: &dyn Fn(&mut CertificateParams)| {
        let middle = authority(&root, change);
        accepts(&(of_version_1(&key, &middle, &middle, 2040) + &middle.pem()))
    };
    assert!(accepts_below(&|_| {}));
    assert!(!accepts_below(&|params| params.is_ca = IsCa::NoCa));
    assert!(!accepts_below(&|params| params.is_ca = IsCa::ExplicitNoCa));
    assert!(!accepts_below(&|params| params.not_after = rcgen::date_time_ymd(2001, 1, 1)));
    assert!(!accepts_below(&|params| params.key_usages = vec![rcgen::KeyUsagePurpose::DigitalSignature]));
    assert!(!accepts_below(&|params| {
        let permitted_subtrees = vec![rcgen::GeneralSubtree::DnsName("example.com".to_owned())];
        params.name_constraints = Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    }));

    let last = authority(&root, |params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)));
    let middle = authority(&last, |_| {});
    assert!(accepts(&(of_version_1(&key, &last, &last, 2040) + &last.pem())));
    assert!(!accepts(&(of_version_1(&key, &middle, &middle, 2040) + &middle.pem() + &last.pem())));
    let upper = authority(&root, |params| params.distinguished_name.push(DnType::CommonName, "upper"));
    let lower = authority(&upper, |_| {});
    assert!(accepts(&(of_version_1(&key, &lower, &lower, 2040) + &upper.pem() + &lower.pem())), "in any order");
}

#[test]
fn a_client_needs_the_key_of_its_certificate_of_version_1() {
    let (dir, root) = setup();
    let dir = dir.path();
    let cert = Pem::Text(crate::Secret::new(of_version_1(&KeyPair::generate().unwrap(), &root, &root, 2040)));
    let key = Some(dir.join("client.key").into());
    let files = TlsClientFiles { cert: Some(cert.clone()), key, min_version: TlsVersion::V1_2, ..client(dir) };
    assert!(files.load().is_err());

    let other = KeyPair::generate().unwrap().serialize_der().try_into().unwrap();
    let signer = rustls::crypto::aws_lc_rs::sign::any_supported_type(&other).unwrap();
    let mismatch = rustls::sign::CertifiedKey::new(cert.certificates().unwrap(), signer);
    let mut config = TlsClientFiles { cert: None, key: None, ..files }.load().unwrap();
    config.client_auth_cert_resolver = Arc::new(rustls::sign::SingleCertAndKey::from(mismatch));
    for only_1_2 in [false, true] {
        let client_ca = Some(dir.join("ca.crt").into());
        let server = TlsServerFiles { client_ca, client_auth: ClientAuth::RequireAndVerify, only_1_2, ..server(dir) };
        let error = handshake(Arc::new(config.clone()), Arc::new(server.load().unwrap())).unwrap_err();
        assert!(error.starts_with("server: ") && error.contains("BadSignature"), "{error}");
    }
}

#[test]
fn an_authority_must_be_valid_and_allowed_to_sign() {
    let (dir, root) = setup();
    let dir = dir.path();
    let expired = authority(&ca("other"), |params| params.not_after = rcgen::date_time_ymd(2001, 1, 1));
    std::fs::write(dir.join("ca.crt"), expired.pem() + &root.pem()).unwrap();
    let accepts_below = |issuer: &Ca| {
        let own = authority(issuer, |params| params.is_ca = IsCa::NoCa);
        is_accepted(dir, &(own.pem() + &issuer.pem()), own.key())
    };
    assert!(accepts_below(&root) && !accepts_below(&expired));
    for (usage, expected) in [(rcgen::KeyUsagePurpose::KeyCertSign, true), (rcgen::KeyUsagePurpose::CrlSign, false)] {
        assert_eq!(accepts_below(&authority(&root, |params| params.key_usages = vec![usage])), expected);
    }
    issue(dir, "server", &expired, 2040);
    assert!(handshake_with_files(&client(dir), &server(dir)).unwrap_err().starts_with("client: "));
}

#[test]
fn a_signed_certificate_can_be_marked_as_an_authority() {
    let (dir, root) = setup();
    let dir = dir.path();
    let accepts = |own: Ca| is_accepted(dir, &own.pem(), own.key());
    assert!(accepts(authority(&root, |_| {})));
    assert!(!accepts(authority(&ca("first"), |_| {})));
    let for_servers =
        authority(&root, |params| params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth]);
    std::fs::write(dir.join("server.crt"), for_servers.pem()).unwrap();
    std::fs::write(dir.join("server.key"), for_servers.key().serialize_pem()).unwrap();
    assert!(!accepts(for_servers));
    let connect =
        |name| handshake_with(name, Arc::new(client(dir).load().unwrap()), Arc::new(server(dir).load().unwrap()));
    assert_eq!(["localhost", "elsewhere"].map(|name| connect(name).is_ok()), [true, false]);
}

#[test]
fn clients_can_be_accepted_with_any_certificate_or_by_name() {
    let (dir, _) = setup();
    let dir = dir.path();
    let with = |name: &str| TlsClientFiles {
        cert: Some(dir.join(format!("{name}.crt")).into()),
        key: Some(dir.join(format!("{name}.key")).into()),
        ..client(dir)
    };
    issue(dir, "stranger", &ca("other"), 2040);
    let any = TlsServerFiles { client_auth: ClientAuth::RequireAny, ..server(dir) };
    handshake_with_files(&with("stranger"), &any).unwrap();
    assert!(handshake_with_files(&client(dir), &any).is_err());
    let named = |name: &str| TlsServerFiles {
        client_ca: Some(dir.join("ca.crt").into()),
        client_auth: ClientAuth::RequireAndVerify,
        client_names: vec!["else".to_owned(), name.to_owned()],
        ..server(dir)
    };
    handshake_with_files(&with("client"), &named("localhost")).unwrap();
    assert!(handshake_with_files(&with("client"), &named("other")).is_err());
}

#[test]
fn keys_and_certificates_can_be_inline() {
    let (dir, _) = setup();
    let dir = dir.path();
    let text = |name: &str| Pem::Text(crate::Secret::new(std::fs::read_to_string(dir.join(name)).unwrap().trim()));
    let inline = TlsServerFiles { cert: text("server.crt"), key: text("server.key"), only_1_2: true, ..server(dir) };
    handshake_with_files(&TlsClientFiles { min_version: TlsVersion::V1_2, ..client(dir) }, &inline).unwrap();
    assert!(handshake_with_files(&client(dir), &inline).is_err(), "the server only supports TLS 1.2");
}

#[test]
fn the_minimum_version_and_the_curves_are_applied() {
    let (dir, _) = setup();
    let dir = dir.path();
    let old = TlsServerFiles {
        min_version: TlsVersion::V1_2,
        ciphers: vec!["TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384".into()],
        ..server(dir)
    };
    handshake_with_files(&TlsClientFiles { min_version: TlsVersion::V1_2, ..client(dir) }, &old).unwrap();
    let curves =
        |names: &[&str]| TlsServerFiles { curves: names.iter().map(ToString::to_string).collect(), ..server(dir) };
    handshake_with_files(&client(dir), &curves(&["CurveP521", "CurveP256"])).unwrap();
    assert!(curves(&["CurveP521"]).load().unwrap_err().to_string().contains("valid are"));
}

#[test]
fn errors_name_the_invalid_file() {
    let (dir, ca) = setup();
    let dir = dir.path();
    issue(dir, "other", &ca, 2040);
    std::fs::write(dir.join("empty"), "").unwrap();
    let cases = [
        (TlsServerFiles { key: dir.join("other.key").into(), ..server(dir) }, "server.crt"),
        (TlsServerFiles { cert: dir.join("empty").into(), ..server(dir) }, "empty: contains no certificate"),
        (TlsServerFiles { key: dir.join("empty").into(), ..server(dir) }, "empty: "),
        (TlsServerFiles { key: dir.join("nowhere").into(), ..server(dir) }, "nowhere: "),
        (TlsServerFiles { client_auth: ClientAuth::RequireAndVerify, ..server(dir) }, "needs a client CA"),
    ];
    for (files, named) in cases {
        let error = files.load().unwrap_err().to_string();
        assert!(error.contains(named), "{error}");
    }
    let path = dir.join("server.crt");
    let error = TlsServerFiles::from_pair("grpc-server-tls", Some(&path), None, None).unwrap_err().to_string();
    assert_eq!(error, "--grpc-server-tls-cert and --grpc-server-tls-key must be given together");
    assert!(TlsServerFiles::from_pair("x", None, None, None).unwrap().is_none());
}

#[tokio::test]
async fn changed_files_are_reloaded_unless_invalid() {
    let (dir, first) = setup();
    let dir = dir.path();
    let mutual = TlsServerFiles {
        client_ca: Some(dir.join("ca.crt").into()),
        client_auth: ClientAuth::RequireAndVerify,
        ..server(dir)
    };
    let files = TlsClientFiles {
        cert: Some(dir.join("client.crt").into()),
        key: Some(dir.join("client.key").into()),
        ..client(dir)
    };
    let server = mutual.watch().unwrap();
    let client = files.watch().unwrap();
    handshake(client.current(), server.current()).unwrap();
    assert_eq!(server.state().not_after(), Some(2_208_988_800));
    assert!(!server.refresh());

    // Simulates a partial update: the certificate is new, the key is not.
    let key = std::fs::read(dir.join("server.key")).unwrap();
    issue(dir, "server", &first, 2041);
    let new_key = std::fs::read(dir.join("server.key")).unwrap();
    std::fs::write(dir.join("server.key"), key).unwrap();
    assert!(!server.refresh());
    assert!(!server.state().is_current());
    assert_eq!((server.state().failures(), server.state().reloads()), (1, 0));
    handshake(client.current(), server.current()).unwrap();
    std::fs::write(dir.join("server.key"), new_key).unwrap();
    assert!(server.refresh() && server.state().is_current());
    assert_eq!(server.state().not_after(), Some(2_240_611_200));
    handshake(client.current(), server.current()).unwrap();

    // A new CA on both sides: a client that has not reloaded its files is no longer trusted.
    let second = ca("second");
    std::fs::write(dir.join("ca.crt"), second.pem()).unwrap();
    issue(dir, "server", &second, 2042);
    issue(dir, "client", &second, 2042);
    assert!(server.refresh());
    assert!(handshake(client.current(), server.current()).is_err());
    assert!(client.refresh());
    handshake(client.current(), server.current()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn files_are_checked_in_the_background() {
    let (dir, ca) = setup();
    let watched = server(dir.path()).watch().unwrap();
    issue(dir.path(), "server", &ca, 2050);
    for _ in 0..1000 {
        if watched.state().reloads() == 1 {
            return;
        }
        tokio::time::sleep(POLL / 2).await;
    }
    panic!("the files were not checked");
}

#[tokio::test]
async fn clients_are_recreated_when_their_files_change() {
    let (dir, first) = setup();
    let dir = dir.path();
    let files = TlsClientFiles {
        cert: Some(dir.join("client.crt").into()),
        key: Some(dir.join("client.key").into()),
        ..client(dir)
    };
    let files = files.watch().unwrap();
    let clients = Clients::new(Arc::clone(&files), |config| Ok(Arc::new(config.clone()))).unwrap();
    let made = clients.current();
    assert!(Arc::ptr_eq(&made, &clients.current()));
    issue(dir, "client", &first, 2041);
    assert!(files.refresh());
    assert!(!Arc::ptr_eq(&made, &clients.current()));
    assert!(Arc::ptr_eq(&clients.current(), &clients.current()));
}
