//! Authenticated requests with a timeout and a size limit.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::{Response, StatusCode, Url, redirect};
use serde_json::Value;
use varve_model::with_causes;
use varve_runtime::Files;
use varve_runtime::config::environment;
use varve_tls::ClientTls;

use crate::ApiServerConfig;

/// Timeout for one request, including its response body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A client with the token and CA certificates that were current when it was created.
pub struct Client {
    http: reqwest::Client,
    api_server: String,
    token: Option<String>,
    /// The key of the client's settings, for error messages.
    section: &'static str,
}

/// The failure of a request.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The response body exceeds the given number of bytes.
    #[error("the response exceeds the limit of {0} bytes")]
    TooLarge(usize),
    /// Any other failure. The message names the API server.
    #[error("{0}")]
    Failed(String),
}

impl Client {
    /// Reads the token and the CA certificates, which Kubernetes rotates. `section` is the key of
    /// `config` in the configuration file.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or if no API server is configured outside a pod.
    pub fn new(config: &ApiServerConfig, section: &'static str) -> Result<Self, String> {
        let api_server = match config.api_server.trim_end_matches('/') {
            "" => in_cluster_url().ok_or_else(|| {
                format!("Varve is not running in a pod; set {section}.api_server")
            })?,
            url => url.to_owned(),
        };
        let (mut files, mut tls, mut token) = (Files::default(), ClientTls::default(), None);
        if Url::parse(&api_server).is_ok_and(|url| url.scheme() == "https") {
            tls = ClientTls::read(&mut files, Some(&config.ca_file), None)?.trust_system(false);
            token = Some(files.read_text(&config.token_file)?.trim().to_owned());
        }
        let builder = tls.http_client().timeout(REQUEST_TIMEOUT).redirect(redirect::Policy::none());
        Ok(Self { http: builder.build().map_err(|e| with_causes(&e))?, api_server, token, section })
    }

    /// Returns the URL of the API server.
    pub fn api_server(&self) -> &str {
        &self.api_server
    }

    /// Returns the response body for `path`, such as `/api/v1/nodes`. `not_found` describes the cause
    /// of the status 404.
    ///
    /// # Errors
    /// Fails if the status is not 200, if the body exceeds `max_bytes`, or after 20 seconds.
    pub async fn get(
        &self,
        path: &str,
        query: &[(&str, &str)],
        max_bytes: usize,
        not_found: &str,
    ) -> Result<Vec<u8>, RequestError> {
        let url = format!("{}{path}", self.api_server);
        let url = Url::parse_with_params(&url, query)
            .map_err(|e| RequestError::Failed(format!("{url}: {e}")))?;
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
            StatusCode::NOT_FOUND => not_found.to_owned(),
            StatusCode::UNAUTHORIZED => {
                format!("the token in {}.token_file is invalid", self.section)
            }
            _ => details["message"].as_str().unwrap_or("the response has no message").to_owned(),
        };
        Err(RequestError::Failed(format!("{} returned {status}: {cause}", self.api_server)))
    }

    async fn read_body(
        &self,
        mut response: Response,
        max_bytes: usize,
    ) -> Result<Vec<u8>, RequestError> {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|e| self.describe(e))? {
            if body.len() + chunk.len() > max_bytes {
                return Err(RequestError::TooLarge(max_bytes));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }

    /// Formats an error without the request's URL, which differs for each page of a listing.
    fn describe(&self, error: reqwest::Error) -> RequestError {
        RequestError::Failed(format!("{}: {}", self.api_server, with_causes(&error.without_url())))
    }
}

/// Returns the URL of the API server from the variables that Kubernetes sets in each container.
fn in_cluster_url() -> Option<String> {
    let variables: BTreeMap<String, String> =
        environment("KUBERNETES_SERVICE_").into_iter().collect();
    let host = variables.get("KUBERNETES_SERVICE_HOST")?;
    let port = variables.get("KUBERNETES_SERVICE_PORT")?;
    Some(if host.contains(':') {
        format!("https://[{host}]:{port}")
    } else {
        format!("https://{host}:{port}")
    })
}
