//! The address and credentials of a server that a tool reads from.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, Url};
use varve_federation::{ClusterConfig, Kind};
use varve_model::Error;
pub(crate) use varve_model::promql::{label_set as label_text, selector};
use varve_runtime::Files;
use varve_runtime::config::HumanDuration;
use varve_tls::{ClientTls, redirect_policy};

/// Timeout for opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for which a server may send no data.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// An HTTP server. Its `Display` output has no credentials.
#[derive(Clone)]
pub struct Endpoint {
    /// The base URL without a trailing slash. It may contain a user name and a password.
    pub(crate) url: String,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) identity_file: Option<PathBuf>,
    pub(crate) client: Client,
}

impl Endpoint {
    /// Creates an endpoint whose requests have `headers`, each as `NAME: VALUE`. The PEM files hold
    /// additional CA certificates, and a client certificate with its key.
    ///
    /// # Errors
    /// Fails if the URL, a header or a file is invalid. The message contains no header value.
    pub fn new(
        url: &str,
        headers: &[String],
        ca_file: Option<PathBuf>,
        identity_file: Option<PathBuf>,
    ) -> Result<Self, String> {
        let url = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
        let parsed = Url::parse(&url).map_err(|e| format!("invalid server URL: {e}"))?;
        // These parts can hold a token or the rest of a password, which messages would then show.
        if parsed.query().is_some() || parsed.fragment().is_some() || parsed.path().contains('@') {
            return Err("invalid server URL: it must have no query or fragment; percent-encode \
                        /, ?, # and @ in a password, and @ in the path"
                .to_owned());
        }
        let (mut texts, mut map) = (BTreeMap::new(), HeaderMap::new());
        for header in headers {
            let invalid = || "invalid header: expected NAME: VALUE".to_owned();
            let (name, value) = header.split_once(':').ok_or_else(invalid)?;
            let (name, value) = (name.trim(), value.trim());
            let parsed = HeaderName::try_from(name).ok().zip(HeaderValue::from_str(value).ok());
            map.extend([parsed.ok_or_else(invalid)?]);
            texts.insert(name.to_owned(), value.to_owned());
        }
        let identity = identity_file.as_deref().map(|file| (file, file));
        let tls = ClientTls::read(&mut Files::default(), ca_file.as_deref(), identity)?;
        let redirects = redirect_policy(!map.is_empty() || parsed.authority().contains('@'));
        let client = tls.http_client().default_headers(map).redirect(redirects);
        let client = client.connect_timeout(CONNECT_TIMEOUT).read_timeout(READ_TIMEOUT).build();
        let client = client.map_err(|e| format!("failed to create an HTTP client: {e}"))?;
        let url = parsed.as_str().trim_end_matches('/').to_owned();
        Ok(Self { url, headers: texts, ca_file, identity_file, client })
    }

    /// Returns a text that distinguishes data sources behind one URL. A proxy can select the data by
    /// user or header. The text omits the password and the `Authorization` header, which can change.
    pub(crate) fn identity(&self) -> String {
        let user = Url::parse(&self.url).map(|url| url.username().to_owned()).ok();
        let mut headers = self.headers.clone();
        headers.retain(|name, _| !name.eq_ignore_ascii_case(AUTHORIZATION.as_str()));
        format!("{self} {user:?} {headers:?}")
    }

    /// Returns the settings for remote read from this server.
    pub(crate) fn remote_read_config(&self) -> ClusterConfig {
        let Self { url, headers, ca_file, identity_file, .. } = self.clone();
        ClusterConfig {
            min_time: None,
            max_time: None,
            label_value: String::new(),
            kind: Kind::Prometheus,
            url,
            tenant: None,
            tenants: None,
            timeout: HumanDuration(READ_TIMEOUT),
            headers,
            ca_file,
            identity_file,
        }
    }

    /// Returns the cause of a failed remote read. The message lacks the URL's password.
    pub(crate) fn read_error(&self, error: &Error) -> String {
        let cause = error.message.replace(&format!("failed to read from {}: ", self.url), "");
        cause.replace(&self.url, &self.to_string())
    }

    /// Returns the URL of a route below `/api/v1/`.
    pub(crate) fn api(&self, route: &str) -> String {
        format!("{}/api/v1/{route}", self.url)
    }
}

/// Formats milliseconds since the epoch as a time parameter of the Prometheus API.
pub(crate) fn seconds(ms: i64) -> String {
    let sign = if ms < 0 { "-" } else { "" };
    format!("{sign}{}.{:03}", ms.unsigned_abs() / 1000, ms.unsigned_abs() % 1000)
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut url = Url::parse(&self.url).map_err(|_| fmt::Error)?;
        // These calls fail only for a URL that cannot have credentials.
        let _ = (url.set_username(""), url.set_password(None));
        f.write_str(url.as_str().trim_end_matches('/'))
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
