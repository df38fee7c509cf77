//! Blocking HTTP helpers that return the status and body of every response, including errors.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// A fully read HTTP response.
#[derive(Clone, Debug)]
pub struct Response {
    /// The HTTP status, or 0 if no complete response was received.
    pub status: u16,
    /// The headers, keyed by lowercase name.
    pub headers: HashMap<String, String>,
    /// The body as text.
    pub body: String,
}

impl Response {
    /// Parses the body as JSON. Returns `null` if it is not valid JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    /// Parses the `X-Varve-Coverage` header. Returns `null` if it is missing or not valid JSON.
    pub fn coverage(&self) -> serde_json::Value {
        let header = self.headers.get("x-varve-coverage");
        header.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("build a runtime")
}

/// Sends a request and waits up to one minute for the response.
pub fn send(request: reqwest::RequestBuilder) -> Response {
    send_within(request, Duration::from_secs(60))
}

/// Sends a request and waits up to `limit` for the response.
pub fn send_within(request: reqwest::RequestBuilder, limit: Duration) -> Response {
    runtime().block_on(exchange(request.timeout(limit)))
}

/// Sends a request and reads the response. On a transport error, the status is 0 and the body
/// describes the error.
pub(crate) async fn exchange(request: reqwest::RequestBuilder) -> Response {
    let sent = async {
        let response = request.send().await?;
        let status = response.status().as_u16();
        let text = |v: &reqwest::header::HeaderValue| v.to_str().unwrap_or_default().to_owned();
        let headers =
            response.headers().iter().map(|(k, v)| (k.as_str().to_owned(), text(v))).collect();
        let body = response.text().await?;
        Ok::<_, reqwest::Error>(Response { status, headers, body })
    };
    sent.await.unwrap_or_else(|e| Response {
        status: 0,
        headers: HashMap::new(),
        body: format!("{e:?}"),
    })
}

/// Returns a client builder that accepts any server certificate. Tests of certificate verification
/// must configure their own trust settings.
pub fn builder() -> reqwest::ClientBuilder {
    varve_tls::install_crypto_provider();
    reqwest::Client::builder().tls_danger_accept_invalid_certs(true)
}

/// Returns a client without connection pooling, so that requests reach a restarted server.
pub fn client() -> reqwest::Client {
    builder().pool_max_idle_per_host(0).build().expect("build a client")
}

/// Sends a GET request with query parameters.
pub fn get(url: &str, params: &[(&str, &str)]) -> Response {
    send(client().get(url).query(params))
}

/// Sends a POST request with a form body.
pub fn post(url: &str, params: &[(&str, &str)]) -> Response {
    send(client().post(url).form(params))
}

/// Sends `target` and `body` verbatim, for requests that client libraries refuse to send.
///
/// The method is GET if `content_type` is empty, and POST otherwise. The response must not use
/// chunked encoding.
pub fn raw(url: &str, target: &str, content_type: &str, body: &str) -> Response {
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    let method = if content_type.is_empty() { "GET" } else { "POST" };
    let length = body.len();
    let head = format!(
        "{method} {target} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\
         Content-Type: {content_type}\r\nContent-Length: {length}\r\n\r\n"
    );
    let mut stream = TcpStream::connect(address).expect("connect");
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("set the read timeout");
    stream.write_all(&[head.as_bytes(), body.as_bytes()].concat()).expect("send the request");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("read the response");
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).and_then(|s| s.parse().ok()).unwrap_or(0);
    Response { status, headers: HashMap::new(), body: body.to_owned() }
}
