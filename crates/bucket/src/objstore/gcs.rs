//! The `config` section of the type `GCS`.

use serde::Deserialize;

use super::http::Http;
use super::{Provider, Translation, require_name};

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Gcs {
    bucket: String,
    service_account: String,
    http_config: Http,
    use_grpc: String,
    grpc_conn_pool_size: String,
    chunk_size_bytes: String,
    max_retries: String,
}

impl Provider for Gcs {
    fn translate(self, to: &mut Translation) -> Result<String, String> {
        require_name("bucket", &self.bucket)?;
        to.set("google_service_account_key", &self.service_account);
        if self.service_account.is_empty() {
            to.connection.environment = &["GOOGLE_APPLICATION_CREDENTIALS"];
        }
        self.http_config.translate(to)?;
        to.ignore(&[
            ("use_grpc", &self.use_grpc, "false"),
            ("grpc_conn_pool_size", &self.grpc_conn_pool_size, "0"),
            ("chunk_size_bytes", &self.chunk_size_bytes, "0"),
            ("max_retries", &self.max_retries, "0"),
        ]);
        Ok(format!("gs://{}", self.bucket))
    }
}
