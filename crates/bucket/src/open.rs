//! Opens the object store for a URL: a local directory, memory, S3, Azure or GCS.
//!
//! Each remote store gets two clients. The first client has no built-in retries. `Bucket` retries
//! its requests instead, so it can count every failed attempt and detect when the outcome of a
//! conditional write is unknown. The second client retries internally. It is used for multipart
//! uploads and long listings, which only the client itself can resume.

use std::collections::HashMap;
use std::str::FromStr;
use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, RetryConfig};
use parking_lot::Mutex;
use varve_disk::RealDisk;
use varve_runtime::config::environment;
use varve_runtime::hide_password;

use crate::address::redirect_s3;
use crate::http::Connector;
use crate::local::LocalStore;
use crate::{BucketConfig, BucketError, Result, google_credentials, storage_class};

/// The two clients of an opened store.
pub(crate) struct StorePair {
    /// The client without retries, which reports every failed attempt.
    pub(crate) plain: Arc<dyn ObjectStore>,
    /// The client with built-in retries, for multipart uploads and listings.
    pub(crate) retrying: Arc<dyn ObjectStore>,
}

/// Returns whether `url` refers to a server, and not to a local directory or to memory.
pub(crate) fn is_remote(url: &str) -> bool {
    url.split_once("://").is_some_and(|(scheme, _)| !matches!(scheme, "file" | "memory"))
}

/// In-memory buckets by name. They live as long as the process.
static MEMORY: Mutex<Option<HashMap<String, Arc<InMemory>>>> = Mutex::new(None);

/// Prefixes of the environment variables of each provider.
const S3_VARIABLES: &[&str] = &["AWS_"];
const AZURE_VARIABLES: &[&str] = &["AZURE_", "MSI_ENDPOINT"];
const GCS_VARIABLES: &[&str] = &["SERVICE_ACCOUNT", "GOOGLE_"];

/// The store that a URL refers to.
enum Target {
    /// A local directory, which has not been accessed yet.
    Dir(String),
    Opened(StorePair),
}

/// Opens the store at `url`.
pub(crate) fn open(url: &str, config: &BucketConfig) -> Result<StorePair> {
    let path = match resolve(url, config)? {
        Target::Opened(stores) => return Ok(stores),
        Target::Dir(path) => path,
    };
    let store = LocalStore::open(Arc::new(RealDisk), std::path::Path::new(&path)).map_err(|e| {
        BucketError::Config {
            url: hide_password(url),
            detail: format!("failed to open directory: {e}"),
        }
    })?;
    let store: Store = Arc::new(store);
    Ok(StorePair { plain: store.clone(), retrying: store })
}

/// Checks the URL and the settings of a bucket as [`Bucket::open`](crate::Bucket::open) does, but
/// creates no directory and makes no request. Must be called within a Tokio runtime.
///
/// # Errors
/// Fails if the bucket could not be opened with these settings.
pub fn validate(url: &str, config: &BucketConfig) -> Result<()> {
    resolve(url, config).map(drop)
}

/// Returns the keys of `bucket.client.options` that no provider knows, if `url` is local. A local
/// bucket ignores its options, whereas [`validate`] checks the options of a remote bucket.
pub fn unknown_options<'a>(url: &str, config: &'a BucketConfig) -> Vec<&'a str> {
    let is_known = |key: &str| {
        AmazonS3ConfigKey::from_str(key).is_ok()
            || AzureConfigKey::from_str(key).is_ok()
            || GoogleConfigKey::from_str(key).is_ok()
    };
    let keys = config.options.keys().map(String::as_str);
    keys.filter(|key| !is_remote(url) && !is_known(&key.to_ascii_lowercase())).collect()
}

fn resolve(url: &str, config: &BucketConfig) -> Result<Target> {
    let fail = |detail: String| BucketError::Config { url: hide_password(url), detail };
    let config = &config.for_url(url).map_err(fail)?;
    storage_class::validate(url, config).map_err(fail)?;
    let Some((scheme, rest)) = url.split_once("://") else {
        let remote = ["s3:", "s3a:", "az:", "azure:", "gs:", "gcs:", "file:", "memory:"];
        if remote.iter().any(|scheme| url.starts_with(scheme)) {
            return Err(fail(
                "the scheme must be followed by two slashes, as in s3://bucket".to_owned(),
            ));
        }
        if url.is_empty() {
            return Err(fail("the URL has no path".to_owned()));
        }
        return Ok(Target::Dir(url.to_owned()));
    };
    let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if scheme == "file" {
        // file:///path has an empty host; file://path would be ambiguous.
        if !name.is_empty() && name != "localhost" {
            return Err(fail("a file URL must have three slashes, as in file:///path".to_owned()));
        }
        return Ok(Target::Dir(format!("/{prefix}")));
    }
    if scheme == "memory" {
        let mut stores = MEMORY.lock();
        let store = stores.get_or_insert_default().entry(name.to_owned()).or_default().clone();
        return prefixed(store.clone(), store, prefix, fail).map(Target::Opened);
    }
    if name.is_empty() {
        return Err(fail("the URL has no bucket name".to_owned()));
    }
    let (plain, retrying) = match scheme {
        "s3" | "s3a" => build_clients(config, |retry| s3(name, config, retry)).map_err(fail)?,
        "az" | "azure" => {
            build_clients(config, |retry| azure(name, config, retry)).map_err(fail)?
        }
        "gs" | "gcs" => build_clients(config, |retry| gcs(name, config, retry)).map_err(fail)?,
        other => {
            let detail =
                format!("scheme {other:?} is not one of file, memory, s3, az, azure, gs, gcs");
            return Err(fail(detail));
        }
    };
    prefixed(plain, retrying, prefix, fail).map(Target::Opened)
}

type Store = Arc<dyn ObjectStore>;

fn prefixed(
    plain: Store,
    retrying: Store,
    prefix: &str,
    fail: impl Fn(String) -> BucketError,
) -> Result<StorePair> {
    let prefix = Path::parse(prefix.trim_end_matches('/')).map_err(|e| fail(e.to_string()))?;
    if prefix.as_ref().is_empty() {
        return Ok(StorePair { plain, retrying });
    }
    Ok(StorePair {
        plain: Arc::new(PrefixStore::new(plain, prefix.clone())),
        retrying: Arc::new(PrefixStore::new(retrying, prefix)),
    })
}

/// Returns the custom endpoint configured for a bucket, such as `http://minio:9000`. Returns `None`
/// for the provider's default endpoint and for a local directory.
pub fn endpoint(url: &str, config: &BucketConfig) -> Option<String> {
    let is_for_credentials =
        |key: &str| ["sts", "msi", "metadata", "identity"].iter().any(|part| key.contains(part));
    option(url, config, |key| is_endpoint(key) && !is_for_credentials(key))
}

/// Returns the effective value of the provider option whose key in lower case `matches`.
pub(crate) fn option(
    url: &str,
    config: &BucketConfig,
    matches: impl Fn(&str) -> bool,
) -> Option<String> {
    let prefixes = match url.split_once("://")?.0 {
        "s3" | "s3a" => S3_VARIABLES,
        "az" | "azure" => AZURE_VARIABLES,
        "gs" | "gcs" => GCS_VARIABLES,
        _ => return None,
    };
    let all = variables(prefixes, config).into_iter().chain(configured_options(config));
    all.rev().find(|(key, _)| matches(key)).map(|(_, value)| value)
}

/// Returns the environment variables with the given prefixes that apply to a bucket, with their
/// names in lower case.
fn variables(prefixes: &[&str], config: &BucketConfig) -> Vec<(String, String)> {
    let applies = |name: &str| {
        config.connection.as_ref().is_none_or(|connection| connection.environment.contains(&name))
    };
    let all = prefixes.iter().flat_map(|prefix| environment(prefix));
    let applicable = all.filter(|(name, _)| applies(name));
    applicable.map(|(name, value)| (name.to_ascii_lowercase(), value)).collect()
}

/// Returns the options of the objstore file and then `bucket.client.options`, with their keys in
/// lower case.
fn configured_options(config: &BucketConfig) -> Vec<(String, String)> {
    let from_file = config.connection.iter().flat_map(|connection| &connection.options);
    let from_file = from_file.map(|(key, value)| ((*key).to_owned(), value.clone()));
    let own = config.options.iter().map(|(key, value)| (key.to_ascii_lowercase(), value.clone()));
    from_file.chain(own).collect()
}

fn connector(config: &BucketConfig) -> Connector {
    config.connection.as_ref().map(|connection| connection.connector.clone()).unwrap_or_default()
}

fn build_clients(
    config: &BucketConfig,
    build: impl Fn(RetryConfig) -> Result<Store, String>,
) -> Result<(Store, Store), String> {
    let none = RetryConfig { max_retries: 0, ..RetryConfig::default() };
    let retrying = RetryConfig {
        max_retries: config.max_retries as usize,
        retry_timeout: config.timeout(0) * 4,
        backoff: BackoffConfig {
            init_backoff: config.min_backoff.0.max(std::time::Duration::from_millis(1)),
            max_backoff: config.max_backoff.0.max(std::time::Duration::from_millis(1)),
            base: 2.0,
        },
    };
    Ok((build(none)?, build(retrying)?))
}

/// Configures a provider's builder from the environment variables with the given prefixes, and then
/// from the configured options, which take precedence.
fn configure<K: FromStr, B>(
    mut builder: B,
    prefixes: &[&str],
    config: &BucketConfig,
    set: impl Fn(B, K, &str) -> B,
) -> Result<B, String> {
    for (name, value) in variables(prefixes, config) {
        // Ignore unknown variables, which may belong to other programs.
        if let Ok(key) = K::from_str(&name) {
            builder = set(builder, key, validate_option(&name, &value)?);
        }
    }
    configured_options(config).iter().try_fold(builder, |builder, (key, value)| {
        let unknown = |_| format!("this provider has no option {key:?} (bucket.client.options)");
        Ok(set(builder, K::from_str(key).map_err(unknown)?, validate_option(key, value)?))
    })
}

/// Trims and validates an option's value. An endpoint must be a URL: the clients would accept any
/// string and then fail on every request.
fn validate_option<'a>(key: &str, value: &'a str) -> Result<&'a str, String> {
    let value = value.trim();
    if !is_endpoint(key) {
        return Ok(value);
    }
    let rest = value.strip_prefix("http://").or_else(|| value.strip_prefix("https://"));
    let has_host = rest.is_some_and(|rest| !rest.starts_with('/') && !rest.contains(' '));
    if has_host && reqwest::Url::parse(value).is_ok() {
        Ok(value)
    } else {
        Err(format!("option {key} is not a URL such as http://minio:9000"))
    }
}

fn is_endpoint(key: &str) -> bool {
    (key.ends_with("endpoint") || key.contains("endpoint_url")) && !key.contains("use_")
}

/// Returns the default HTTP client options. The client's own timeout is disabled, because
/// [`crate::Bucket`] sets a timeout per request based on its size. Plain HTTP is allowed: all
/// default endpoints use TLS, so an `http://` endpoint is always configured deliberately.
fn default_client_options() -> ClientOptions {
    ClientOptions::new()
        .with_timeout_disabled()
        .with_connect_timeout(std::time::Duration::from_secs(10))
        .with_allow_http(true)
}

fn s3(bucket: &str, config: &BucketConfig, retry: RetryConfig) -> Result<Store, String> {
    let builder = AmazonS3Builder::new()
        .with_client_options(default_client_options())
        .with_http_connector(connector(config));
    let set = |b: AmazonS3Builder, key: AmazonS3ConfigKey, value: &str| b.with_config(key, value);
    let mut builder = configure(builder, S3_VARIABLES, config, set)?;
    if let Some(own_url) = &config.inherited_from {
        builder = redirect_s3(builder, own_url, bucket)?;
    }
    let built = builder.with_bucket_name(bucket).with_retry(retry).build();
    Ok(Arc::new(built.map_err(|e| e.to_string())?))
}

fn azure(container: &str, config: &BucketConfig, retry: RetryConfig) -> Result<Store, String> {
    let builder = MicrosoftAzureBuilder::new()
        .with_client_options(default_client_options())
        .with_http_connector(connector(config));
    let set =
        |b: MicrosoftAzureBuilder, key: AzureConfigKey, value: &str| b.with_config(key, value);
    let builder = configure(builder, AZURE_VARIABLES, config, set)?;
    let built = builder.with_container_name(container).with_retry(retry).build();
    Ok(Arc::new(built.map_err(|e| e.to_string())?))
}

fn gcs(bucket: &str, config: &BucketConfig, retry: RetryConfig) -> Result<Store, String> {
    // Varve deletes one object at a time, and proxies and emulators may lack the batch API.
    let builder = GoogleCloudStorageBuilder::new()
        .with_disable_bulk_delete(true)
        .with_client_options(default_client_options())
        .with_http_connector(connector(config));
    let set =
        |b: GoogleCloudStorageBuilder, key: GoogleConfigKey, value: &str| b.with_config(key, value);
    let builder = configure(builder, GCS_VARIABLES, config, set)?;
    let builder = builder.with_bucket_name(bucket).with_retry(retry);
    let built = google_credentials::reload_on_change(builder)?.build();
    Ok(Arc::new(built.map_err(|e| e.to_string())?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(url: &str, options: &[(&str, &str)], error: Option<&str>) {
        let options = options.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        let config = BucketConfig { options, ..BucketConfig::default() };
        match (open(url, &config), error) {
            (Ok(_), None) => {}
            (Ok(_), Some(e)) => panic!("{url} was opened, expected {e:?}"),
            (Err(got), Some(e)) => assert!(got.to_string().contains(e), "{url}: {got}"),
            (Err(got), None) => panic!("{url}: {got}"),
        }
    }

    #[test]
    fn open_validates_urls_and_options() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b").display().to_string();
        check(&path, &[], None);
        check(&format!("file://{path}"), &[], None);
        check("memory://", &[], None);
        check("memory://open-test/pre/fix", &[], None);
        let keys = [
            ("aws_access_key_id", "a"),
            ("aws_secret_access_key", "b"),
            ("aws_region", "x"),
            ("aws_endpoint", "http://127.0.0.1:1"),
        ];
        check("s3://bucket/prefix", &keys, None);
        check("az://container", &[("azure_storage_use_emulator", "true")], None);
        check("s3://bucket", &[("aws_regoin", "x")], Some("aws_regoin"));
        check("file://host/path", &[], Some("three slashes"));
        check("ftp://host/path", &[], Some("\"ftp\" is not one of"));
        check("s3://", &[], Some("no bucket"));
        check("s3:/bucket", &[], Some("two slashes"));
        check("s3://bucket", &[("aws_endpoint", "minio:9000")], Some("not a URL such as"));
        check("az://c", &[("azure_storage_endpoint", "azurite:1")], Some("not a URL such as"));
        check("", &[], Some("no path"));
    }

    #[test]
    fn storage_class_must_be_readable_and_known() {
        for (url, endpoint, class, expected) in [
            ("s3://b", None, "GLACIER_IR", ""),
            ("s3://b", Some("http://ceph"), "COLD_POOL", ""),
            ("s3://b", None, "STANDARD-IA", "expected one of STANDARD,"),
            ("s3://b", None, "DEEP_ARCHIVE", "cannot read archived objects"),
            ("s3://b", Some("http://ceph"), "glacier", "cannot read archived objects"),
            ("memory://", None, "STANDARD", "only S3 buckets"),
        ] {
            let options = endpoint.iter().map(|e| ("aws_endpoint".into(), (*e).into())).collect();
            let config =
                BucketConfig { options, storage_class: class.into(), ..Default::default() };
            let error = open(url, &config).err().map(|e| e.to_string()).unwrap_or_default();
            assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{error}");
        }
    }

    #[test]
    fn debug_output_hides_option_values() {
        let options = [("aws_secret_access_key".to_owned(), "hush".to_owned())].into();
        let config = BucketConfig { options, ..BucketConfig::default() };
        assert!(!format!("{config:?}").contains("hush"));
    }
}
