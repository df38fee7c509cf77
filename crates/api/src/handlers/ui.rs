//! Serves the web UI, whose source is in `ui/`.
//!
//! Every page is the same HTML document, which loads its data from the API. All URLs are relative,
//! so the UI works under any path prefix. The document's base URL is derived from the request path.

use std::collections::hash_map::DefaultHasher;
use std::hash::Hasher;
use std::sync::OnceLock;

use axum::extract::{Extension, OriginalUri};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, StatusCode};

use crate::middleware::normalize_path::UnnormalizedUri;
use crate::request::tenant::Tenant;
use crate::response::envelope::ApiError;

const DOCUMENT: &str = include_str!("../../../../ui/index.html");

pub(crate) static SCRIPT: Asset =
    Asset::new("text/javascript; charset=utf-8", include_str!("../../../../ui/dist/app.js"));
pub(crate) static STYLE: Asset =
    Asset::new("text/css; charset=utf-8", include_str!("../../../../ui/dist/app.css"));
pub(crate) static LICENSES: Asset =
    Asset::new("text/plain; charset=utf-8", include_str!("../../../../ui/dist/licenses.txt"));
pub(crate) static RUNBOOKS: Asset = Asset::new(
    "text/plain; charset=utf-8",
    include_str!("../../../../docs/operations/runbooks.md"),
);
pub(crate) static ICON: Asset =
    Asset::new("image/svg+xml", include_str!("../../../../ui/icon.svg"));

/// Content security policy that forbids inline code and resources from other origins.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'self'; form-action 'none'; frame-ancestors 'self'";

/// Returns the handler for the page at `path`.
pub(crate) fn page(path: &'static str) -> MethodRouter {
    let name = path.trim_start_matches('/');
    get(move |original, uri, tenant| render(original, uri, tenant, name))
}

async fn render(
    original: Option<Extension<UnnormalizedUri>>,
    OriginalUri(uri): OriginalUri,
    tenant: Result<Tenant, ApiError>,
    name: &str,
) -> Response {
    let original = original.map_or(uri, |Extension(UnnormalizedUri(uri))| uri);
    // Serve the page even if the request has an invalid tenant or several tenants. The page's API
    // calls report any error.
    let tenant = tenant.map(|Tenant(id)| id.to_string()).unwrap_or_default();
    let document =
        DOCUMENT.replace("{base}", &base(original.path(), name)).replace("{tenant}", &tenant);
    let headers = [
        // Do not cache the page, because its base URL and tenant can differ between proxies.
        (CACHE_CONTROL, "no-store"),
        (CONTENT_SECURITY_POLICY, CSP),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, Html(document)).into_response()
}

/// Returns the URL of the UI's root, relative to the request `path`. `name` is the name of the
/// requested page, and is empty for the root page.
///
/// Browsers drop the last path segment when they resolve a relative URL. For the root page, that
/// segment is a tenant, `prometheus` or part of the path prefix, so the returned URL repeats it.
fn base(path: &str, name: &str) -> String {
    match path.rsplit_once('/') {
        Some((_, "")) if name.is_empty() => "./".to_owned(),
        Some((_, "")) => "../".to_owned(),
        // Escape double quotes, the only path characters that could end the HTML attribute.
        Some((_, last)) if name.is_empty() => format!("./{}/", last.replace('"', "%22")),
        _ => "./".to_owned(),
    }
}

/// A static file that is compiled into the binary.
pub(crate) struct Asset {
    content_type: &'static str,
    content: &'static str,
    etag: OnceLock<String>,
}

impl Asset {
    const fn new(content_type: &'static str, content: &'static str) -> Self {
        Self { content_type, content, etag: OnceLock::new() }
    }

    /// Returns the handler for this file. Browsers cache it and revalidate it on every use.
    pub(crate) fn handler(&'static self) -> MethodRouter {
        get(move |headers: HeaderMap| async move { self.respond(&headers) })
    }

    fn respond(&self, request_headers: &HeaderMap) -> Response {
        let etag = self.etag.get_or_init(|| {
            let mut hasher = DefaultHasher::new();
            hasher.write(self.content.as_bytes());
            format!("\"{:016x}\"", hasher.finish())
        });
        let headers = [
            (CACHE_CONTROL, "no-cache"),
            (CONTENT_TYPE, self.content_type),
            (ETAG, etag.as_str()),
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        ];
        match request_headers.get(IF_NONE_MATCH).is_some_and(|cached| cached == etag) {
            true => (StatusCode::NOT_MODIFIED, headers).into_response(),
            false => (headers, self.content).into_response(),
        }
    }
}
