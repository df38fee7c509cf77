//! Tests of certificate verification, with complete handshakes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyPair, NameConstraints, SigningKey, date_time_ymd,
};
use rustls::pki_types::ServerName;
use rustls::sign::CertifiedKey;
use tempfile::TempDir;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use varve_runtime::Files;
use x509_cert::der::asn1::{Any, BitString};
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Decode, Encode, EncodePem};

use crate::pem::read_identity;
use crate::{ClientAuth, ClientTls, ListenerTls, PeerTls, Version};

const HOST: &str = "varve.test";

/// A certificate and its key, stored in one PEM file.
struct Party {
    params: CertificateParams,
    key: KeyPair,
    dir: TempDir,
}

/// Returns the parameters of `openssl req -x509 -addext subjectAltName=DNS:varve.test`.
fn ca(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn changed(name: &str, change: impl FnOnce(&mut CertificateParams)) -> CertificateParams {
    let mut params = ca(name);
    change(&mut params);
    params
}

fn expired(name: &str) -> CertificateParams {
    changed(name, |params| params.not_after = date_time_ymd(2001, 1, 1))
}

impl Party {
    fn new(params: CertificateParams, issuer: Option<&Self>, version: x509_cert::Version) -> Self {
        let party =
            Self { params, key: KeyPair::generate().unwrap(), dir: TempDir::new().unwrap() };
        let signer = issuer.unwrap_or(&party);
        let issuer = Issuer::from_params(&signer.params, &signer.key);
        let signed = party.params.signed_by(&party.key, &issuer).unwrap();
        let mut certificate = x509_cert::Certificate::from_der(signed.der()).unwrap();
        if version == x509_cert::Version::V1 {
            // The first field is the version, and the last field has the extensions.
            let fields = Vec::<Any>::from_der(&certificate.tbs_certificate().to_der().unwrap());
            let mut fields = fields.unwrap().split_off(1);
            fields.pop();
            let signature = signer.key.sign(&fields.to_der().unwrap()).unwrap();
            let parts = [
                Any::encode_from(&fields),
                Any::encode_from(certificate.signature_algorithm()),
                Any::encode_from(&BitString::from_bytes(&signature).unwrap()),
            ];
            let der = Vec::from(parts.map(Result::unwrap)).to_der().unwrap();
            certificate = x509_cert::Certificate::from_der(&der).unwrap();
        }
        let pem = certificate.to_pem(LineEnding::LF).unwrap() + &party.key.serialize_pem();
        std::fs::write(party.file(), pem).unwrap();
        party
    }

    fn self_signed(params: CertificateParams) -> Self {
        Self::new(params, None, x509_cert::Version::V3)
    }

    fn issue(&self, params: CertificateParams) -> Self {
        Self::new(params, Some(self), x509_cert::Version::V3)
    }

    fn issue_version_1(&self, params: CertificateParams) -> Self {
        Self::new(params, Some(self), x509_cert::Version::V1)
    }

    fn file(&self) -> PathBuf {
        self.dir.path().join("identity.pem")
    }

    fn identity(&self) -> CertifiedKey {
        read_identity(&mut Files::default(), &self.file(), &self.file()).unwrap()
    }

    fn listener(&self) -> ListenerTls {
        ListenerTls { cert_file: self.file(), key_file: self.file(), ..ListenerTls::default() }
    }

    fn trusting_client(&self) -> ClientTls {
        let tls = ClientTls::read(&mut Files::default(), Some(&self.file()), None);
        tls.unwrap().trust_system(false)
    }
}

/// Runs a handshake and returns the errors of both sides, or an empty string.
async fn handshake(client: ClientTls, server: &ListenerTls, host: &'static str) -> String {
    let server = server.server(&mut Files::default(), Path::new(""), &[]).unwrap();
    let (near, far) = tokio::io::duplex(1 << 16);
    let connector = TlsConnector::from(Arc::new(client.into_config(&[])));
    let (client, server) = tokio::join!(
        connector.connect(ServerName::try_from(host).unwrap(), near),
        TlsAcceptor::from(Arc::new(server)).accept(far),
    );
    [client.err(), server.err()].into_iter().flatten().map(|error| format!("{error}\n")).collect()
}

#[track_caller]
fn assert_outcome(errors: &str, expected: Option<&str>) {
    let is_expected = expected.map_or(errors.is_empty(), |expected| errors.contains(expected));
    assert!(is_expected, "expected {expected:?}, got {errors:?}");
}

#[tokio::test]
async fn trusted_server_certificate_needs_a_valid_name_period_and_purpose() {
    let client_only = vec![ExtendedKeyUsagePurpose::ClientAuth];
    for (params, host, expected) in [
        (ca("own"), HOST, None),
        (changed("own", |p| p.is_ca = IsCa::ExplicitNoCa), HOST, None),
        (ca("own"), "other.test", Some("not valid for name")),
        (expired("own"), HOST, Some("expired")),
        (changed("own", |p| p.not_before = date_time_ymd(3000, 1, 1)), HOST, Some("not valid yet")),
        (changed("own", |p| p.extended_key_usages = client_only), HOST, Some("InvalidPurpose")),
        (changed(HOST, |p| p.subject_alt_names.clear()), HOST, Some("-addext subjectAltName")),
    ] {
        let own = Party::self_signed(params);
        assert_outcome(&handshake(own.trusting_client(), &own.listener(), host).await, expected);
    }
}

#[tokio::test]
async fn other_server_certificates_need_a_trusted_issuer() {
    let (own, namesake) = (Party::self_signed(ca("own")), Party::self_signed(ca("own")));
    let leaf = || changed("leaf", |params| params.is_ca = IsCa::NoCa);
    for (server, expected) in [
        (&own.issue(leaf()), None),
        (&namesake.issue(leaf()), Some("BadSignature")),
        (&namesake, Some("CA:FALSE")),
        (&own.issue_version_1(leaf()), Some("-addext subjectAltName")),
    ] {
        assert_outcome(&handshake(own.trusting_client(), &server.listener(), HOST).await, expected);
        let insecure = own.trusting_client().insecure_skip_verify(true);
        assert_outcome(&handshake(insecure, &server.listener(), HOST).await, None);
    }
}

#[tokio::test]
async fn client_certificates_are_verified_with_both_tls_versions() {
    let [own, namesake, other] = ["own", "own", "other"].map(|name| Party::self_signed(ca(name)));
    let stale = Party::self_signed(expired("stale"));
    let not_ca = Party::self_signed(changed("leaf", |params| params.is_ca = IsCa::ExplicitNoCa));
    let constrained = Party::self_signed(changed("constrained", |params| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName(HOST.to_owned())];
        params.name_constraints =
            Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    }));
    let version_1 = |issuer: &Party| issuer.issue_version_1(ca("client")).identity();
    let with_wrong_key =
        |identity: CertifiedKey| CertifiedKey::new(identity.cert, other.identity().key);
    for (trusted, identity, expected) in [
        (&own, own.identity(), None),
        (&own, version_1(&own), None),
        (&own, namesake.identity(), Some("CA:FALSE")),
        (&own, version_1(&namesake), Some("BadSignature")),
        (&own, version_1(&other), Some("reissue")),
        (&own, own.issue_version_1(expired("client")).identity(), Some("expired")),
        (&own, with_wrong_key(own.identity()), Some("BadSignature")),
        (&own, with_wrong_key(version_1(&own)), Some("BadSignature")),
        (&stale, stale.identity(), Some("expired")),
        (&stale, version_1(&stale), Some("expired")),
        (&not_ca, version_1(&not_ca), Some("reissue")),
        (&constrained, version_1(&constrained), Some("name constraints")),
    ] {
        for version in [Version::TLS12, Version::TLS13] {
            let server = ListenerTls {
                client_auth_type: ClientAuth::RequireAndVerifyClientCert,
                client_ca_file: trusted.file(),
                max_version: Some(version),
                ..own.listener()
            };
            let mut client = own.trusting_client();
            client.identity = Some(identity.clone());
            assert_outcome(&handshake(client, &server, HOST).await, expected);
        }
    }
}

#[tokio::test]
async fn unusable_identities_are_rejected_when_they_are_loaded() {
    let own = Party::self_signed(ca("own"));
    let version_1 = own.issue_version_1(ca("node"));
    let peer = |cert: &Party, key: &Party| {
        let (ca_file, cert_file, key_file) = (own.file(), cert.file(), key.file());
        let tls = PeerTls { ca_file, cert_file, key_file, server_name: String::new() };
        tls.connector().err().unwrap_or_default()
    };
    assert_outcome(&peer(&own, &own), None);
    assert_outcome(&peer(&own, &version_1), Some("KeyMismatch"));
    assert_outcome(&peer(&version_1, &own), Some("KeyMismatch"));
    assert_outcome(&peer(&version_1, &version_1), Some("-addext subjectAltName"));
}
