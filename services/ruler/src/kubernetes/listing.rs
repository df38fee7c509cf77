//! Lists `PrometheusRule` objects page by page.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use varve_kubernetes::{Client, RequestError};

/// Number of objects per page.
const PAGE_SIZE: &str = "100";
/// Maximum total size of the pages of one listing.
pub(super) const MAX_LISTING_BYTES: usize = 64 << 20;

#[derive(Deserialize)]
struct Page {
    metadata: PageMetadata,
    items: Vec<Object>,
}

#[derive(Deserialize)]
struct PageMetadata {
    /// The token of the next page, or an empty string on the last page.
    #[serde(default, rename = "continue")]
    next: String,
}

#[derive(Deserialize)]
struct Object {
    metadata: ObjectMetadata,
    /// The unparsed rules, so that one invalid object does not fail the page.
    #[serde(default)]
    spec: Value,
}

#[derive(Deserialize)]
struct ObjectMetadata {
    namespace: String,
    name: String,
}

/// Returns the `spec` of each matching object, by `<namespace>/<name>`.
///
/// # Errors
/// Fails if any page cannot be fetched, because a partial result would remove rules.
pub(super) async fn list(
    client: &Client,
    namespace: Option<&str>,
    label_selector: &str,
) -> Result<BTreeMap<String, Value>, String> {
    let scope = namespace.map(|name| format!("/namespaces/{name}")).unwrap_or_default();
    let path = format!("/apis/monitoring.coreos.com/v1{scope}/prometheusrules");
    let (mut specs, mut next, mut allowed) = (BTreeMap::new(), String::new(), MAX_LISTING_BYTES);
    loop {
        let query =
            [("labelSelector", label_selector), ("limit", PAGE_SIZE), ("continue", next.as_str())];
        let not_found = "the PrometheusRule CRD is not installed";
        let body = client.get(&path, &query, allowed, not_found).await.map_err(describe)?;
        allowed -= body.len();
        let page: Page = serde_json::from_slice(&body)
            .map_err(|e| format!("{} returned an invalid list: {e}", client.api_server()))?;
        for Object { metadata: ObjectMetadata { namespace, name }, spec } in page.items {
            specs.insert(format!("{namespace}/{name}"), spec);
        }
        next = page.metadata.next;
        if next.is_empty() {
            return Ok(specs);
        }
    }
}

fn describe(error: RequestError) -> String {
    match error {
        RequestError::TooLarge(_) => format!(
            "the objects exceed the limit of {} MiB; divide them among several entries of \
             ruler.kubernetes.prometheus_rules",
            MAX_LISTING_BYTES >> 20
        ),
        RequestError::Failed(message) => message,
    }
}
