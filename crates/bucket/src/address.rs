//! The address of a bucket, and the settings of a second bucket that is named only by its URL.
//!
//! An endpoint can contain the name of a bucket, and the client then ignores the name in the URL.
//! A second bucket therefore inherits the server of Varve's bucket, but never that name.

use std::fmt;
use std::path::Path;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use serde::{Deserialize, Serialize};
use varve_runtime::hide_password;

use crate::open::{endpoint, option};
use crate::{Bucket, BucketConfig};

/// The place at which a bucket is stored, in a form that can be compared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketAddress {
    /// The custom endpoint or the Azure account. Empty for a directory and for a default endpoint.
    pub server: String,
    /// The URL, or the absolute path of a directory, without a final slash.
    pub url: String,
}

impl BucketAddress {
    /// Returns whether this address is a prefix or a directory within `other`.
    pub fn is_inside(&self, other: &Self) -> bool {
        self.server == other.server && self.url.starts_with(&format!("{}/", other.url))
    }
}

impl fmt::Display for BucketAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.server.as_str() {
            "" => f.write_str(&self.url),
            server => write!(f, "{} at {server}", self.url),
        }
    }
}

impl Bucket {
    /// Returns the bucket's address. Makes no request.
    pub fn address(&self) -> BucketAddress {
        let (url, config) = (self.url().trim_end_matches('/'), &self.0.config);
        let Some((scheme, rest)) = split(url) else {
            let path = url.strip_prefix("file://localhost").or(url.strip_prefix("file://"));
            let path = Path::new(path.unwrap_or(url));
            let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
            return BucketAddress { server: String::new(), url: path.display().to_string() };
        };
        let is_virtual = option(url, config, |key| key.ends_with("virtual_hosted_style_request"))
            .is_some_and(|value| is_true(&value));
        let named = config.inherited_from.as_deref().unwrap_or(url);
        let server = endpoint(url, config)
            .map(|endpoint| {
                let server = without_host_label(&endpoint, name(named)).filter(|_| is_virtual);
                hide_password(server.as_ref().unwrap_or(&endpoint).trim().trim_end_matches('/'))
            })
            .or_else(|| option(url, config, |key| key.ends_with("account_name")));
        BucketAddress { server: server.unwrap_or_default(), url: format!("{scheme}://{rest}") }
    }
}

impl BucketConfig {
    /// Returns the settings for a second bucket that has only a URL. `self` describes the bucket at
    /// `own_url`. At the same provider, the second bucket uses its server and credentials.
    pub fn for_second_bucket(&self, own_url: &str) -> Self {
        let inherited_from = Some(own_url.to_owned());
        Self { storage_class: String::new(), inherited_from, ..self.clone() }
    }

    /// Returns the settings that apply to the bucket at `url`.
    ///
    /// # Errors
    /// Fails if the path of an inherited endpoint names another bucket.
    pub(crate) fn for_url(&self, url: &str) -> Result<Self, String> {
        let Some(own) = &self.inherited_from else { return Ok(self.clone()) };
        let scheme = |url| split(url).map(|(scheme, _)| scheme);
        if scheme(own.as_str()) != scheme(url) {
            return Ok(Self { connection: None, inherited_from: None, ..self.clone() });
        }
        let ends_with_own = |endpoint: String| {
            let path = split(endpoint.trim()).and_then(|(_, rest)| rest.split_once('/'));
            path.is_some_and(|(_, path)| path.split('/').any(|part| part == name(own)))
        };
        match name(own) != name(url) && endpoint(url, self).is_some_and(ends_with_own) {
            true => Err(selects_own_bucket(own)),
            false => Ok(self.clone()),
        }
    }
}

/// Makes the requests of `builder`, which has the settings of the bucket at `own_url`, reach `bucket`.
///
/// # Errors
/// Fails if the endpoint selects a bucket, and the server's own host cannot be derived from it.
pub(crate) fn redirect_s3(
    builder: AmazonS3Builder,
    own_url: &str,
    bucket: &str,
) -> Result<AmazonS3Builder, String> {
    use AmazonS3ConfigKey::{Endpoint, S3Endpoint, VirtualHostedStyleRequest};
    let is_virtual = builder.get_config_value(&VirtualHostedStyleRequest);
    if name(own_url) == bucket || !is_virtual.is_some_and(|value| is_true(&value)) {
        return Ok(builder);
    }
    let endpoint = [S3Endpoint, Endpoint].iter().find_map(|key| builder.get_config_value(key));
    // Wildcard certificates do not cover a bucket name with a dot.
    let is_virtual = !bucket.contains('.');
    let builder = builder.with_virtual_hosted_style_request(is_virtual);
    let Some(endpoint) = endpoint else { return Ok(builder) };
    let server =
        without_host_label(&endpoint, name(own_url)).ok_or_else(|| selects_own_bucket(own_url))?;
    let label = if is_virtual { format!("://{bucket}.") } else { "://".to_owned() };
    Ok(builder.with_config(S3Endpoint, server.replacen("://", &label, 1)))
}

fn selects_own_bucket(own_url: &str) -> String {
    format!(
        "the configured endpoint selects Varve's bucket {}; describe this bucket in an objstore file of its own",
        name(own_url)
    )
}

/// Splits a URL into its usual scheme and the rest. Returns `None` for a directory.
fn split(url: &str) -> Option<(&str, &str)> {
    match url.split_once("://")? {
        ("file", _) => None,
        ("s3a", rest) => Some(("s3", rest)),
        ("azure", rest) => Some(("az", rest)),
        ("gcs", rest) => Some(("gs", rest)),
        other => Some(other),
    }
}

/// Returns the name of the bucket in a URL.
fn name(url: &str) -> &str {
    split(url).and_then(|(_, rest)| rest.split('/').next()).unwrap_or_default()
}

/// Removes `bucket` from the start of an endpoint's host. Returns `None` if it is not there.
fn without_host_label(endpoint: &str, bucket: &str) -> Option<String> {
    let (scheme, host) = endpoint.split_once("://")?;
    Some(format!("{scheme}://{}", host.strip_prefix(bucket)?.strip_prefix('.')?))
}

/// Returns whether `object_store` reads an option's value as true.
fn is_true(value: &str) -> bool {
    ["1", "true", "on", "yes", "y"].contains(&value.trim().to_ascii_lowercase().as_str())
}

#[cfg(test)]
mod tests {
    use prometheus::Registry;
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;
    use crate::paths;

    const OWN: &str = "s3://metrics/varve";

    fn settings(options: &[(&str, &str)]) -> BucketConfig {
        let keys = [("aws_access_key_id", "a"), ("aws_secret_access_key", "b")];
        let options = options.iter().chain(&keys).map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        BucketConfig { options: options.collect(), max_retries: 0, ..BucketConfig::default() }
    }

    #[tokio::test]
    async fn requests_for_a_second_bucket_reach_that_bucket_or_are_refused() {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy_url = format!("http://{}", proxy.local_addr().unwrap());
        for (endpoint, is_virtual, url, expected) in [
            ("metrics.localhost", "true", "s3://copy/a", Some("copy.localhost/a")),
            ("metrics.localhost", "1", "s3a://copy", Some("copy.localhost")),
            ("metrics.localhost", "true", "s3://my.copy", Some("localhost/my.copy")),
            ("metrics.localhost", "true", "s3://metrics/a", Some("metrics.localhost/a")),
            ("metrics.localhost", "false", "s3://copy", Some("metrics.localhost/copy")),
            ("alias.localhost", "true", "s3://copy", None),
            ("localhost/metrics", "true", "s3://copy", None),
            ("localhost/metrics", "false", "s3://copy", None),
        ] {
            let own = settings(&[
                ("aws_endpoint", &format!("http://{endpoint}")),
                ("aws_virtual_hosted_style_request", is_virtual),
                ("proxy_url", &proxy_url),
            ]);
            let open = |url, config| Bucket::open(url, config, &Registry::new());
            let config = own.for_second_bucket(OWN);
            let Some(expected) = expected else {
                let error = open(url, &config).unwrap_err().to_string();
                assert!(error.contains("selects Varve's bucket metrics"), "{error}");
                continue;
            };
            let (second, path) = (open(url, &config).unwrap(), paths::scrub());
            assert_eq!(second.address().server, open(OWN, &own).unwrap().address().server);
            let serve = async {
                let (mut stream, mut line) =
                    (BufReader::new(proxy.accept().await.unwrap().0), String::new());
                stream.read_line(&mut line).await.unwrap();
                stream.write_all(b"HTTP/1.1 404 -\r\nconnection: close\r\n\r\n").await.unwrap();
                line
            };
            let (request, _) = tokio::join!(serve, second.head(&path));
            assert!(request.starts_with(&format!("HEAD http://{expected}/{path} ")), "{request}");
        }
    }

    #[test]
    fn spellings_of_a_directory_have_one_address() {
        let dir = tempfile::tempdir().unwrap();
        let address = |url: String| {
            Bucket::open(&url, &BucketConfig::default(), &Registry::new()).unwrap().address()
        };
        let path = dir.path().display();
        assert_eq!(address(format!("{path}/a")), address(format!("file://{path}/a/../a/")));
        assert!(address(format!("{path}/./a/b")).is_inside(&address(format!("{path}/a"))));
        assert!(!address(format!("{path}/ab")).is_inside(&address(format!("{path}/a"))));
    }
}
