//! An HTTP proxy for an object store. It imitates the defects of real servers and injects faults.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use tokio::runtime::Runtime;
use tokio::sync::Notify;

/// The request headers that make a write conditional on S3 and on GCS.
const CONDITIONS: [&str; 2] = ["if-none-match", "x-goog-if-generation-match"];

/// A request, as a fault rule sees it.
pub struct BucketRequest {
    /// The HTTP method.
    pub method: Method,
    /// The path and the query, with `%2F` decoded.
    pub path: String,
    /// The request headers.
    pub headers: HeaderMap,
    /// Whether the request is a create-if-absent.
    pub is_create: bool,
    /// Whether the request asks for a byte range.
    pub is_ranged: bool,
}

/// What the proxy does with a request.
#[derive(Clone)]
pub enum Fault {
    /// Forwards the request unchanged.
    None,
    /// Removes the condition of a create, as Garage and rclone effectively do.
    IgnoreCondition,
    /// Checks the condition of a create, and writes a moment later, like SeaweedFS 4.09.
    CheckThenWrite,
    /// Responds to a ranged read with status 200, like rclone.
    RangeWithStatus200,
    /// Responds with this status without forwarding the request.
    Status(u16),
    /// Responds with status 200 and this body without forwarding the request.
    Respond(String),
    /// Never responds, and does not forward the request.
    Hang,
    /// Flips one bit of the response body.
    FlipBit,
    /// Never responds. Forwards the request without its condition once it is notified.
    DeliverLate(Arc<Notify>),
}

type Rule = Box<dyn FnMut(&BucketRequest) -> Fault + Send>;

struct Shared {
    target: String,
    client: reqwest::Client,
    rule: Mutex<Rule>,
}

/// A running proxy. It stops when it is dropped, which must not happen in an async context.
pub struct BucketProxy {
    url: String,
    shared: Arc<Shared>,
    _runtime: Runtime,
}

impl BucketProxy {
    /// Starts a proxy for the server at `target`, such as `http://127.0.0.1:8333`. The server must
    /// not verify request signatures.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub fn start(target: &str) -> std::io::Result<Self> {
        varve_tls::install_crypto_provider();
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let client =
            reqwest::Client::builder().no_proxy().build().map_err(std::io::Error::other)?;
        let rule: Rule = Box::new(|_| Fault::None);
        let shared = Arc::new(Shared { target: target.to_owned(), client, rule: Mutex::new(rule) });
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?;
        let url = format!("http://{}", listener.local_addr()?);
        let router = Router::new().fallback(handle).with_state(Arc::clone(&shared));
        runtime.spawn(async move { axum::serve(listener, router).await });
        Ok(Self { url, shared, _runtime: runtime })
    }

    /// Returns the proxy's URL.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Replaces the rule that selects the fault for each request.
    pub fn set_rule(&self, rule: impl FnMut(&BucketRequest) -> Fault + Send + 'static) {
        *self.shared.rule.lock().unwrap_or_else(PoisonError::into_inner) = Box::new(rule);
    }
}

async fn handle(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let (method, uri, mut headers) = (parts.method, parts.uri.to_string(), parts.headers);
    let Ok(body) = to_bytes(body, usize::MAX).await else {
        return StatusCode::BAD_REQUEST.into_response();
    };
    let seen = BucketRequest {
        method: method.clone(),
        path: uri.replace("%2F", "/"),
        headers: headers.clone(),
        is_create: CONDITIONS.iter().any(|name| headers.contains_key(*name)),
        is_ranged: headers.contains_key(header::RANGE),
    };
    let fault = (shared.rule.lock().unwrap_or_else(PoisonError::into_inner))(&seen);
    if matches!(fault, Fault::IgnoreCondition | Fault::CheckThenWrite | Fault::DeliverLate(_)) {
        CONDITIONS.iter().for_each(|name| drop(headers.remove(*name)));
    }
    match &fault {
        Fault::Status(status) => {
            return StatusCode::from_u16(*status).unwrap_or_default().into_response();
        }
        Fault::Respond(body) => return body.clone().into_response(),
        Fault::Hang => return std::future::pending().await,
        Fault::DeliverLate(release) => {
            let release = Arc::clone(release);
            tokio::spawn(async move {
                release.notified().await;
                shared.forward(method, &uri, headers, body).await
            });
            return std::future::pending().await;
        }
        Fault::CheckThenWrite if seen.is_create => {
            if shared
                .forward(Method::HEAD, &uri, HeaderMap::new(), Bytes::new())
                .await
                .0
                .is_success()
            {
                return StatusCode::PRECONDITION_FAILED.into_response();
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        _ => {}
    }
    let (mut status, headers, mut body) = shared.forward(method, &uri, headers, body).await;
    match fault {
        Fault::RangeWithStatus200 if status == StatusCode::PARTIAL_CONTENT => {
            status = StatusCode::OK;
        }
        Fault::FlipBit if !body.is_empty() => {
            let middle = body.len() / 2;
            body[middle] ^= 4;
        }
        _ => {}
    }
    (status, headers, Body::from(body)).into_response()
}

impl Shared {
    async fn forward(
        &self,
        method: Method,
        uri: &str,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> (StatusCode, HeaderMap, Vec<u8>) {
        headers.remove(header::AUTHORIZATION);
        let request = self.client.request(method, format!("{}{uri}", self.target));
        let response = async {
            let response = request.headers(headers).body(body).send().await?;
            let (status, mut headers) = (response.status(), response.headers().clone());
            headers.remove(header::TRANSFER_ENCODING);
            reqwest::Result::Ok((status, headers, response.bytes().await?.to_vec()))
        };
        response.await.unwrap_or_else(|_| (StatusCode::BAD_GATEWAY, HeaderMap::new(), Vec::new()))
    }
}
