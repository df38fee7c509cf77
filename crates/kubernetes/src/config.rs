//! The settings for reaching an API server.

use std::path::PathBuf;

use reqwest::Url;
use serde::{Deserialize, Serialize};

/// The address and credentials of a Kubernetes API server. The defaults work in a pod.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct ApiServerConfig {
    /// URL of the API server. If empty, the API server of the pod's cluster is used. With an
    /// `http://` URL, as with `kubectl proxy`, no token is sent.
    pub api_server: String,
    /// Path of the bearer token for the API server.
    pub token_file: PathBuf,
    /// Path of the CA certificates that verify the API server.
    pub ca_file: PathBuf,
}

impl Default for ApiServerConfig {
    fn default() -> Self {
        let account = PathBuf::from("/var/run/secrets/kubernetes.io/serviceaccount");
        Self {
            api_server: String::new(),
            token_file: account.join("token"),
            ca_file: account.join("ca.crt"),
        }
    }
}

impl ApiServerConfig {
    /// Checks the settings without reading any file. `section` is the key of their section.
    ///
    /// # Errors
    /// Fails if the URL is invalid or contains credentials.
    pub fn validate(&self, section: &str) -> Result<(), String> {
        let is_valid = |url: Url| {
            matches!(url.scheme(), "http" | "https")
                && url.username().is_empty()
                && url.password().is_none()
        };
        if !self.api_server.is_empty() && !Url::parse(&self.api_server).is_ok_and(is_valid) {
            return Err(format!(
                "{section}.api_server must be an http:// or https:// URL without credentials"
            ));
        }
        Ok(())
    }
}
