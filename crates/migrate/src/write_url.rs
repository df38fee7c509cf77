//! The parts of the URL of a `remote_write` entry that may send to Varve.

use reqwest::Url;

/// The paths at which Varve accepts remote write. The guides use the first path.
pub(crate) const WRITE_PATHS: [&str; 3] = ["/api/v1/write", "/api/v1/push", "/api/v1/receive"];

/// A URL that ends with one of the [`WRITE_PATHS`].
pub(crate) struct WriteUrl<'a> {
    /// The part of the path before the write path.
    pub(crate) prefix: &'a str,
    /// The URL of the server, without credentials and without the prefix of a tenant.
    pub(crate) server: String,
    /// The tenant in the path.
    pub(crate) tenant: Option<&'a str>,
}

impl<'a> WriteUrl<'a> {
    /// Returns `None` if `url` has no write path of Varve.
    pub(crate) fn new(url: &'a Url) -> Option<Self> {
        let prefix = WRITE_PATHS.iter().find_map(|path| url.path().strip_suffix(path))?;
        let path = prefix.strip_suffix("/prometheus").unwrap_or(prefix);
        let (root, tenant) = match path.rsplit_once("/tenant/") {
            Some((root, tenant)) => (root, Some(tenant)),
            None => (path, None),
        };
        Some(Self {
            prefix,
            server: format!("{}{root}", url.origin().ascii_serialization()),
            tenant,
        })
    }
}

/// Returns `url` without credentials and without its query.
pub(crate) fn public_url(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}
