//! Streaming of series and label lists to the client.
//!
//! A background task reads a few batches ahead of the client. The query timeout applies until the
//! last batch is consumed, and the task stops when the client disconnects. An error before the
//! response starts fails the request. A later error is yielded as the last item of the stream.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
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
    /// Starts reading a list, and waits until it ends or has more than `held` entries. The response
    /// reports the data that is missing up to then.
    pub(crate) async fn list<T: Send + 'static, F>(
        &self,
        call: &'static str,
        (session, held): (Arc<Session>, usize),
        read: impl FnOnce(Arc<Session>, ResultSender<T>) -> F + Send,
    ) -> Result<QueryResponse<Batches<T>>, Error>
    where
        F: Future<Output = Result<(), varve_model::Error>> + Send + 'static,
    {
        let mut batches = self.start_list(call, Arc::clone(&session), read);
        let (mut first, mut count) = (Vec::new(), 0);
        while count <= held
            && let Some(batch) = batches.try_next().await?
        {
            count += batch.0.len();
            first.push(Ok(batch));
        }
        let response = with_coverage(&session, ());
        let claims_complete = response.omissions.is_complete();
        // A response that has started cannot get a warning, so it must not end successfully.
        let late_error = stream::iter(claims_complete.then_some(session)).filter_map(|session| {
            std::future::ready(session.coverage().omissions.require_complete().err().map(Err))
        });
        Ok(response.with_value(stream::iter(first).chain(batches).chain(late_error).boxed()))
    }

    /// Starts reading a list.
    pub(crate) fn start_list<T: Send + 'static, F>(
        &self,
        call: &'static str,
        session: Arc<Session>,
        read: impl FnOnce(Arc<Session>, ResultSender<T>) -> F,
    ) -> Batches<T>
    where
        F: Future<Output = Result<(), varve_model::Error>> + Send + 'static,
    {
        let tenant = session.tenant().clone();
        let (send, receiver) = mpsc::channel(BATCHES_AHEAD);
        let client = send.clone();
        let read = read(session, send);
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
        // Fuse the stream, because a short list ends before its response starts.
        batches.fuse().boxed()
    }
}
