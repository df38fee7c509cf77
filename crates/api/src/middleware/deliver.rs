//! Delivers large responses without delaying other requests or depending on the client.
//!
//! A large body is encoded and compressed while it is polled. A background task polls it on
//! blocking threads, one chunk ahead of the client, so the connection's task only copies bytes.
//!
//! The body holds query memory until it is dropped. The task drops the body and aborts the response
//! if the client stops reading, or if the client reads slowly while memory is scarce.
//!
//! Encoded chunks count as request memory until they have been sent.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::{Next, map_response_with_state};
use axum::response::{IntoResponse, Response};
use http::Version;
use http::header::CONTENT_ENCODING;
use prometheus::{IntCounterVec, Opts, Registry};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use varve_model::{Error, TenantId};
use varve_runtime::cpu::CpuShare;
use varve_runtime::trace;
use varve_service::{RequestPool, ResponseMemory};

use crate::request::peer::Peer;
use crate::request::scope::RequestScope;
use crate::response::chunks::{self, Chunk, Chunks};
use crate::response::envelope::ApiError;
use crate::response::grpc;
use crate::response::offload::offload;
use crate::response::send_buffer::{SendBuffer, hold_small_body};
use crate::response::streaming::MAX_SMALL_BODY;

/// Read rate below which a client falls behind, in bytes per second.
const MIN_READ_RATE: f64 = 1_048_576.0;
/// Maximum time by which a client may fall behind [`MIN_READ_RATE`] while memory is scarce.
const MAX_LAG: Duration = Duration::from_secs(1);
/// Interval between checks of a response that is waiting for its client.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Request extension with a token that closes the request's connection.
#[derive(Clone)]
pub(crate) struct CloseConnection(pub(crate) CancellationToken);

/// Request extension that marks a request of a busy HTTP/2 connection, which can have many responses.
#[derive(Clone)]
pub(crate) struct Multiplexed;

/// Response extension that marks a body as large or of unknown size.
#[derive(Clone)]
struct LargeBody;

/// The settings and the metric for delivering the responses of the HTTP API and of the StoreAPI.
#[derive(Clone)]
pub struct Delivery {
    stall_timeout: Duration,
    aborted: IntCounterVec,
}

impl Delivery {
    /// Creates a delivery that aborts a response if the client reads nothing for `stall_timeout`.
    ///
    /// # Errors
    /// Fails if its metric is already registered.
    pub fn new(stall_timeout: Duration, registry: &Registry) -> Result<Self, prometheus::Error> {
        let aborted = IntCounterVec::new(
            Opts::new(
                "varve_api_responses_aborted_total",
                "Responses that were aborted after their status was sent. The reason is error, \
                 stalled_client (the client read nothing for querier.timeout) or slow_client (the \
                 client read slowly while query memory was scarce).",
            ),
            &["reason"],
        )?;
        for reason in ["error", "slow_client", "stalled_client"] {
            aborted.with_label_values(&[reason]);
        }
        registry.register(Box::new(aborted.clone()))?;
        Ok(Self { stall_timeout, aborted })
    }

    /// Returns gRPC routes whose responses are delivered like large HTTP responses.
    ///
    /// This applies to each response with a [`TenantId`] extension. That tenant is charged for the
    /// CPU time, and for the send buffer in `requests`. The call fails with `UNAVAILABLE` if the
    /// buffer does not fit. An optional [`ResponseMemory`] extension describes the memory of the
    /// response.
    pub fn wrap_grpc(self, routes: Router, requests: RequestPool) -> Router {
        routes.layer(map_response_with_state((Arc::new(self), requests), deliver_grpc))
    }

    fn count_aborted(&self, reason: &str) {
        self.aborted.with_label_values(&[reason]).inc();
    }
}

/// Marks the responses that [`deliver`] handles. Must run before compression hides the body size.
pub(crate) fn mark_large<B: HttpBody>(mut response: Response<B>) -> Response<B> {
    if response.body().size_hint().upper().is_none_or(|size| size > MAX_SMALL_BODY as u64) {
        response.extensions_mut().insert(LargeBody);
    }
    response
}

/// Moves a large body to a background task. If that task ends before the last chunk, the response
/// is aborted, so a client cannot mistake a partial response for a complete one.
///
/// Replaces an HTTP/2 response with a 503 if its send buffer does not fit into the request pool. A
/// small HTTP/1 response needs no reservation, because a connection has only one at a time.
///
/// Also creates the request's [`RequestScope`], whose memory covers the body until it has been sent.
pub(crate) async fn deliver(
    State((delivery, requests)): State<(Arc<Delivery>, RequestPool)>,
    mut request: Request,
    next: Next,
) -> Response {
    let connection = request.extensions_mut().remove();
    let client = request.extensions().get::<Peer>().map(|peer| peer.address);
    let is_http2 = request.version() >= Version::HTTP_2;
    let is_multiplexed = request.extensions().get::<Multiplexed>().is_some();
    let scope = RequestScope::new(requests.clone());
    request.extensions_mut().insert(Arc::clone(&scope));
    let mut response = scope.run(next.run(request)).await;
    let is_large = response.extensions().get::<LargeBody>().is_some();
    if !is_large && !is_http2 {
        return response;
    }
    // Without a tenant, each client has its own share, so that no client can block `/metrics`.
    let share = match (scope.tenant(), client) {
        ("", Some(address)) => address.to_string(),
        (tenant, _) => tenant.to_owned(),
    };
    let refuse = |error: Error| ApiError::from(error).into_response();
    if !is_large {
        let (head, body) = response.into_parts();
        let body = hold_small_body(body, &requests, &share).await;
        return body.map_or_else(refuse, |body| Response::from_parts(head, body));
    }
    let is_compressed = response.headers().contains_key(CONTENT_ENCODING);
    let buffer = match SendBuffer::new((&requests, &share), is_compressed, is_multiplexed) {
        Ok(buffer) => buffer,
        Err(error) => return refuse(error),
    };
    let (transfer, body) = Transfer::new(delivery, &mut response, buffer, connection);
    varve_runtime::spawn(trace::inherit(
        async move { transfer.run(body, scope.cpu_share()).await },
    ));
    response
}

async fn deliver_grpc(
    State((delivery, requests)): State<(Arc<Delivery>, RequestPool)>,
    mut response: Response,
) -> Response {
    if let Some(tenant) = response.extensions_mut().remove::<TenantId>() {
        let buffer = match SendBuffer::new((&requests, tenant.as_str()), false, true) {
            Ok(buffer) => buffer,
            Err(error) => return grpc::error_response(&ApiError::from(error)),
        };
        let (transfer, body) = Transfer::new(delivery, &mut response, buffer, None);
        varve_runtime::spawn(trace::inherit(transfer.run(body, CpuShare::of(tenant.as_str()))));
    }
    response
}

/// The transfer of one body to its client.
struct Transfer {
    delivery: Arc<Delivery>,
    client: mpsc::Sender<Chunk>,
    buffer: SendBuffer,
    connection: Option<CloseConnection>,
    memory: Option<ResponseMemory>,
    /// Time by which the client is behind [`MIN_READ_RATE`].
    lag: Duration,
}

impl Transfer {
    /// Replaces the body of `response` with the output of a new transfer. Returns that transfer and
    /// the original body.
    fn new(
        delivery: Arc<Delivery>,
        response: &mut Response,
        buffer: SendBuffer,
        connection: Option<CloseConnection>,
    ) -> (Self, Body) {
        let memory = response.extensions_mut().remove();
        let (client, receiver) = mpsc::channel(1);
        let body = std::mem::replace(response.body_mut(), chunks::join(receiver));
        (Self { delivery, client, buffer, connection, memory, lag: Duration::ZERO }, body)
    }

    async fn run(mut self, body: Body, share: CpuShare) {
        let mut chunks = Chunks::new(body);
        let last = loop {
            let next = offload(&share, async move { (chunks.next().await, chunks) });
            let chunk;
            (chunk, chunks) = tokio::select! {
                next = next => next,
                () = self.client.closed() => return,
            };
            if chunk.is_last || chunks.error.is_some() {
                break chunk;
            }
            if !self.send(chunk).await {
                return;
            }
        };
        if let Some(error) = &chunks.error {
            tracing::warn!(%error, "failed to finish response, aborting it");
            self.delivery.count_aborted("error");
        }
        // The last chunk is sent without holding query memory.
        drop(chunks);
        self.memory = None;
        self.send(last).await;
    }

    fn is_memory_scarce(&self) -> bool {
        self.buffer.is_scarce() || self.memory.as_ref().is_some_and(ResponseMemory::is_scarce)
    }

    /// Waits until the client accepts a chunk. Returns false if the client disconnected or the
    /// response was aborted.
    async fn send(&mut self, mut chunk: Chunk) -> bool {
        let allowance = Duration::from_secs_f64(chunk.bytes.len() as f64 / MIN_READ_RATE);
        let started = Instant::now();
        let (buffer, client) = (&self.buffer, &self.client);
        let mut sending = pin!(async move {
            chunk.bytes = buffer.hold(chunk.bytes).await;
            client.send(chunk).await
        });
        loop {
            let sent = timeout(STALL_POLL_INTERVAL, &mut sending).await;
            let waited = started.elapsed();
            let lag = (self.lag + waited).saturating_sub(allowance);
            let reason = match sent {
                Ok(Err(_)) => return false,
                _ if lag > MAX_LAG && self.is_memory_scarce() => "slow_client",
                Ok(Ok(())) => {
                    self.lag = lag;
                    return true;
                }
                Err(_) if waited >= self.delivery.stall_timeout => "stalled_client",
                Err(_) => continue,
            };
            tracing::warn!(reason, ?lag, "client is not reading its response in time, aborting it");
            self.delivery.count_aborted(reason);
            if let Some(CloseConnection(token)) = &self.connection {
                token.cancel();
            }
            return false;
        }
    }
}
