//! Google credentials that follow changes of their file.
//!
//! `object_store` reads this file only once. It reads the token files of AWS and Azure again
//! whenever it renews their credentials.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::gcp::{
    GcpCredential, GcpCredentialProvider, GoogleCloudStorageBuilder, GoogleConfigKey,
};
use tokio::sync::watch;
use varve_runtime::watch_files;

/// The file that `gcloud auth application-default login` writes, relative to the home directory.
const DEFAULT_FILE: &str = ".config/gcloud/application_default_credentials.json";

#[derive(Debug)]
struct ReloadedCredentials(watch::Receiver<Arc<GcpCredentialProvider>>);

#[async_trait]
impl CredentialProvider for ReloadedCredentials {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let current = Arc::clone(&self.0.borrow());
        current.get_credential().await
    }
}

/// Makes the store of `builder` reload its credentials file, if it has one.
pub(crate) fn reload_on_change(
    builder: GoogleCloudStorageBuilder,
) -> Result<GoogleCloudStorageBuilder, String> {
    let Some(path) = credentials_file(&builder) else { return Ok(builder) };
    let template = builder.clone();
    let credentials = watch_files("Google credentials", move |files| {
        files.read(&path)?;
        let store = template.clone().build().map_err(|e| e.to_string())?;
        Ok(Arc::clone(store.credentials()))
    })?;
    Ok(builder.with_credentials(Arc::new(ReloadedCredentials(credentials))))
}

/// Returns the file from which `builder` reads its credentials.
fn credentials_file(builder: &GoogleCloudStorageBuilder) -> Option<PathBuf> {
    let option = |key| builder.get_config_value(&key);
    if option(GoogleConfigKey::ServiceAccountKey).or(option(GoogleConfigKey::BearerToken)).is_some()
    {
        return None;
    }
    match option(GoogleConfigKey::ServiceAccount)
        .or(option(GoogleConfigKey::ApplicationCredentials))
    {
        Some(path) => Some(path.into()),
        None => Some(std::env::home_dir()?.join(DEFAULT_FILE)).filter(|path| path.exists()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use crate::http::Connector;

    #[tokio::test(start_paused = true)]
    async fn replaced_service_account_is_used() {
        let Some(openssl) = varve_testkit::dependency::OPENSSL.require() else { return };
        let key = openssl.command().args(["genrsa", "2048"]).output().unwrap().stdout;
        let key = String::from_utf8(key).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("account.json");
        let write = |disable_oauth: bool| {
            let account = json!({
                "private_key": key,
                "private_key_id": "1",
                "client_email": "varve@example.org",
                "disable_oauth": disable_oauth,
            });
            std::fs::write(&path, account.to_string()).unwrap();
        };
        write(true);
        let builder = GoogleCloudStorageBuilder::new()
            .with_http_connector(Connector::default())
            .with_bucket_name("b")
            .with_service_account_path(path.to_string_lossy());
        let store = reload_on_change(builder).unwrap().build().unwrap();
        assert!(store.credentials().get_credential().await.unwrap().bearer.is_empty());
        write(false);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert!(!store.credentials().get_credential().await.unwrap().bearer.is_empty());
    }
}
