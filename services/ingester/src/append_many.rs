//! Handles a call with batches for several partitions.
//!
//! The batches are independent appends that only share the call. Their results are streamed, so
//! that a slow partition does not hide the results of the others.

use std::time::Duration;

use futures::FutureExt;
use futures::stream::{self, BoxStream, FuturesUnordered, StreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use varve_runtime::trace;
use varve_wire::status;
use varve_wire::v1::append_result::Outcome;
use varve_wire::v1::{AppendRequest, AppendResponse, AppendResult};

/// Maximum time for which a result waits for the other results of its call, so that they share one
/// network write. The write request needs all results, so the wait only delays retries.
const MAX_RESULT_DELAY: Duration = Duration::from_millis(50);

/// Runs `append` for all `requests` concurrently, and returns the stream of their results once the
/// first results are due. The response headers then need no network write of their own.
/// Dropping the future or the stream cancels the appends.
pub(crate) async fn run<F>(
    requests: Vec<AppendRequest>,
    append: impl Fn(AppendRequest) -> F,
) -> BoxStream<'static, Result<AppendResult, Status>>
where
    F: Future<Output = Result<AppendResponse, Status>> + Send + 'static,
{
    // Admission control counts only a batch's own bytes, so a slow batch must not retain the
    // buffer of the whole call.
    let requests = requests
        .into_iter()
        .map(|request| AppendRequest { batch: request.batch.to_vec().into(), ..request });
    let results: FuturesUnordered<_> =
        (0..).zip(requests).map(|(index, request)| result(index, append(request))).collect();
    let count = results.len().max(1);
    let chunks = tokio_stream::StreamExt::chunks_timeout(results, count, MAX_RESULT_DELAY);
    // The appends hold permits and locks that other calls need. They run in a task, because the
    // stream is not polled while the caller does not read. The channel can hold all results.
    let (sender, receiver) = mpsc::channel(count);
    varve_runtime::spawn(trace::inherit(async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            () = chunks.for_each(|chunk| sender.send(chunk).map(drop)) => {}
        }
    }));
    let mut chunks = ReceiverStream::new(receiver);
    let first = chunks.next().await;
    stream::iter(first).chain(chunks).flat_map(stream::iter).map(Ok).boxed()
}

async fn result(
    index: u32,
    append: impl Future<Output = Result<AppendResponse, Status>>,
) -> AppendResult {
    let outcome = match append.await {
        Ok(response) => Outcome::Response(response),
        Err(error) => Outcome::Failure(status::to_failure(&error)),
    };
    AppendResult { index, outcome: Some(outcome) }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use tokio::sync::Semaphore;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Returns requests whose partition number is the duration of their append, in milliseconds.
    fn requests(latencies: &[u32], batch: &Bytes) -> Vec<AppendRequest> {
        let request = |ms: &u32| AppendRequest {
            partition: *ms,
            batch: batch.slice(..1),
            ..AppendRequest::default()
        };
        latencies.iter().map(request).collect()
    }

    async fn append(request: AppendRequest) -> Result<AppendResponse, Status> {
        sleep(Duration::from_millis(request.partition.into())).await;
        drop(request);
        Ok(AppendResponse::default())
    }

    #[tokio::test(start_paused = true)]
    async fn slow_append_delays_other_results_only_briefly() {
        for (latencies, expected) in
            [([3, 1, 2], [(1, 3), (2, 3), (0, 3)]), ([9_000, 1, 2], [(1, 51), (2, 51), (0, 9_000)])]
        {
            let start = Instant::now();
            let results = run(requests(&latencies, &Bytes::from_static(b"x")), append).await;
            let arrivals = results.map(|r| (r.unwrap().index, start.elapsed().as_millis()));
            assert_eq!(arrivals.collect::<Vec<_>>().await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_append_does_not_retain_the_buffer_of_its_call() {
        let buffer = Bytes::from(vec![0; 1 << 10]);
        let _results = run(requests(&[1, 9_000], &buffer), append).await;
        assert!(buffer.is_unique());
    }

    #[tokio::test(start_paused = true)]
    async fn appends_continue_while_results_are_unread_and_end_with_the_call() {
        let permits = Arc::new(Semaphore::new(3));
        let admitted = |request| {
            let permit = Arc::clone(&permits).try_acquire_owned().unwrap();
            append(request).inspect(|_| drop(permit))
        };
        let results = run(requests(&[1, 100, 9_000], &Bytes::from_static(b"x")), admitted).await;
        sleep(Duration::from_millis(200)).await;
        assert_eq!(permits.available_permits(), 2);
        drop(results);
        sleep(Duration::from_millis(1)).await;
        assert_eq!(permits.available_permits(), 3);
    }
}
