//! An HTTP client for one tenant that reuses connections, for tests that send thousands of
//! requests.

use std::time::Duration;

use serde_json::Value;

use crate::http::{self, Response};

/// Content type of remote write 1.0.
pub const V1: &str = "application/x-protobuf;proto=prometheus.WriteRequest";
/// Content type of remote write 2.0.
pub const V2: &str = "application/x-protobuf;proto=io.prometheus.write.v2.Request";

/// A blocking client that sends one request at a time on behalf of one tenant.
pub struct Client {
    runtime: tokio::runtime::Runtime,
    client: reqwest::Client,
    tenant: String,
    timeout: Duration,
}

impl Client {
    /// Creates a client whose requests time out after `timeout`.
    pub fn new(tenant: &str, timeout: Duration) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Self {
            runtime: runtime.expect("build a runtime"),
            client: http::builder().build().expect("build a client"),
            tenant: tenant.to_owned(),
            timeout,
        }
    }

    /// Sends a remote write request. `body` must already be Snappy-compressed.
    pub fn write(&self, url: &str, content_type: &str, body: impl Into<reqwest::Body>) -> Response {
        let request = self
            .client
            .post(url)
            .header("Content-Type", content_type)
            .header("Content-Encoding", "snappy")
            .body(body);
        self.send(request)
    }

    /// Sends a GET request with query parameters.
    pub fn get(&self, url: &str, params: &[(&str, &str)]) -> Response {
        self.send(self.client.get(url).query(params))
    }

    /// Sends a GET request with query parameters, bypassing the results cache.
    pub fn get_uncached(&self, url: &str, params: &[(&str, &str)]) -> Response {
        self.send(self.client.get(url).query(params).header("Cache-Control", "no-store"))
    }

    /// Sends a POST request with a form body.
    pub fn post_form(&self, url: &str, params: &[(&str, &str)]) -> Response {
        self.send(self.client.post(url).form(params))
    }

    /// Runs an instant query at `time_s` (Unix seconds) and returns the response's `data` field.
    ///
    /// # Errors
    /// Returns the response if its status is not 200.
    pub fn query(&self, base: &str, query: &str, time_s: i64) -> Result<Value, Response> {
        let time = time_s.to_string();
        let response =
            self.get(&format!("{base}/api/v1/query"), &[("query", query), ("time", time.as_str())]);
        if response.status == 200 { Ok(response.json()["data"].take()) } else { Err(response) }
    }

    /// Starts a GET request for [`Self::exchange`].
    pub fn request(&self, url: &str) -> reqwest::RequestBuilder {
        self.client.get(url)
    }

    /// Starts a POST request for [`Self::exchange`].
    pub fn post(&self, url: &str) -> reqwest::RequestBuilder {
        self.client.post(url)
    }

    /// Sends a request without adding the tenant.
    pub fn exchange(&self, request: reqwest::RequestBuilder) -> Response {
        self.runtime.block_on(http::exchange(request.timeout(self.timeout)))
    }

    fn send(&self, request: reqwest::RequestBuilder) -> Response {
        self.exchange(request.header("X-Scope-OrgID", &self.tenant))
    }
}
