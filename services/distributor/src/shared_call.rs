//! One `AppendMany` call, which carries a request's batches for all partitions that one ingester
//! leads. Each batch has its own result, as if it had been sent in a call of its own.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::{Request, Status};
use varve_cluster::Channel;
use varve_runtime::trace::Span;
use varve_wire::status;
use varve_wire::v1::append_result::Outcome;
use varve_wire::v1::ingest_client::IngestClient;
use varve_wire::v1::{AppendManyRequest, AppendRequest, AppendResponse};

type ResultSender = oneshot::Sender<Result<AppendResponse, Status>>;

/// One batch of a shared call. The call is canceled when all of its batches are dropped.
pub(crate) struct SharedAppend {
    result: oneshot::Receiver<Result<AppendResponse, Status>>,
    _call: Arc<JoinSet<()>>,
}

impl SharedAppend {
    /// Starts a call that fails after `deadline`, within `span`. Returns one handle for each of
    /// `appends`.
    pub(crate) fn start(
        client: IngestClient<Channel>,
        appends: Vec<AppendRequest>,
        deadline: Duration,
        span: Span,
    ) -> Vec<Self> {
        let (senders, receivers): (Vec<_>, Vec<_>) =
            appends.iter().map(|_| oneshot::channel()).unzip();
        let mut request = Request::new(AppendManyRequest { appends });
        request.set_timeout(deadline);
        let mut task = JoinSet::new();
        task.spawn(span.instrument(async move {
            let mut senders: Vec<_> = senders.into_iter().map(Some).collect();
            let error = match timeout(deadline, call(client, request, &mut senders)).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(_) => Status::deadline_exceeded("the request timed out"),
            };
            Span::current().fail(error.message());
            for sender in senders.into_iter().flatten() {
                drop(sender.send(Err(error.clone())));
            }
        }));
        let task = Arc::new(task);
        receivers.into_iter().map(|result| Self { result, _call: Arc::clone(&task) }).collect()
    }

    /// Waits for the batch's result.
    pub(crate) async fn result(self) -> Result<AppendResponse, Status> {
        let Self { result, _call } = self;
        let missing = |_| Status::unavailable("the ingester returned no result for the batch");
        result.await.map_err(missing)?
    }
}

/// Sends the request, and passes each result to the sender at the result's index.
async fn call(
    mut client: IngestClient<Channel>,
    request: Request<AppendManyRequest>,
    senders: &mut [Option<ResultSender>],
) -> Result<(), Status> {
    let mut results = client.append_many(request).await?.into_inner();
    let mut remaining = senders.len();
    while let Some(result) = results.message().await? {
        let index = result.index as usize;
        remaining = remaining.saturating_sub(1);
        if remaining == 0 {
            // Delivering the last result cancels this task. Read the end of the stream first, so
            // that the HTTP/2 stream is closed instead of reset.
            drop(results.message().await);
        }
        let result = match result.outcome {
            Some(Outcome::Response(response)) => Ok(response),
            Some(Outcome::Failure(failure)) => Err(status::from_failure(failure)),
            None => continue,
        };
        if let Some(sender) = senders.get_mut(index).and_then(Option::take) {
            // The batch may have been appended through another replica.
            drop(sender.send(result));
        }
    }
    Ok(())
}
