//! Checks for the certificates that Go accepts and that rustls does not verify itself: trusted CA
//! certificates that a peer presents as its own, and X.509 version 1 certificates.

use rustls::pki_types::{SignatureVerificationAlgorithm, UnixTime};
use rustls::{CertificateError, Error};
use x509_cert::der::oid::db::rfc5280::{
    ANY_EXTENDED_KEY_USAGE, ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH,
};
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::{
    BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName,
};
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_cert::time::Time;
use x509_cert::{TbsCertificate, Version};

use crate::pem::algorithms;

/// Length of the modulus of the smallest supported RSA key, in bytes.
const MIN_RSA_KEY_LEN: usize = 2048 / 8;

/// The side of the connection that presents a certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Server,
    Client,
}

/// A parsed X.509 certificate.
pub(crate) struct Certificate(x509_cert::Certificate);

impl Certificate {
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        x509_cert::Certificate::from_der(der).ok().map(Self)
    }

    /// Parses `der` if it is a version 1 certificate.
    pub(crate) fn parse_version_1(der: &[u8]) -> Option<Self> {
        Self::parse(der).filter(Self::is_version_1)
    }

    fn fields(&self) -> &TbsCertificate {
        self.0.tbs_certificate()
    }

    pub(crate) fn is_version_1(&self) -> bool {
        self.fields().version() == Version::V1 && self.fields().extensions().is_none()
    }

    pub(crate) fn is_ca(&self) -> bool {
        matches!(self.fields().get_extension::<BasicConstraints>(), Ok(Some((_, basic))) if basic.ca)
    }

    pub(crate) fn has_alternative_names(&self) -> bool {
        !matches!(self.fields().get_extension::<SubjectAltName>(), Ok(None))
    }

    /// Returns whether the public key has a supported type and length.
    pub(crate) fn has_supported_key(&self) -> bool {
        let key = self.fields().subject_public_key_info();
        let id = encode(&key.algorithm);
        let is_rsa = id == rustls::pki_types::alg_id::RSA_ENCRYPTION.as_ref();
        algorithms().all.iter().any(|algorithm| algorithm.public_key_alg_id().as_ref() == id)
            && (!is_rsa || key.subject_public_key.raw_bytes().len() >= MIN_RSA_KEY_LEN)
    }

    /// Returns the DER-encoded `SubjectPublicKeyInfo`.
    pub(crate) fn public_key(&self) -> Result<Vec<u8>, Error> {
        let der = self.fields().subject_public_key_info().to_der();
        der.map_err(|_| CertificateError::BadEncoding.into())
    }

    /// Checks the validity period and the extended key usage.
    pub(crate) fn check_usable(&self, side: Side, now: UnixTime) -> Result<(), Error> {
        let unix = |time: Time| UnixTime::since_unix_epoch(time.to_unix_duration());
        let validity = self.fields().validity();
        let (not_before, not_after) = (unix(validity.not_before), unix(validity.not_after));
        if now < not_before {
            return Err(CertificateError::NotValidYetContext { time: now, not_before }.into());
        }
        if now > not_after {
            return Err(CertificateError::ExpiredContext { time: now, not_after }.into());
        }
        let purpose = if side == Side::Server { ID_KP_SERVER_AUTH } else { ID_KP_CLIENT_AUTH };
        let allows = |usage: &_| [purpose, ANY_EXTENDED_KEY_USAGE].contains(usage);
        match self.fields().get_extension::<ExtendedKeyUsage>() {
            Ok(None) => Ok(()),
            Ok(Some((_, usages))) if usages.0.iter().any(allows) => Ok(()),
            _ => Err(CertificateError::InvalidPurpose.into()),
        }
    }

    /// Returns whether this is a CA certificate with the name of the issuer of `issued`. A CA with
    /// name constraints never matches, because this module does not evaluate them.
    pub(crate) fn may_have_issued(&self, issued: &Self) -> bool {
        let may_sign = match self.fields().get_extension::<KeyUsage>() {
            Ok(usage) => usage.is_none_or(|(_, usage)| usage.key_cert_sign()),
            Err(_) => false,
        };
        self.fields().subject() == issued.fields().issuer()
            && (self.is_ca() || self.is_version_1())
            && may_sign
            && matches!(self.fields().get_extension::<NameConstraints>(), Ok(None))
    }

    /// Verifies that `issuer` has signed this certificate.
    pub(crate) fn verify_signed_by(&self, issuer: &Self) -> Result<(), Error> {
        let message = self.fields().to_der().map_err(|_| CertificateError::BadEncoding)?;
        let signature = self.0.signature().as_bytes().ok_or(CertificateError::BadEncoding)?;
        let id = encode(self.fields().signature());
        let mut candidates = algorithms().all.to_vec();
        candidates.retain(|algorithm| algorithm.signature_alg_id().as_ref() == id);
        if candidates.is_empty() {
            let error = CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id: id,
                supported_algorithms: Vec::new(),
            };
            return Err(error.into());
        }
        issuer.verify_signature(&candidates, &message, signature)
    }

    /// Verifies a signature of this certificate's key, with the candidate for its key type.
    pub(crate) fn verify_signature(
        &self,
        candidates: &[&dyn SignatureVerificationAlgorithm],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), Error> {
        let info = self.fields().subject_public_key_info();
        let key = info.subject_public_key.as_bytes().ok_or(CertificateError::BadEncoding)?;
        let id = encode(&info.algorithm);
        let algorithm = candidates.iter().find(|one| one.public_key_alg_id().as_ref() == id);
        match algorithm.map(|algorithm| algorithm.verify_signature(key, message, signature)) {
            Some(Ok(())) => Ok(()),
            _ => Err(CertificateError::BadSignature.into()),
        }
    }
}

/// Encodes an algorithm identifier as rustls does, without the enclosing sequence.
fn encode(algorithm: &AlgorithmIdentifierOwned) -> Vec<u8> {
    let parts = [algorithm.oid.to_der(), algorithm.parameters.to_der()];
    parts.into_iter().collect::<Result<Vec<_>, _>>().unwrap_or_default().concat()
}
