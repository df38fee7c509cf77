//! Error messages that explain how to reissue an unsupported certificate.

use std::sync::Arc;

use rustls::{CertificateError, Error, OtherError};

use crate::certificate::{Certificate, Side};

pub(crate) const UNSUPPORTED_KEY: &str = "the key must be RSA with 2048 to 4096 bits, ECDSA with \
    P-256 or P-384, or Ed25519; reissue the certificate with a new key, for example with `openssl \
    req -newkey rsa:2048`";
pub(crate) const MISSING_NAMES: &str = "the certificate has no subject alternative name, and the \
    common name is not used; reissue it with `openssl req -addext subjectAltName=DNS:HOST` (or \
    IP:ADDRESS), and sign requests with `openssl x509 -req -copy_extensions copy`";
const UNSUPPORTED_SIGNATURE: &str = "the certificate or its chain has an unsupported signature, \
    such as SHA-1; reissue it with `-sha256`, from a CA with an RSA, P-256, P-384 or Ed25519 key";
const VERSION_1: &str = "an X.509 version 1 certificate must be signed directly by a CA that is in \
    the CA file and has no name constraints; add the issuer to the CA file, or reissue the \
    certificate with `openssl req -addext extendedKeyUsage=clientAuth` and `openssl x509 -req \
    -copy_extensions copy`";
const CA_AS_PEER: &str = "the peer presented a CA certificate that is not in the CA file; add it \
    to the CA file, or reissue it with `openssl req -addext basicConstraints=critical,CA:FALSE`";

/// Replaces `error` with instructions if the certificate failed because its kind is unsupported.
pub(crate) fn explain(error: Error, der: &[u8], side: Side) -> Error {
    use CertificateError::*;
    let (Error::InvalidCertificate(cause), Some(certificate)) = (&error, Certificate::parse(der))
    else {
        return error;
    };
    let advice = match cause {
        _ if !certificate.has_supported_key() => UNSUPPORTED_KEY,
        UnsupportedSignatureAlgorithmContext { .. }
        | UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => UNSUPPORTED_SIGNATURE,
        _ if side == Side::Server && !certificate.has_alternative_names() => MISSING_NAMES,
        UnknownIssuer if certificate.is_version_1() => VERSION_1,
        Other(other) if other.to_string() == "CaUsedAsEndEntity" => CA_AS_PEER,
        _ => return error,
    };
    let message: Box<dyn std::error::Error + Send + Sync> =
        format!("invalid peer certificate: {advice}").into();
    Error::Other(OtherError(Arc::from(message)))
}
