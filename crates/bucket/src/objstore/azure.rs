//! The `config` section of the type `AZURE`.

use serde::Deserialize;

use super::http::Http;
use super::{Provider, Translation, require, require_host, require_name};

/// The variables that provide the identity of a process whose file has no credentials.
const IDENTITY_VARIABLES: &[&str] = &[
    "AZURE_TENANT_ID",
    "AZURE_CLIENT_ID",
    "AZURE_CLIENT_SECRET",
    "AZURE_FEDERATED_TOKEN_FILE",
    "AZURE_AUTHORITY_HOST",
    "MSI_ENDPOINT",
];
const DEFAULT_SUFFIX: &str = "core.windows.net";

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Azure {
    storage_account: String,
    container: String,
    endpoint: String,
    storage_account_key: String,
    storage_connection_string: String,
    user_assigned_id: String,
    az_tenant_id: String,
    client_id: String,
    client_secret: String,
    http_config: Http,
    /// Cannot be rejected, because it defaults to true. A missing container is reported as an
    /// error of the bucket.
    #[serde(rename = "storage_create_container")]
    _storage_create_container: bool,
    max_retries: String,
    reader_config: Reader,
    pipeline_config: Pipeline,
    msi_resource: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Reader {
    max_retry_requests: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Pipeline {
    max_tries: String,
    try_timeout: String,
    retry_delay: String,
    max_retry_delay: String,
}

impl Provider for Azure {
    fn translate(self, to: &mut Translation) -> Result<String, String> {
        require_name("container", &self.container)?;
        self.translate_credentials(to)?;
        if self.storage_connection_string.is_empty() {
            require("storage_account", &self.storage_account)?;
            to.set("azure_storage_account_name", &self.storage_account);
            if !self.endpoint.is_empty() {
                require_host(&self.endpoint)?;
                let url = format!("https://{}.{}", self.storage_account, self.endpoint);
                to.set("azure_storage_endpoint", &url);
            }
        } else {
            self.translate_connection_string(to)?;
        }
        self.http_config.translate(to)?;
        let pipeline = &self.pipeline_config;
        to.ignore(&[
            ("max_retries", &self.max_retries, "0"),
            ("reader_config.max_retry_requests", &self.reader_config.max_retry_requests, "0"),
            ("pipeline_config.max_tries", &pipeline.max_tries, "0"),
            ("pipeline_config.try_timeout", &pipeline.try_timeout, "0s"),
            ("pipeline_config.retry_delay", &pipeline.retry_delay, "0s"),
            ("pipeline_config.max_retry_delay", &pipeline.max_retry_delay, "0s"),
            ("msi_resource", &self.msi_resource, ""),
        ]);
        Ok(format!("az://{}", self.container))
    }
}

impl Azure {
    fn translate_credentials(&self, to: &mut Translation) -> Result<(), String> {
        let principal = [
            ("az_tenant_id", "azure_tenant_id", &self.az_tenant_id),
            ("client_id", "azure_client_id", &self.client_id),
            ("client_secret", "azure_client_secret", &self.client_secret),
        ];
        if principal.iter().any(|(_, _, value)| !value.is_empty()) {
            for (field, option, value) in principal {
                require(field, value)?;
                to.set(option, value);
            }
        }
        to.set("azure_storage_account_key", &self.storage_account_key);
        to.set("azure_client_id", &self.user_assigned_id);
        let methods = [
            ("storage_account_key", &self.storage_account_key),
            ("storage_connection_string", &self.storage_connection_string),
            ("user_assigned_id", &self.user_assigned_id),
            ("client_secret", &self.client_secret),
        ];
        let mut used = methods.iter().filter(|(_, value)| !value.is_empty()).map(|(name, _)| *name);
        to.connection.environment = match (used.next(), used.next()) {
            (Some(a), Some(b)) => return Err(format!("set only one of config.{a} and config.{b}")),
            (None, _) => IDENTITY_VARIABLES,
            // These variables locate the token service. They hold no credentials.
            (Some("user_assigned_id"), _) => &["MSI_ENDPOINT"],
            (Some("client_secret"), _) => &["AZURE_AUTHORITY_HOST"],
            (Some(_), _) => &[],
        };
        Ok(())
    }

    /// Translates the connection string. As in Thanos, its account and endpoint take precedence.
    fn translate_connection_string(&self, to: &mut Translation) -> Result<(), String> {
        let invalid = |cause: &str| format!("invalid config.storage_connection_string: {cause}");
        let (mut account, mut endpoint) = (self.storage_account.as_str(), None);
        let (mut scheme, mut suffix) = ("https", DEFAULT_SUFFIX);
        let parts = self.storage_connection_string.split(';').map(str::trim);
        for (index, part) in parts.filter(|part| !part.is_empty()).enumerate() {
            match part.split_once('=') {
                Some(("AccountName", value)) => account = value,
                Some(("AccountKey", value)) => to.set("azure_storage_account_key", value),
                Some(("SharedAccessSignature", value)) => to.set("azure_storage_sas_key", value),
                Some(("DefaultEndpointsProtocol", value)) => scheme = value,
                Some(("EndpointSuffix", value)) => suffix = value,
                Some(("BlobEndpoint", value)) => endpoint = Some(value.to_owned()),
                Some(("QueueEndpoint" | "TableEndpoint" | "FileEndpoint", _)) => {}
                // The message omits the part, which may be a secret.
                _ => return Err(invalid(&format!("part {} is not a known KEY=VALUE", index + 1))),
            }
        }
        let has = |option: &str| to.connection.options.contains_key(option);
        if !has("azure_storage_account_key") && !has("azure_storage_sas_key") {
            return Err(invalid("it has neither AccountKey nor SharedAccessSignature"));
        }
        require("storage_account", account)?;
        to.set("azure_storage_account_name", account);
        let endpoint = endpoint.unwrap_or_else(|| format!("{scheme}://{account}.blob.{suffix}"));
        to.set("azure_storage_endpoint", &endpoint);
        Ok(())
    }
}
