//! Sets of trusted certificates.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error, RootCertStore};
use varve_runtime::Files;

use crate::certificate::{Certificate, Side};
use crate::pem::{algorithms, certificates};

/// Age after which the next handshake reads the system's certificates again.
const SYSTEM_TRUST_MAX_AGE: Duration = Duration::from_secs(5);

/// Trusted certificates. As in Go, each is trusted both as an issuer and as the certificate of a
/// peer.
#[derive(Debug)]
pub(crate) struct TrustStore {
    certificates: Vec<CertificateDer<'static>>,
    pub(crate) roots: RootCertStore,
}

impl Default for TrustStore {
    fn default() -> Self {
        Self { certificates: Vec::new(), roots: RootCertStore::empty() }
    }
}

impl TrustStore {
    /// Reads a CA file.
    pub(crate) fn read(files: &mut Files, path: &Path) -> Result<Self, String> {
        Self::from_pem(&files.read(path)?, &path.display().to_string())
    }

    /// Parses PEM certificates. `source` names them in errors.
    pub(crate) fn from_pem(pem: &[u8], source: &str) -> Result<Self, String> {
        let certificates = certificates(pem, source)?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            let added = roots.add(certificate.clone());
            added.map_err(|e| format!("invalid CA certificate in {source}: {e}"))?;
        }
        Ok(Self { certificates, roots })
    }

    /// Returns the certificates in `SSL_CERT_FILE` and `SSL_CERT_DIR`, or else the certificates of
    /// the operating system. If none can be read, the previous certificates stay in effect.
    pub(crate) fn system() -> Arc<Self> {
        static CACHE: Mutex<Option<(Instant, Arc<TrustStore>)>> = Mutex::new(None);
        let mut cache = CACHE.lock();
        if let Some((read_at, store)) = &*cache
            && read_at.elapsed() < SYSTEM_TRUST_MAX_AGE
        {
            return Arc::clone(store);
        }
        let loaded = rustls_native_certs::load_native_certs();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(loaded.certs.iter().cloned());
        if let Some(error) = loaded.errors.first().filter(|_| roots.is_empty()) {
            tracing::warn!(%error, "failed to read the system's CA certificates");
        }
        let previous = cache.take().filter(|_| roots.is_empty()).map(|(_, store)| store);
        let store =
            previous.unwrap_or_else(|| Arc::new(Self { certificates: loaded.certs, roots }));
        *cache = Some((Instant::now(), Arc::clone(&store)));
        store
    }

    /// Returns the parsed certificate if the store contains exactly this certificate.
    fn find(&self, der: &CertificateDer<'_>) -> Option<Certificate> {
        let trusted = self.certificates.iter().find(|trusted| trusted.as_ref() == der.as_ref())?;
        Certificate::parse(trusted)
    }

    /// Verifies the certificate chain and the name of a server.
    pub(crate) fn verify_server(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(der)?;
        match self.find(der) {
            Some(trusted) => trusted.check_usable(Side::Server, now)?,
            None => {
                let (roots, all) = (&self.roots, algorithms().all);
                verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
            }
        }
        verify_server_name(&parsed, name)
    }

    /// Verifies a client certificate that is in the store or has version 1. Returns `None` for all
    /// other certificates, which rustls verifies.
    pub(crate) fn verify_client(
        &self,
        der: &CertificateDer<'_>,
        now: UnixTime,
    ) -> Option<Result<(), Error>> {
        let (certificate, origin) = match self.find(der) {
            Some(trusted) if trusted.is_version_1() => (trusted, Ok(())),
            // Parsing rejects unknown critical extensions.
            Some(trusted) => (trusted, ParsedCertificate::try_from(der).map(drop)),
            None => {
                let certificate = Certificate::parse_version_1(der)?;
                let origin = self.verify_direct_issuer(&certificate, now);
                (certificate, origin)
            }
        };
        Some(origin.and_then(|()| certificate.check_usable(Side::Client, now)))
    }

    /// Verifies that a valid CA in the store has signed a client's certificate.
    fn verify_direct_issuer(&self, certificate: &Certificate, now: UnixTime) -> Result<(), Error> {
        let trusted = self.certificates.iter().filter_map(|der| Certificate::parse(der));
        let mut result = Err(CertificateError::UnknownIssuer.into());
        // During a key rotation, several CAs have the same name.
        for issuer in trusted.filter(|issuer| issuer.may_have_issued(certificate)) {
            result = result.or_else(|_| {
                certificate.verify_signed_by(&issuer)?;
                issuer.check_usable(Side::Client, now)
            });
        }
        result
    }
}
