//! Group commit: concurrent batches of a partition share one log entry.
//!
//! Replicating an entry has a fixed cost, which exceeds the cost of a small batch. A batch is
//! proposed at once if the previous entry is durable. Otherwise the batch waits for that entry,
//! together with the batches that arrive in the meantime. The wait is limited to [`MAX_WAIT`], so
//! entries are still pipelined if the disk or the network is slow.
//!
//! Two kinds of batches are *due* later. An entry is proposed when any queued batch is due.
//!
//! - The batches of a *wide* tenant, which has many partitions, are so small that the fixed cost still
//!   dominates. While they arrive concurrently, they are due [`WIDE_ENTRY_INTERVAL`] after the
//!   previous entry.
//! - Senders that keep up send too few requests for batches to meet. In a large replicated head,
//!   current scrapes are due at the next multiple of [`TICK_MS`] on the clock. All partitions use the
//!   same ticks, so their entries also share syncs and messages. A sender that falls behind no longer
//!   waits, because its samples are not current.
//!
//! Batches enter the log in the order in which they were queued.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use varve_runtime::trace::Span;
use varve_wal::{EntryKind, LogError, PartitionLog};
use varve_wire::batch::WriteBatch;

use crate::partition::Inner;
use crate::partition::task::Shared;
use crate::state::ApplyResult;
use crate::state::decoded_batches::DecodedBatch;
use crate::state::dropped_markers::DroppedMarker;
use crate::state::entry::BatchesEntry;
use crate::{AppendOutcome, HeadError, Result};

/// Maximum time between proposing an entry and proposing the batches that were queued after it.
pub(crate) const MAX_WAIT: Duration = Duration::from_millis(20);
/// Interval between entries that hold only concurrent batches of wide tenants.
pub(crate) const WIDE_ENTRY_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between the entries that hold only current scrapes of a large head, in milliseconds.
pub(crate) const TICK_MS: i64 = 100;
/// Maximum distance between the clock and a current sample, in milliseconds.
const CURRENT_MS: u64 = 10_000;
/// Minimum number of series of a tenant in a large head. Tests use a smaller value.
const LARGE_HEAD_SERIES: usize = if cfg!(test) { 3 } else { 50_000 };
/// Minimum number of bits in the hash range of a wide tenant's partition.
const WIDE_RANGE_BITS: u32 = 4;
/// Maximum payload size of an entry with several batches, in bytes.
const MAX_GROUP_BYTES: usize = 256 << 10;
/// Maximum number of samples in an entry with several batches. It bounds the time for which the
/// entry holds the head's write lock, because a compressed sample can take less than a byte.
const MAX_GROUP_SAMPLES: usize = 8_192;

/// The queue of one partition's batches that are not proposed yet.
pub(crate) struct GroupCommit {
    shared: Arc<Shared>,
    log: Arc<dyn PartitionLog>,
    queue: Mutex<Queue>,

    /// Notified when a batch is queued.
    queued: Notify,
}

/// The queued batches. The ingester's admission control bounds their size.
#[derive(Default)]
struct Queue {
    batches: VecDeque<QueuedBatch>,
    /// Whether a task is responsible for proposing the queued batches.
    has_task: bool,
    /// The time before which no batch of a wide tenant is due.
    wide_due: Option<Instant>,
}

impl Queue {
    /// Returns the earliest time at which a batch is due.
    fn first_due(&self) -> Option<Instant> {
        let due =
            |batch: &QueuedBatch| Some(batch.due).max(self.wide_due.filter(|_| batch.is_wide));
        self.batches.iter().filter_map(due).min()
    }
}

struct QueuedBatch {
    encoded: Bytes,
    encoded_markers: Vec<u8>,
    decoded: DecodedBatch,
    samples: usize,
    is_wide: bool,
    /// The time until which the batch may wait for others.
    due: Instant,
    /// The span of the batch's append.
    span: Span,
    reply: oneshot::Sender<Result<AppendOutcome>>,
}

impl GroupCommit {
    pub(crate) fn new(shared: Arc<Shared>, log: Arc<dyn PartitionLog>) -> Arc<Self> {
        Arc::new(Self { shared, log, queue: Mutex::default(), queued: Notify::new() })
    }

    /// Appends a batch to the log, and waits until the batch is durable and applied. Dropping the
    /// future does not cancel the append. `range_bits` is [`crate::AppendLimits::range_bits`]. The
    /// batch waits up to `delay` for other batches.
    pub(crate) async fn append(
        self: &Arc<Self>,
        encoded: Bytes,
        decoded: DecodedBatch,
        (range_bits, delay): (u32, Duration),
    ) -> Result<AppendOutcome> {
        let (reply, outcome) = oneshot::channel();
        let samples = decoded.batch.samples().max(decoded.batch.series.len());
        let is_wide = range_bits >= WIDE_RANGE_BITS;
        let (span, encoded_markers) =
            (Span::current(), DroppedMarker::encode_all(&decoded.markers));
        let has_task = {
            let mut queue = self.queue.lock();
            queue.batches.push_back(QueuedBatch {
                encoded,
                encoded_markers,
                decoded,
                samples,
                is_wide,
                due: Instant::now() + delay,
                span,
                reply,
            });
            std::mem::replace(&mut queue.has_task, true)
        };
        match has_task {
            true => self.queued.notify_one(),
            false => self.spawn_next(),
        }
        outcome.await.map_err(|_| self.shared.stopped())?
    }

    /// Spawns the task of the next entry. The queue must not be empty.
    fn spawn_next(self: &Arc<Self>) {
        varve_runtime::spawn(Arc::clone(self).commit_next());
    }

    /// Proposes the oldest queued batches as one entry, and delivers their outcomes.
    async fn commit_next(self: Arc<Self>) {
        self.wait_until_due().await;
        let (group, is_full) = self.take_group();
        let is_wide = !is_full && group.iter().all(|batch| batch.is_wide);
        let wide_due = is_wide.then(|| Instant::now() + WIDE_ENTRY_INTERVAL);
        let batches =
            group.iter().map(|b| (b.decoded.server, &b.encoded[..], &b.encoded_markers[..]));
        let payload = BatchesEntry(batches.collect()).encode();
        let spans = entry_spans(&group, payload.len());
        let (decoded, replies): (Vec<_>, Vec<_>) =
            group.into_iter().map(|batch| (batch.decoded, batch.reply)).unzip();
        let _offering = self.shared.offered.offer(&payload, decoded);
        self.shared.metrics.batches_per_entry.observe(replies.len() as f64);

        // The first poll determines the entry's position, so it must precede the next task.
        let mut write = pin!(Span::shared(&spans).instrument(self.shared.waiters.append(
            &*self.log,
            EntryKind::Batches,
            payload
        )));
        let written = match is_full {
            true => write.as_mut().now_or_never(),
            false => timeout(MAX_WAIT, write.as_mut()).await.ok(),
        };
        let has_more = {
            let mut queue = self.queue.lock();
            queue.has_task = !queue.batches.is_empty();
            let is_concurrent = replies.len() > 1 || queue.has_task;
            queue.wide_due = wide_due.filter(|_| is_concurrent);
            queue.has_task
        };
        if has_more {
            self.spawn_next();
        }
        let written = match written {
            Some(written) => written,
            None => write.await,
        };
        for span in spans {
            written.as_ref().err().into_iter().for_each(|error| span.fail(error));
        }
        self.reply(replies, written).await;
    }

    /// Waits until any queued batch is due.
    async fn wait_until_due(&self) {
        let first_due = || self.queue.lock().first_due();
        while let Some(due) = first_due().filter(|due| *due > Instant::now()) {
            let _ = timeout_at(due, self.queued.notified()).await;
        }
    }

    /// Dequeues the batches of one entry: at least one, and as many as the limits allow. Also
    /// returns whether a limit was reached.
    fn take_group(&self) -> (Vec<QueuedBatch>, bool) {
        let max_bytes = MAX_GROUP_BYTES.min(self.log.max_payload());
        let mut queue = self.queue.lock();
        let (mut bytes, mut samples) = (0, 0);
        let fitting = queue.batches.iter().take_while(|batch| {
            bytes += batch.encoded.len() + batch.encoded_markers.len() + BatchesEntry::MAX_OVERHEAD;
            samples += batch.samples;
            bytes <= max_bytes && samples <= MAX_GROUP_SAMPLES
        });
        let (count, queued) = (fitting.count(), queue.batches.len());
        (queue.batches.drain(..count.max(1).min(queued)).collect(), count < queued)
    }

    /// Waits until an entry is applied, and sends each batch's outcome to its caller. A caller
    /// that receives no outcome reports that the partition has stopped.
    async fn reply(
        &self,
        replies: Vec<oneshot::Sender<Result<AppendOutcome>>>,
        written: Result<oneshot::Receiver<ApplyResult>, LogError>,
    ) {
        let results: Vec<Result<AppendOutcome>> = match written {
            Ok(applied) => match applied.await {
                Ok(ApplyResult::Batches(outcomes)) => outcomes.into_iter().map(Ok).collect(),
                Ok(ApplyResult::Ended) => {
                    replies.iter().map(|_| Err(HeadError::Ended(self.shared.partition))).collect()
                }
                _ => Vec::new(),
            },
            Err(error) => replies.iter().map(|_| Err(error.clone().into())).collect(),
        };
        for (reply, result) in replies.into_iter().zip(results) {
            // The caller may have been canceled.
            drop(reply.send(result));
        }
    }
}

impl Inner {
    /// Returns how long a sender's batch waits to share an entry.
    pub(crate) fn entry_delay(&self, batch: &WriteBatch) -> Duration {
        let now_ms = self.clock.now_ms();
        let mut times = batch.series.iter().flat_map(|series| series.floats.iter().map(|s| s.time));
        let is_large = || {
            let state = self.shared.state.read();
            state.tenants.get(&batch.tenant).is_some_and(|t| t.series.len() >= LARGE_HEAD_SERIES)
        };
        let is_current = times.next().is_some_and(|time| time.abs_diff(now_ms) <= CURRENT_MS);
        let waits = self.config.is_replicated && is_current && is_large();
        Duration::from_millis(if waits { (-now_ms).rem_euclid(TICK_MS).unsigned_abs() } else { 0 })
    }
}

/// Starts a span for an entry of `bytes` bytes in the trace of each of its traced batches.
fn entry_spans(group: &[QueuedBatch], bytes: usize) -> Vec<Span> {
    let start = |batch: &QueuedBatch| {
        let span = batch.span.child("commit log entry");
        span.set_number("varve.batches", group.len());
        span.set_number("varve.bytes", bytes);
        span
    };
    group.iter().filter(|batch| batch.span.is_recording()).map(start).collect()
}
