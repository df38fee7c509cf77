//! Reads an HTTP response chunk by chunk. Tests use this to measure the time to the first byte, to
//! stop reading midway or to detect truncation.

use bytes::Bytes;
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use crate::http;

/// A response whose headers have arrived. Dropping it closes the connection.
pub struct StreamingResponse {
    runtime: Runtime,
    response: reqwest::Response,
}

impl StreamingResponse {
    /// Sends a GET request and waits for the response headers.
    pub fn get(url: &str, params: &[(&str, &str)], headers: &[(&str, &str)]) -> Self {
        let runtime = Builder::new_current_thread().enable_all().build().expect("build a runtime");
        let request = headers.iter().fold(
            http::builder().build().expect("build a client").get(url).query(params),
            |r, (n, v)| r.header(*n, *v),
        );
        let response = runtime.block_on(request.send()).expect("receive the response headers");
        Self { runtime, response }
    }

    /// Returns the HTTP status.
    pub fn status(&self) -> u16 {
        self.response.status().as_u16()
    }

    /// Parses a header value as JSON. Returns `null` if it is missing or invalid.
    pub fn json_header(&self, name: &str) -> Value {
        let value = self.response.headers().get(name).and_then(|v| v.to_str().ok());
        value.and_then(|v| serde_json::from_str(v).ok()).unwrap_or_default()
    }

    /// Returns the next chunk of the body, or `None` at the end.
    ///
    /// # Errors
    /// Fails if the response is truncated.
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, reqwest::Error> {
        self.runtime.block_on(self.response.chunk())
    }

    /// Returns the rest of the body.
    ///
    /// # Errors
    /// Fails if the response is truncated.
    pub fn read_to_end(&mut self) -> Result<Vec<u8>, reqwest::Error> {
        let mut body = Vec::new();
        while let Some(chunk) = self.next_chunk()? {
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }
}
