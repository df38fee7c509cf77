//! Loading of PEM certificates and keys (RFC 7468).

use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use varve_runtime::Files;

/// Returns the cryptography provider for all TLS connections.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// A certificate chain and its private key.
pub(crate) struct Identity {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
}

impl Identity {
    /// Reads the certificate chain and the private key.
    ///
    /// # Errors
    /// Fails, naming the file, if either is missing or malformed.
    pub(crate) fn read(files: &mut Files, cert: &Path, key: &Path) -> Result<Self, String> {
        let chain = certificates(files, cert)?;
        let text = files.read(key)?;
        let key = PrivateKeyDer::from_pem_slice(&text)
            .map_err(|e| format!("failed to read private key from {}: {e}", key.display()))?;
        Ok(Self { chain, key })
    }
}

fn certificates(files: &mut Files, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = files.read(path)?;
    let all = CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>();
    let all =
        all.map_err(|e| format!("failed to parse certificates in {}: {e}", path.display()))?;
    match all.is_empty() {
        true => Err(format!("{} contains no certificate", path.display())),
        false => Ok(all),
    }
}

/// Reads the trusted CA certificates.
pub(crate) fn roots(files: &mut Files, path: &Path) -> Result<Arc<RootCertStore>, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(files, path)? {
        roots
            .add(certificate)
            .map_err(|e| format!("invalid CA certificate in {}: {e}", path.display()))?;
    }
    Ok(Arc::new(roots))
}
