//! Reads blocks concurrently, one task per block.
//!
//! A request starts a few blocks at a time, and starts more as soon as these finish or have to wait
//! for the bucket. Cached blocks are therefore read a few at a time, and uncached blocks share their
//! round trips. No block starts while the consumer is behind, or while the request has used up its
//! share of the process's bytes in flight (`admission.rs`).
//!
//! A lookup whose first blocks can make the others unnecessary reads its blocks in growing waves.

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{JoinError, JoinSet};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use varve_runtime::trace;
use varve_store_rpc::stream::{Frames, channel};

use crate::admission::RequestShare;

/// Ratio between the sizes of consecutive waves. Each wave adds sequential round trips, so the waves
/// grow fast.
const WAVE_GROWTH: usize = 16;

/// The channel that a block's task sends its results to.
pub(crate) type Sender<T> = mpsc::Sender<Result<T, Status>>;

/// The reason a block's task stopped early.
pub(crate) enum StopReason {
    /// The read failed.
    Failed(Status),
    /// The consumer was dropped.
    Canceled,
}

/// The blocks of one request, and the limits for reading them.
pub(crate) struct BlockQueue<B> {
    /// Each block, with the estimated memory of its read in bytes.
    pub blocks: Vec<(B, u64)>,
    pub share: RequestShare,
    /// Maximum number of blocks that have started, and have neither finished nor waited yet.
    pub max_starting: usize,
}

/// Runs `work` on each block. Stops when all blocks are done, at the first failure, or when the
/// consumer is dropped.
pub(crate) fn read_concurrently<B, T, F>(
    queue: BlockQueue<B>,
    work: impl Fn(B, Sender<T>) -> F + Send + 'static,
) -> Frames<T>
where
    B: Send + 'static,
    T: Send + 'static,
    F: Future<Output = Result<(), StopReason>> + Send + 'static,
{
    let (send, end, receive) = channel();
    varve_runtime::spawn(trace::inherit(async move {
        let result = tokio::select! {
            result = run(queue, work, send.clone()) => result,
            // Detect cancellation even if no block has anything to send.
            () = send.closed() => return,
        };
        match result {
            Ok(()) => end.finish(),
            Err(StopReason::Failed(status)) => drop(send.send(Err(status)).await),
            // Returning without calling `end.finish()` ends the stream with an error.
            Err(StopReason::Canceled) => {}
        }
    }));
    receive
}

/// Like [`read_concurrently`], but with `in_waves`, only `max_starting` blocks start at first. Each
/// further, larger wave starts when the consumer requests more than the earlier waves have returned.
pub(crate) fn read_lookup<B, T, F>(
    BlockQueue { blocks, share, max_starting }: BlockQueue<B>,
    in_waves: bool,
    work: impl Fn(B, Sender<T>) -> F + Clone + Send + 'static,
) -> BoxStream<'static, Result<T, Status>>
where
    B: Send + 'static,
    T: Send + 'static,
    F: Future<Output = Result<(), StopReason>> + Send + 'static,
{
    let mut size = if in_waves { max_starting } else { usize::MAX };
    let mut rest = blocks.into_iter();
    let waves = std::iter::from_fn(move || {
        let blocks: Vec<_> = rest.by_ref().take(size).collect();
        if blocks.is_empty() {
            return None;
        }
        size = size.saturating_mul(WAVE_GROWTH);
        let wave = BlockQueue { blocks, share: share.clone(), max_starting };
        Some(ReceiverStream::new(read_concurrently(wave, work.clone())))
    });
    stream::iter(waves).flatten().boxed()
}

async fn run<B, T, F>(
    BlockQueue { blocks, share, max_starting }: BlockQueue<B>,
    work: impl Fn(B, Sender<T>) -> F,
    send: Sender<T>,
) -> Result<(), StopReason>
where
    F: Future<Output = Result<(), StopReason>> + Send + 'static,
{
    // Dropping the set at the first failure aborts the other blocks' tasks.
    let mut tasks = JoinSet::new();
    let starting = Arc::new(Semaphore::new(max_starting.min(Semaphore::MAX_PERMITS)));
    for (block, bytes) in blocks {
        let slot = Arc::clone(&starting).acquire_owned().await;
        if send.capacity() == 0 {
            drop(send.reserve().await);
        }
        while let Some(joined) = tasks.try_join_next() {
            outcome(joined)?;
        }
        let permit = loop {
            if let Some(permit) = share.try_admit(bytes) {
                break permit;
            }
            outcome(tasks.join_next().await.ok_or(StopReason::Canceled)?)?;
        };
        let read = work(block, send.clone());
        tasks.spawn(trace::inherit(async move {
            let (_permit, mut read) = (permit, pin!(read));
            let first = futures::poll!(read.as_mut());
            drop(slot);
            match first {
                Poll::Ready(result) => result,
                Poll::Pending => read.await,
            }
        }));
    }
    while let Some(joined) = tasks.join_next().await {
        outcome(joined)?;
    }
    Ok(())
}

fn outcome(joined: Result<Result<(), StopReason>, JoinError>) -> Result<(), StopReason> {
    joined.unwrap_or(Err(StopReason::Canceled))
}

/// Sends an item to the consumer.
///
/// # Errors
/// Fails if the consumer was dropped.
pub(crate) async fn put<T>(send: &Sender<T>, item: T) -> Result<(), StopReason> {
    send.send(Ok(item)).await.map_err(|_| StopReason::Canceled)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use tokio::time::{Instant, sleep};
    use varve_model::TenantId;
    use varve_runtime::memory::MemoryPool;

    use super::*;

    const LATENCY: Duration = Duration::from_millis(30);

    /// Starts a request for 365 blocks of one byte each. A block that is not cached takes one round
    /// trip.
    fn read_year(in_flight: &MemoryPool, is_cached: bool) -> Frames<u32> {
        let (blocks, share) = (
            (0..365).map(|day| (day, 1)).collect(),
            RequestShare::new(in_flight, &TenantId::anonymous()),
        );
        let work = move |day: u32, send: Sender<u32>| async move {
            if !is_cached {
                sleep(LATENCY).await;
            }
            put(&send, day).await
        };
        read_concurrently(BlockQueue { blocks, share, max_starting: 8 }, work)
    }

    /// Reads a complete response, and returns the number of sequential round trips.
    async fn round_trips(mut frames: Frames<u32>) -> u128 {
        let (started, mut days) = (Instant::now(), Vec::new());
        while let Some(day) = frames.recv().await {
            days.push(day.unwrap());
        }
        days.sort_unstable();
        assert!(days.into_iter().eq(0..365));
        started.elapsed().as_millis() / LATENCY.as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn round_trips_depend_on_bytes_and_not_on_the_number_of_blocks() {
        for (limit, expected) in [(1000, 1), (200, 4), (0, 365)] {
            let in_flight = MemoryPool::new(limit);
            assert_eq!(round_trips(read_year(&in_flight, false)).await, expected);
            assert_eq!(in_flight.used(), 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lookup_starts_a_wave_only_if_the_consumer_needs_more_results() {
        // Whether to use waves, the number of needed results, started blocks and round trips.
        let cases = [(true, 8, 8, 1), (true, 9, 136, 2), (true, 365, 365, 3), (false, 365, 365, 1)];
        for (in_waves, needed, expected_blocks, expected_round_trips) in cases {
            let blocks = (0..365).map(|day| (day, 1)).collect();
            let share = RequestShare::new(&MemoryPool::new(1000), &TenantId::anonymous());
            let (started, begin) = (Arc::new(AtomicUsize::new(0)), Instant::now());
            let counter = Arc::clone(&started);
            let work = move |day: u32, send: Sender<u32>| {
                counter.fetch_add(1, Ordering::Relaxed);
                async move {
                    sleep(LATENCY).await;
                    put(&send, day).await
                }
            };
            let mut days =
                read_lookup(BlockQueue { blocks, share, max_starting: 8 }, in_waves, work);
            for _ in 0..needed {
                days.next().await.unwrap().unwrap();
            }
            assert_eq!(begin.elapsed().as_millis() / LATENCY.as_millis(), expected_round_trips);
            sleep(10 * LATENCY).await;
            assert_eq!(started.load(Ordering::Relaxed), expected_blocks);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_consumers_do_not_block_another_request() {
        let in_flight = MemoryPool::new(200);
        let stalled: Vec<_> = (0..20).map(|_| read_year(&in_flight, false)).collect();
        sleep(10 * LATENCY).await;
        assert!((100..=220).contains(&in_flight.used()), "{}", in_flight.used());
        round_trips(read_year(&in_flight, false)).await;
        drop(stalled);
        sleep(LATENCY).await;
        assert_eq!(in_flight.used(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn cached_blocks_do_not_run_ahead_of_the_consumer() {
        let in_flight = MemoryPool::new(1000);
        let frames = read_year(&in_flight, true);
        sleep(LATENCY).await;
        assert!(in_flight.used() <= 8, "{}", in_flight.used());
        assert_eq!(round_trips(frames).await, 0);
    }
}
