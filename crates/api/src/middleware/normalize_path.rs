//! Removes redundant slashes and the configured prefix from request paths.
//!
//! Such paths are common. A client whose base URL ends in a slash requests `//api/v1/write`, users
//! type `/api/v1/write/`, and some proxies do not strip their prefix.
//!
//! Prometheus redirects these requests, but Varve serves them directly. Not every remote write
//! sender follows redirects, and a sender that retries a POST as a GET loses its data.

use std::sync::Arc;

use axum::extract::{OriginalUri, Request};
use http::Uri;
use http::uri::PathAndQuery;

/// The configured path prefix, normalized to the form `/a/b`. Empty if no prefix is configured.
#[derive(Clone)]
pub(crate) struct Prefix(Arc<str>);

impl Prefix {
    pub(crate) fn new(path: &str) -> Self {
        let parts = path.split('/').filter(|part| !part.is_empty());
        Self(parts.flat_map(|part| ["/", part]).collect::<String>().into())
    }
}

/// Request extension with the URI that the client sent. Present only if the path was changed.
#[derive(Clone)]
pub(crate) struct UnnormalizedUri(pub(crate) Uri);

/// Removes redundant slashes and the prefix from the path of a request.
pub(crate) fn normalize_path(Prefix(prefix): &Prefix, mut request: Request) -> Request {
    if let Some(uri) = normalized_uri(request.uri(), prefix) {
        request.extensions_mut().insert(OriginalUri(uri.clone()));
        let original = std::mem::replace(request.uri_mut(), uri);
        request.extensions_mut().insert(UnnormalizedUri(original));
    }
    request
}

/// Returns the normalized URI, or `None` if `uri` needs no change.
fn normalized_uri(uri: &Uri, prefix: &str) -> Option<Uri> {
    let path = uri.path();
    let stripped =
        path.strip_prefix(prefix).filter(|rest| rest.is_empty() || rest.starts_with('/'));
    let prefixed = !prefix.is_empty() && stripped.is_some();
    if !prefixed && !path.contains("//") && (!path.ends_with('/') || path == "/") {
        return None;
    }
    let path = stripped.unwrap_or(path);
    let mut target = String::with_capacity(path.len());
    for part in path.split('/').filter(|part| !part.is_empty()) {
        target.push('/');
        target.push_str(part);
    }
    if target.is_empty() {
        target.push('/');
    }
    if let Some(query) = uri.query() {
        target.push('?');
        target.push_str(query);
    }
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(target).ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_normalization_removes_only_redundant_slashes_and_the_prefix() {
        let varve = Prefix::new("varve/");
        for (input, want) in [
            ("/varve", Some("/")),
            ("/varve/", Some("/")),
            ("/varve//api/v1/query?query=a", Some("/api/v1/query?query=a")),
            ("/varves/api", None),
            ("/api/varve", None),
        ] {
            let uri = Uri::from_maybe_shared(input).unwrap();
            let got = normalized_uri(&uri, &varve.0).map(|u| u.to_string());
            assert_eq!(got.as_deref(), want, "{input}");
        }
        for (input, want) in [
            ("/", None),
            ("/api/v1/query?query=a//b/", None),
            ("//", Some("/")),
            ("//api/v1/query?query=a//b/", Some("/api/v1/query?query=a//b/")),
            ("/prometheus//api/v1/write", Some("/prometheus/api/v1/write")),
            ("/prometheus/", Some("/prometheus")),
            ("/tenant/a%2F%2Fb/?x", Some("/tenant/a%2F%2Fb?x")),
        ] {
            let uri = Uri::from_maybe_shared(input).unwrap();
            assert_eq!(normalized_uri(&uri, "").map(|u| u.to_string()).as_deref(), want, "{input}");
        }
    }
}
