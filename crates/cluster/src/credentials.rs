//! The cluster secret, which authenticates every call between nodes.

use std::fmt;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};
use varve_model::ErrorKind;
use varve_runtime::{random_bytes, trace};
use varve_wire::status::status;

/// The gRPC metadata key that carries the secret.
const SECRET_METADATA_KEY: &str = "varve-cluster-secret";

/// The secret shared by the nodes of a cluster: 64 hexadecimal digits.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(String);

impl Secret {
    pub(crate) fn random() -> Self {
        Self(random_bytes::<32>().iter().map(|byte| format!("{byte:02x}")).collect())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<secret>")
    }
}

/// A process's copy of the cluster secret. The secret is set when the process first reads the
/// cluster table. Clones share the same value.
#[derive(Clone, Debug, Default)]
pub struct Credentials(Arc<OnceLock<MetadataValue<Ascii>>>);

impl Credentials {
    /// Sets the secret. Only the first call has an effect.
    pub(crate) fn set_secret(&self, secret: &Secret) {
        if let Ok(mut value) = MetadataValue::try_from(&secret.0) {
            value.set_sensitive(true);
            let _ = self.0.set(value);
        }
    }

    /// Authenticates an incoming call.
    ///
    /// # Errors
    /// UNAVAILABLE while this process does not know the secret yet, and UNAUTHENTICATED if the call
    /// does not carry it.
    pub(crate) fn check(&self, headers: &http::HeaderMap) -> Result<(), Status> {
        let Some(secret) = self.0.get() else {
            return Err(status(
                ErrorKind::Unavailable,
                "the node is starting and has not loaded the cluster table yet",
            ));
        };
        let given = headers.get(SECRET_METADATA_KEY).map_or(&[][..], |value| value.as_bytes());
        let secret = secret.as_encoded_bytes();
        // Compare in constant time, so that timing does not reveal a matching prefix.
        let differs = given.iter().zip(secret).fold(0, |all, (a, b)| all | (a ^ b));
        if given.len() != secret.len() || differs != 0 {
            let text = "the caller does not have this cluster's secret, so it is using a different \
                 bucket";
            return Err(status(ErrorKind::Unauthenticated, text));
        }
        Ok(())
    }
}

/// Adds the secret and the current trace to an outgoing call.
impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(secret) = self.0.get() {
            request.metadata_mut().insert(SECRET_METADATA_KEY, secret.clone());
        }
        trace::inject(|name, value| {
            if let Ok(value) = MetadataValue::<Ascii>::try_from(value) {
                request.metadata_mut().insert(name, value);
            }
        });
        Ok(request)
    }
}
