//! Loading of PEM certificates and keys (RFC 7468).

use std::path::Path;
use std::sync::{Arc, LazyLock};

use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};
use varve_runtime::Files;

use crate::advice::UNSUPPORTED_KEY;
use crate::certificate::Certificate;

#[expect(deprecated, reason = "the provider with post-quantum algorithms is much slower to build")]
static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(ring::default_provider()));

/// Returns the cryptography provider for all TLS connections.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::clone(&PROVIDER)
}

/// Returns the supported signature algorithms.
pub(crate) fn algorithms() -> &'static WebPkiSupportedAlgorithms {
    &PROVIDER.signature_verification_algorithms
}

/// Reads a certificate chain and its private key, which may be in the same file.
///
/// # Errors
/// Fails, naming the file, if either is missing, malformed or unsupported, or if they do not match.
pub(crate) fn read_identity(
    files: &mut Files,
    cert_file: &Path,
    key_file: &Path,
) -> Result<CertifiedKey, String> {
    let (cert_name, key_name) = (cert_file.display().to_string(), key_file.display());
    let chain = certificates(&files.read(cert_file)?, &cert_name)?;
    let key = PrivateKeyDer::from_pem_slice(&files.read(key_file)?).map_err(|e| {
        format!(
            "failed to read private key from {key_name}: {e}; the key must be in PEM format and \
             unencrypted, as `openssl pkey` writes it"
        )
    })?;
    let key = PROVIDER.key_provider.load_private_key(key);
    let key =
        key.map_err(|_| format!("failed to load private key {key_name}: {UNSUPPORTED_KEY}"))?;
    let identity = CertifiedKey::new(chain, key);
    check_keys_match(&identity)
        .map_err(|e| format!("failed to load certificate {cert_name} with key {key_name}: {e}"))?;
    Ok(identity)
}

fn check_keys_match(identity: &CertifiedKey) -> Result<(), Error> {
    let Some(certificate) = Certificate::parse_version_1(identity.end_entity_cert()?) else {
        return identity.keys_match();
    };
    let expected = certificate.public_key()?;
    match identity.key.public_key().is_some_and(|key| key.as_ref() == expected) {
        true => Ok(()),
        false => Err(InconsistentKeys::KeyMismatch.into()),
    }
}

/// Parses one or more certificates. `source` names them in errors.
pub(crate) fn certificates(
    pem: &[u8],
    source: &str,
) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let all = all.map_err(|e| format!("failed to parse certificates in {source}: {e}"))?;
    match all.is_empty() {
        true => Err(format!("{source} contains no certificate")),
        false => Ok(all),
    }
}
