//! The rustls verifiers of server and client certificates.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::advice::explain;
use crate::certificate::{Certificate, Side};
use crate::pem::{algorithms, provider};
use crate::trust::TrustStore;

/// Implements the verification of handshake signatures, which prove that the peer has the private
/// key of its certificate.
macro_rules! verify_handshake_signatures {
    ($side:expr) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12(message, der, signature).map_err(|error| explain(error, der, $side))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13(message, der, signature).map_err(|error| explain(error, der, $side))
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            algorithms().supported_schemes()
        }
    };
}

fn verify_tls12(
    message: &[u8],
    der: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(certificate) = Certificate::parse_version_1(der) else {
        return verify_tls12_signature(message, der, signature, algorithms());
    };
    let scheme = algorithms().mapping.iter().find(|(scheme, _)| *scheme == signature.scheme);
    let (_, candidates) = scheme.ok_or(CertificateError::BadSignature)?;
    certificate.verify_signature(candidates, message, signature.signature())?;
    Ok(HandshakeSignatureValid::assertion())
}

fn verify_tls13(
    message: &[u8],
    der: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(certificate) = Certificate::parse_version_1(der) else {
        return verify_tls13_signature(message, der, signature, algorithms());
    };
    let key = certificate.public_key()?.into();
    verify_tls13_signature_with_raw_key(message, &key, signature, algorithms())
}

/// The verifier of the certificates that servers present.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) trusted: TrustStore,
    pub(crate) trusts_system: bool,
    pub(crate) accepts_any: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.accepts_any {
            return Ok(ServerCertVerified::assertion());
        }
        let verify = |store: &TrustStore| store.verify_server(der, intermediates, name, now);
        let mut result = verify(&self.trusted);
        if self.trusts_system
            && let Err(first) = result
        {
            // Prefer the error of the store that contains the issuer.
            let is_unrelated = self.trusted.roots.is_empty()
                || first == Error::from(CertificateError::UnknownIssuer);
            result = verify(&TrustStore::system())
                .map_err(|second| if is_unrelated { second } else { first });
        }
        result.map_err(|error| explain(error, der, Side::Server))?;
        Ok(ServerCertVerified::assertion())
    }

    verify_handshake_signatures!(Side::Server);
}

/// The verifier of the certificates that clients present.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    trusted: TrustStore,
    standard: Arc<dyn ClientCertVerifier>,
    is_required: bool,
}

impl ClientVerifier {
    /// Creates a verifier. `is_required` rejects clients without a certificate.
    pub(crate) fn new(trusted: TrustStore, is_required: bool) -> Result<Self, String> {
        let roots = Arc::new(trusted.roots.clone());
        let standard = WebPkiClientVerifier::builder_with_provider(roots, provider()).build();
        Ok(Self { trusted, standard: standard.map_err(|e| e.to_string())?, is_required })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.standard.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let result = match self.trusted.verify_client(der, now) {
            Some(result) => result.map(|()| ClientCertVerified::assertion()),
            None => self.standard.verify_client_cert(der, intermediates, now),
        };
        result.map_err(|error| explain(error, der, Side::Client))
    }

    verify_handshake_signatures!(Side::Client);
}
