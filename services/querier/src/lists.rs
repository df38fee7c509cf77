//! Streaming of series and label lists to the client.
//!
//! A background task reads a few batches ahead of the client. The query timeout applies until the
//! last batch is consumed, and the task stops when the client disconnects. An error before the
//! first batch fails the request. A later error is yielded as the last item of the stream.

use std::sync::Arc;

use futures::{StreamExt, stream};
use tokio::sync::mpsc;
use varve_model::{Error, ErrorKind};
use varve_query::{ResultSender, Session};
use varve_runtime::cpu::CpuShare;
use varve_runtime::trace;
use varve_service::{Batches, QueryResponse};

use crate::Service;
use crate::sources::with_coverage;

/// Maximum number of batches buffered for the client.
const BATCHES_AHEAD: usize = 2;

impl Service {
    /// Starts reading a list and waits for its first batch.
    pub(crate) async fn list<T: Send + 'static, F>(
        &self,
        call: &'static str,
        session: Arc<Session>,
        read: impl FnOnce(Arc<Session>, ResultSender<T>) -> F + Send,
    ) -> Result<QueryResponse<Batches<T>>, Error>
    where
        F: Future<Output = Result<(), varve_model::Error>> + Send + 'static,
    {
        let tenant = session.tenant().clone();
        let (send, receiver) = mpsc::channel(BATCHES_AHEAD);
        let client = send.clone();
        let read = read(Arc::clone(&session), send);
        let share = CpuShare::of(tenant.as_str());
        let reading = tokio::spawn(trace::inherit(self.instrumented(call, &tenant, async move {
            tokio::select! {
                result = share.measure(read) => result,
                () = client.closed() => {
                    Err(Error::new(ErrorKind::Canceled, "the client disconnected"))
                }
            }
        })));
        let batches = stream::unfold(Some((receiver, reading)), |state| async move {
            let (mut receiver, reading) = state?;
            if let Some(batch) = receiver.recv().await {
                return Some((Ok(batch), Some((receiver, reading))));
            }
            let result = reading.await.unwrap_or_else(|panic| {
                tracing::error!(error = %panic, "the task reading a list panicked");
                Err(Error::new(
                    ErrorKind::Internal,
                    "failed to list series or labels: internal error",
                ))
            });
            result.err().map(|e| (Err(e), None))
        });
        // Fuse the stream, because an empty list ends immediately and is polled again below.
        let mut batches = batches.fuse().boxed();
        let first = batches.next().await.transpose()?;
        let batches = stream::iter(first.map(Ok)).chain(batches).boxed();
        Ok(with_coverage(&session, batches))
    }
}
