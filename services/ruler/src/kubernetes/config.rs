//! The `ruler.kubernetes` section of the configuration.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use varve_kubernetes::{ApiServerConfig, Client};
use varve_model::TenantId;
use varve_runtime::config::HumanDuration;

const SECTION: &str = "ruler.kubernetes";

/// Rules from the `PrometheusRule` objects of a Kubernetes cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct KubernetesConfig {
    /// Selectors of the objects to load. If empty, rulers do not call the Kubernetes API.
    pub prometheus_rules: Vec<PrometheusRuleSelector>,
    /// Interval between listings of the objects.
    pub refresh_interval: HumanDuration,
    /// URL of the API server. If empty, the API server of the pod's cluster is used. With an
    /// `http://` URL, as with `kubectl proxy`, no token is sent.
    pub api_server: String,
    /// Path of the bearer token for the API server. The file is read before each listing.
    pub token_file: PathBuf,
    /// Path of the CA certificates that verify the API server. The file is read before each listing.
    pub ca_file: PathBuf,
}

/// A set of `PrometheusRule` objects, and the options with which their rules are evaluated.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct PrometheusRuleSelector {
    /// Label selector in the syntax of `kubectl --selector`, such as `team=a,tier notin (test)`. If
    /// empty, all objects match.
    pub label_selector: String,
    /// Namespaces of the objects. If empty, all namespaces are searched, which requires a
    /// cluster-wide permission.
    pub namespaces: Vec<String>,
    /// Tenant whose series the rules read and write. Defaults to `anonymous`.
    pub tenant: Option<String>,
    /// A label name, such as `cluster`. If set, the rules are evaluated separately for each value
    /// of the label.
    pub for_each: Option<String>,
}

impl Default for KubernetesConfig {
    fn default() -> Self {
        let ApiServerConfig { api_server, token_file, ca_file } = ApiServerConfig::default();
        Self {
            prometheus_rules: Vec::new(),
            refresh_interval: HumanDuration::from_secs(15),
            api_server,
            token_file,
            ca_file,
        }
    }
}

impl KubernetesConfig {
    /// Checks the settings without reading any file.
    pub(crate) fn validate(&self) -> Result<(), String> {
        if self.refresh_interval.as_ms() == 0 {
            return Err("ruler.kubernetes.refresh_interval must be greater than 0".to_owned());
        }
        self.api_server_config().validate(SECTION)?;
        let setting = "ruler.kubernetes.prometheus_rules";
        for selector in &self.prometheus_rules {
            let tenant = selector.tenant.as_deref().map(TenantId::new).transpose();
            tenant.map_err(|e| format!("{setting}: invalid tenant: {e}"))?;
            if selector.for_each.as_deref() == Some("") {
                return Err(format!("{setting}: for_each must be a label name"));
            }
            if let Some(name) = selector.namespaces.iter().find(|name| !is_namespace(name)) {
                return Err(format!(
                    "{setting}: invalid namespace {name:?}; to search all namespaces, list none"
                ));
            }
        }
        Ok(())
    }

    /// Creates a client with the current token and CA certificates.
    pub(super) fn client(&self) -> Result<Client, String> {
        Client::new(&self.api_server_config(), SECTION)
    }

    fn api_server_config(&self) -> ApiServerConfig {
        ApiServerConfig {
            api_server: self.api_server.clone(),
            token_file: self.token_file.clone(),
            ca_file: self.ca_file.clone(),
        }
    }
}

fn is_namespace(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

#[cfg(test)]
mod tests {
    use varve_runtime::config::parse;

    use super::*;

    #[test]
    fn invalid_settings_are_rejected() {
        for (yaml, expected) in [
            ("refresh_interval: 0", "refresh_interval"),
            ("api_server: 'kubernetes:443'", "api_server"),
            ("api_server: 'https://user:secret@kubernetes'", "api_server"),
            ("prometheus_rules: [{namespaces: ['*']}]", "invalid namespace"),
            ("prometheus_rules: [{namespaces: ['']}]", "invalid namespace"),
            ("prometheus_rules: [{tenant: a/b}]", "invalid tenant"),
            ("prometheus_rules: [{for_each: ''}]", "for_each"),
        ] {
            let error = parse::<KubernetesConfig>(yaml).unwrap().validate().expect_err(yaml);
            assert!(error.contains(expected), "{yaml}: {error}");
        }
    }
}
