//! Responses whose body an async function produces chunk by chunk.
//!
//! The function runs while the body is polled, and is dropped with the body. The status has already
//! been sent at that time, so an error aborts the response.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures::{FutureExt, StreamExt, future, stream};
use tokio::sync::mpsc;
use varve_model::Error;
use varve_promql::source::{MemoryBudget, Reservation};
use varve_service::ResponseMemory;

/// Maximum size of a body that is encoded and compressed on the connection's task, in bytes.
pub(crate) const MAX_SMALL_BODY: usize = 64 << 10;

/// The sending half of a streamed body.
pub(crate) struct BodySender(mpsc::Sender<(Bytes, Reservation)>);

impl BodySender {
    /// Queues a chunk, after waiting until the previous chunk has been consumed.
    pub(crate) async fn put(&self, bytes: Bytes, reserved: Reservation) {
        // Sending cannot fail, because the receiver is only dropped together with the producer.
        let _ = self.0.send((bytes, reserved)).await;
    }
}

/// Returns a response whose body `fill` produces with memory from `budget`.
pub(crate) fn response<F>(
    budget: Arc<dyn MemoryBudget>,
    fill: impl FnOnce(BodySender) -> F,
) -> Response
where
    F: Future<Output = Result<(), Error>> + Send + 'static,
{
    let (sender, mut receiver) = mpsc::channel(1);
    let filling = fill(BodySender(sender)).into_stream();
    let failure = filling.filter_map(|result| future::ready(result.err().map(Err)));
    let chunks = stream::poll_fn(move |cx| receiver.poll_recv(cx)).map(|(bytes, _)| Ok(bytes));
    // The compression layer polls once more after the end, so the stream must be fused.
    let body = Body::from_stream(stream::select(chunks, failure).fuse());
    holding_memory(Response::new(body), budget)
}

/// Records that the body of a response holds memory from `budget` until it has been sent.
pub(crate) fn holding_memory(mut response: Response, budget: Arc<dyn MemoryBudget>) -> Response {
    response.extensions_mut().insert(ResponseMemory::new(budget));
    response
}
