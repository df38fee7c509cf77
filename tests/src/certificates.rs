//! Private certificate authorities for TLS tests.

use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

/// A self-signed certificate authority (CA).
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The path of the CA certificate, in PEM format.
    pub file: PathBuf,
}

/// The paths of a certificate and its private key, both in PEM format.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    /// The path of the certificate.
    pub cert: PathBuf,
    /// The path of the private key.
    pub key: PathBuf,
}

impl Authority {
    /// Creates a CA and writes its certificate to `<dir>/<name>.pem`.
    pub fn new(dir: &Path, name: &str) -> Self {
        let key = KeyPair::generate().expect("generate a key");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.self_signed(&key).expect("sign");
        let file = dir.join(format!("{name}.pem"));
        std::fs::write(&file, certificate.pem()).expect("write a certificate");
        Self { issuer: Issuer::new(params, key), file }
    }

    /// Issues a certificate for the DNS names or IP addresses in `hosts`, valid until January 1 of
    /// `expiry_year`.
    ///
    /// Writes `<name>.pem` and `<name>.key` to `dir`, replacing any existing files.
    pub fn issue(
        &self,
        dir: &Path,
        name: &str,
        hosts: &[&str],
        expiry_year: i32,
    ) -> CertificateFiles {
        let key = KeyPair::generate().expect("generate a key");
        let names: Vec<String> = hosts.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("valid host names");
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(expiry_year, 1, 1);
        let certificate = params.signed_by(&key, &self.issuer).expect("sign");
        let [cert, file] = ["pem", "key"].map(|kind| dir.join(format!("{name}.{kind}")));
        std::fs::write(&cert, certificate.pem()).expect("write a certificate");
        std::fs::write(&file, key.serialize_pem()).expect("write a key");
        CertificateFiles { cert, key: file }
    }
}

/// Writes a self-signed certificate for `host` and its key to one PEM file. Like the certificates
/// of `openssl req -x509`, it is marked as a CA.
pub fn write_self_signed(path: &Path, host: &str) {
    let key = KeyPair::generate().expect("generate a key");
    let mut params = CertificateParams::new([host.to_owned()]).expect("valid host name");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key).expect("sign");
    std::fs::write(path, certificate.pem() + &key.serialize_pem()).expect("write a certificate");
}
