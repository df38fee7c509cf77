//! A client that reads `PrometheusRule` objects and node labels through the Kubernetes API.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::{Response, StatusCode, Url, redirect};
use serde::Deserialize;
use serde_json::Value;
use varve_model::with_causes;
use varve_runtime::Files;
use varve_runtime::config::environment;
use varve_tls::ClientTls;

use super::KubernetesConfig;

/// Timeout for fetching one page of a listing.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of objects per page.
const PAGE_SIZE: &str = "100";
/// Maximum total size of the pages of one listing.
pub(super) const MAX_LISTING_BYTES: usize = 64 << 20;

/// A client with the token and CA certificates that were current when it was created.
pub(super) struct Client {
    http: reqwest::Client,
    api_server: String,
    token: Option<String>,
}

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

impl Client {
    /// Reads the token and the CA certificates, which Kubernetes rotates.
    pub(super) fn new(config: &KubernetesConfig) -> Result<Self, String> {
        let api_server = match config.api_server.trim_end_matches('/') {
            "" => in_cluster_url(environment("KUBERNETES_SERVICE_").into_iter().collect())?,
            url => url.to_owned(),
        };
        let (mut files, mut tls, mut token) = (Files::default(), ClientTls::default(), None);
        if Url::parse(&api_server).is_ok_and(|url| url.scheme() == "https") {
            tls = ClientTls::read(&mut files, Some(&config.ca_file), None)?.trust_system(false);
            token = Some(files.read_text(&config.token_file)?.trim().to_owned());
        }
        let builder = tls.http_client().timeout(REQUEST_TIMEOUT).redirect(redirect::Policy::none());
        Ok(Self { http: builder.build().map_err(|e| with_causes(&e))?, api_server, token })
    }

    /// Returns the `spec` of each matching object, by `<namespace>/<name>`.
    ///
    /// # Errors
    /// Fails if any page cannot be fetched, because a partial result would remove rules.
    pub(super) async fn list(
        &self,
        namespace: Option<&str>,
        label_selector: &str,
    ) -> Result<BTreeMap<String, Value>, String> {
        let scope = namespace.map(|name| format!("/namespaces/{name}")).unwrap_or_default();
        let path =
            format!("{}/apis/monitoring.coreos.com/v1{scope}/prometheusrules", self.api_server);
        let (mut specs, mut next, mut allowed) =
            (BTreeMap::new(), String::new(), MAX_LISTING_BYTES);
        loop {
            let query = [
                ("labelSelector", label_selector),
                ("limit", PAGE_SIZE),
                ("continue", next.as_str()),
            ];
            let url = Url::parse_with_params(&path, query).map_err(|e| format!("{path}: {e}"))?;
            let body = self.get(url, allowed, "the PrometheusRule CRD is not installed").await?;
            allowed -= body.len();
            let page: Page = serde_json::from_slice(&body)
                .map_err(|e| format!("{} returned an invalid list: {e}", self.api_server))?;
            for Object { metadata: ObjectMetadata { namespace, name }, spec } in page.items {
                specs.insert(format!("{namespace}/{name}"), spec);
            }
            next = page.metadata.next;
            if next.is_empty() {
                return Ok(specs);
            }
        }
    }

    /// Returns the value of a node's label, or `None` if the node lacks the label.
    pub(super) async fn node_label(
        &self,
        node: &str,
        label: &str,
    ) -> Result<Option<String>, String> {
        let path = format!("{}/api/v1/nodes/{node}", self.api_server);
        let url = Url::parse(&path).map_err(|e| format!("{path}: {e}"))?;
        let body = self.get(url, MAX_LISTING_BYTES, "the node does not exist").await?;
        let object: Value = serde_json::from_slice(&body)
            .map_err(|e| format!("{} returned an invalid node: {e}", self.api_server))?;
        Ok(object["metadata"]["labels"][label].as_str().map(str::to_owned))
    }

    /// Returns the body of a successful response. `not_found` is the cause of the status 404.
    async fn get(&self, url: Url, max_bytes: usize, not_found: &str) -> Result<Vec<u8>, String> {
        let mut request = self.http.get(url);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let response = request.send().await.map_err(|e| self.describe(e))?;
        let status = response.status();
        let body = self.read_body(response, max_bytes).await?;
        if status == StatusCode::OK {
            return Ok(body);
        }
        let details: Value = serde_json::from_slice(&body).unwrap_or_default();
        let cause = match status {
            StatusCode::NOT_FOUND => not_found,
            StatusCode::UNAUTHORIZED => "the token in ruler.kubernetes.token_file is invalid",
            _ => details["message"].as_str().unwrap_or("the response has no message"),
        };
        Err(format!("{} returned {status}: {cause}", self.api_server))
    }

    async fn read_body(&self, mut response: Response, max_bytes: usize) -> Result<Vec<u8>, String> {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|e| self.describe(e))? {
            if body.len() + chunk.len() > max_bytes {
                return Err(format!(
                    "the objects exceed the limit of {} MiB; divide them among several entries of \
                     ruler.kubernetes.prometheus_rules",
                    MAX_LISTING_BYTES >> 20
                ));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }

    /// Formats an error without the request's URL, which differs for each page.
    fn describe(&self, error: reqwest::Error) -> String {
        format!("{}: {}", self.api_server, with_causes(&error.without_url()))
    }
}

/// Returns the URL of the API server from the variables that Kubernetes sets in each container.
fn in_cluster_url(variables: BTreeMap<String, String>) -> Result<String, String> {
    match (variables.get("KUBERNETES_SERVICE_HOST"), variables.get("KUBERNETES_SERVICE_PORT")) {
        (Some(host), Some(port)) if host.contains(':') => Ok(format!("https://[{host}]:{port}")),
        (Some(host), Some(port)) => Ok(format!("https://{host}:{port}")),
        _ => Err("Varve is not running in a pod; set ruler.kubernetes.api_server".to_owned()),
    }
}
