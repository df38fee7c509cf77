//! Response bodies that a background task produces a few chunks ahead of the client.
//!
//! The status has already been sent when the task runs. If the task fails or panics, the connection
//! is aborted, so a client cannot mistake a partial response for a complete one.

use std::time::Duration;

use axum::body::{Body, Bytes};
use futures::stream::{self, StreamExt};
use tokio::sync::mpsc;
use varve_model::{Error, ErrorKind};
use varve_promql::source::Reservation;

/// Maximum number of chunks queued for the client.
const MAX_QUEUED_CHUNKS: usize = 2;

/// A chunk with its memory reservation. `None` marks the end of the body.
type Message = Result<Option<(Bytes, Reservation)>, Error>;

/// The sending half of a streamed body.
#[derive(Clone)]
pub(crate) struct BodySender {
    send: mpsc::Sender<Message>,
    stall_timeout: Duration,
}

/// The reason why a producer stops early.
pub(crate) enum StopReason {
    /// The client disconnected.
    Disconnected,
    /// Producing the body failed, or the client stopped reading.
    Failed(Error),
}

impl From<Error> for StopReason {
    fn from(e: Error) -> Self {
        Self::Failed(e)
    }
}

impl BodySender {
    /// Queues a chunk, waiting while the queue is full.
    pub(crate) async fn put(&self, bytes: Bytes, reserved: Reservation) -> Result<(), StopReason> {
        self.send(Ok(Some((bytes, reserved)))).await
    }

    async fn send(&self, message: Message) -> Result<(), StopReason> {
        let stall_timeout = self.stall_timeout;
        match tokio::time::timeout(stall_timeout, self.send.send(message)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(StopReason::Disconnected),
            Err(_) => {
                let text = format!(
                    "the client did not read the response for {stall_timeout:?} (querier.timeout)"
                );
                Err(StopReason::Failed(Error::new(ErrorKind::Timeout, text)))
            }
        }
    }
}

/// Returns a body that the task `fill` produces. The response is aborted if the client reads
/// nothing for `stall_timeout`.
pub(crate) fn body<F>(stall_timeout: Duration, fill: impl FnOnce(BodySender) -> F) -> Body
where
    F: Future<Output = Result<(), StopReason>> + Send + 'static,
{
    let (send, receive) = mpsc::channel(MAX_QUEUED_CHUNKS);
    let sender = BodySender { send, stall_timeout };
    let filling = fill(sender.clone());
    tokio::spawn(async move {
        let last = match filling.await {
            Ok(()) => Ok(None),
            Err(StopReason::Disconnected) => return,
            Err(StopReason::Failed(e)) => {
                tracing::warn!(error = %e, "failed to finish streamed response, aborting it");
                Err(e)
            }
        };
        // The client may have disconnected.
        let _ = sender.send(last).await;
    });
    let chunks = stream::unfold(Some(receive), |receive| async move {
        let mut receive = receive?;
        match receive.recv().await {
            // Release the reservation here; the connection owns the bytes from now on.
            Some(Ok(Some((bytes, _reservation)))) => Some((Ok(bytes), Some(receive))),
            Some(Ok(None)) => None,
            Some(Err(e)) => Some((Err(std::io::Error::other(e)), None)),
            None => Some((Err(std::io::Error::other("the response ended prematurely")), None)),
        }
    });
    // The compression layer polls once more after the end, so the stream must be fused.
    Body::from_stream(chunks.fuse())
}
