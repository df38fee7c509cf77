//! Reads blocks concurrently, one task per block. A bounded channel limits how far the tasks run
//! ahead of the consumer.

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Status;
use varve_store_rpc::stream::{Frames, channel};

/// The channel that a block's task sends its results to.
pub(crate) type Sender<T> = mpsc::Sender<Result<T, Status>>;

/// The reason a block's task stopped early.
pub(crate) enum StopReason {
    /// The read failed.
    Failed(Status),
    /// The consumer was dropped.
    Canceled,
}

/// Runs `work` on each block, `concurrency` at a time. Stops when all blocks are done, at the first
/// failure, or when the consumer is dropped.
pub(crate) fn read_concurrently<B, T, F>(
    readers: Vec<B>,
    concurrency: usize,
    work: impl Fn(B, Sender<T>) -> F + Send + 'static,
) -> Frames<T>
where
    B: Send + 'static,
    T: Send + 'static,
    F: Future<Output = Result<(), StopReason>> + Send + 'static,
{
    let (send, end, receive) = channel();
    tokio::spawn(async move {
        // Dropping the set at the first failure aborts the other blocks' tasks.
        let mut blocks = JoinSet::new();
        let mut readers = readers.into_iter();
        for reader in readers.by_ref().take(concurrency) {
            blocks.spawn(work(reader, send.clone()));
        }
        loop {
            let block = tokio::select! {
                block = blocks.join_next() => block,
                // Detect cancellation even if no block has anything to send.
                () = send.closed() => return,
            };
            match block {
                None => break,
                Some(Ok(Ok(()))) => {}
                Some(Ok(Err(StopReason::Failed(status)))) => {
                    let _ = send.send(Err(status)).await;
                    return;
                }
                // Returning without calling `end.finish()` ends the stream with an error.
                Some(Ok(Err(StopReason::Canceled)) | Err(_)) => return,
            }
            if let Some(reader) = readers.next() {
                blocks.spawn(work(reader, send.clone()));
            }
        }
        end.finish();
    });
    receive
}

/// Sends an item to the consumer.
///
/// # Errors
/// Fails if the consumer was dropped.
pub(crate) async fn put<T>(send: &Sender<T>, item: T) -> Result<(), StopReason> {
    send.send(Ok(item)).await.map_err(|_| StopReason::Canceled)
}
