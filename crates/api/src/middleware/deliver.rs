//! Delivers large responses without delaying other requests or depending on the client.
//!
//! A large body is encoded and compressed while it is polled. A background task polls it on
//! blocking threads, one chunk ahead of the client, so the connection's task only copies bytes.
//!
//! The body holds query memory until it is dropped. The task drops the body and aborts the response
//! if the client stops reading, or if the client reads slowly while query memory is scarce.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use futures::stream::{self, Fuse};
use futures::{FutureExt, StreamExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use varve_runtime::trace;
use varve_service::RequestPool;

use crate::metrics::Metrics;
use crate::request::scope::RequestScope;
use crate::response::offload::offload;
use crate::response::streaming::{MAX_SMALL_BODY, ResponseBudget};

/// Maximum size of a chunk, in bytes. The allocator serves buffers above 84 KiB from 4 MiB pages per
/// thread, which would keep much more memory resident.
const CHUNK_SIZE: usize = 64 << 10;
/// Read rate below which a client falls behind, in bytes per second.
const MIN_READ_RATE: f64 = 1_048_576.0;
/// Maximum time by which a client may fall behind [`MIN_READ_RATE`] while query memory is scarce.
const MAX_LAG: Duration = Duration::from_secs(1);
/// Interval between checks of a response that is waiting for its client.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Request extension with a token that closes the request's connection.
#[derive(Clone)]
pub(crate) struct CloseConnection(pub(crate) CancellationToken);

/// Response extension that marks a body as large or of unknown size.
#[derive(Clone)]
struct LargeBody;

/// State of the [`deliver`] middleware.
pub(crate) struct Delivery {
    pub(crate) stall_timeout: Duration,
    pub(crate) metrics: Metrics,
    pub(crate) requests: RequestPool,
}

/// Marks the responses that [`deliver`] handles. Must run before compression hides the body size.
pub(crate) async fn mark_large(mut response: Response) -> Response {
    if response.body().size_hint().upper().is_none_or(|size| size > MAX_SMALL_BODY as u64) {
        response.extensions_mut().insert(LargeBody);
    }
    response
}

/// Moves a large body to a background task. If that task ends before the last chunk, the response
/// is aborted, so a client cannot mistake a partial response for a complete one.
///
/// Also creates the request's [`RequestScope`], whose memory covers the body until it has been sent.
pub(crate) async fn deliver(
    State(delivery): State<Arc<Delivery>>,
    mut request: Request,
    next: Next,
) -> Response {
    let connection = request.extensions_mut().remove();
    let scope = RequestScope::new(delivery.requests.clone());
    request.extensions_mut().insert(Arc::clone(&scope));
    let mut response = scope.run(next.run(request)).await;
    if response.extensions().get::<LargeBody>().is_none() {
        return response;
    }
    let budget = response.extensions_mut().remove();
    let (client, receiver) = mpsc::channel(1);
    let transfer = Transfer { delivery, client, connection, budget, scope, lag: Duration::ZERO };
    response.map(|body| {
        tokio::spawn(trace::inherit(transfer.run(body)));
        Body::from_stream(stream::try_unfold(Some(receiver), |receiver| async move {
            let Some(mut receiver) = receiver else { return Ok(None) };
            match receiver.recv().await {
                Some(Chunk { bytes, is_last }) => Ok(Some((bytes, (!is_last).then_some(receiver)))),
                None => Err(io::Error::other("the response was aborted")),
            }
        }))
    })
}

/// A part of a body.
struct Chunk {
    bytes: Bytes,
    is_last: bool,
}

/// A body that is divided into chunks.
struct Chunks {
    frames: Fuse<BodyDataStream>,
    /// The part of the latest frame that is not in a chunk yet.
    rest: Bytes,
    /// The error that ended the body after the data of the latest chunk.
    error: Option<axum::Error>,
}

impl Chunks {
    /// Waits for data, and returns as much as is ready and fits in a chunk.
    ///
    /// The data is copied, because a slice would keep a large frame allocated after an abort.
    async fn next(&mut self) -> Chunk {
        let mut bytes = Vec::with_capacity(CHUNK_SIZE);
        while bytes.len() < CHUNK_SIZE && self.error.is_none() {
            let frame = match (self.rest.is_empty(), bytes.is_empty()) {
                (false, _) => Some(Ok(std::mem::take(&mut self.rest))),
                (true, true) => self.frames.next().await,
                (true, false) => self.frames.next().now_or_never().flatten(),
            };
            match frame {
                Some(Ok(mut frame)) => {
                    self.rest = frame.split_off(frame.len().min(CHUNK_SIZE - bytes.len()));
                    bytes.extend_from_slice(&frame);
                }
                Some(Err(error)) => self.error = Some(error),
                None => break,
            }
        }
        Chunk { bytes: bytes.into(), is_last: self.frames.is_done() }
    }
}

/// The transfer of one body to its client.
struct Transfer {
    delivery: Arc<Delivery>,
    client: mpsc::Sender<Chunk>,
    connection: Option<CloseConnection>,
    budget: Option<ResponseBudget>,
    scope: Arc<RequestScope>,
    /// Time by which the client is behind [`MIN_READ_RATE`].
    lag: Duration,
}

impl Transfer {
    async fn run(mut self, body: Body) {
        let frames = body.into_data_stream().fuse();
        let mut chunks = Chunks { frames, rest: Bytes::new(), error: None };
        let share = self.scope.cpu_share();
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
            self.delivery.metrics.count_aborted("error");
        }
        // The last chunk is sent without holding query memory.
        drop(chunks);
        self.budget = None;
        self.send(last).await;
    }

    /// Waits until the client accepts a chunk. Returns false if the client disconnected or the
    /// response was aborted.
    async fn send(&mut self, chunk: Chunk) -> bool {
        let allowance = Duration::from_secs_f64(chunk.bytes.len() as f64 / MIN_READ_RATE);
        let started = Instant::now();
        let mut sending = pin!(self.client.send(chunk));
        loop {
            let sent = timeout(STALL_POLL_INTERVAL, &mut sending).await;
            let waited = started.elapsed();
            let lag = (self.lag + waited).saturating_sub(allowance);
            let reason = match sent {
                Ok(Err(_)) => return false,
                _ if lag > MAX_LAG && self.budget.as_ref().is_some_and(|b| b.0.is_scarce()) => {
                    "slow_client"
                }
                Ok(Ok(())) => {
                    self.lag = lag;
                    return true;
                }
                Err(_) if waited >= self.delivery.stall_timeout => "stalled_client",
                Err(_) => continue,
            };
            tracing::warn!(reason, ?lag, "client is not reading its response in time, aborting it");
            self.delivery.metrics.count_aborted(reason);
            if let Some(CloseConnection(token)) = &self.connection {
                token.cancel();
            }
            return false;
        }
    }
}
