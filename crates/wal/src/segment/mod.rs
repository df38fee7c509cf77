//! The WAL: the logs of all partitions on one disk, stored in shared segment files.
//!
//! Requests from all partitions are queued for a single writer thread ([`writer`]). It writes the
//! queued requests with one call, syncs once and acknowledges them all (group commit). At startup,
//! all segments are read and verified ([`recover`]).

mod batch;
mod files;
mod format;
mod index;
mod marker;
mod progress;
mod read;
mod recover;
mod replay;
mod replica;
mod request;
mod scan;
mod subscribe;
mod writer;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex, RwLock};
use tokio::sync::{Semaphore, watch};
use varve_disk::{Disk, Space};

use crate::{LogError, Metrics, PartitionLog};
use index::Index;
use progress::WriteProgress;
pub use replica::Replica;
use request::Request;
use writer::Writer;

/// Settings for a [`SegmentLog`].
#[derive(Clone, Debug)]
pub struct SegmentLogConfig {
    /// Size of a segment file in bytes, preallocated on creation. Must be at least 32 KiB and less
    /// than 4 GiB. The maximum payload size is half of this value.
    pub segment_bytes: u64,
    /// Number of unused segment files kept for reuse. Additional files are deleted. Syncing a
    /// reused file is 2–10 times faster than syncing a new one.
    pub spare_segments: usize,
    /// Maximum payload bytes queued for writing. Further appends wait.
    pub queue_bytes: usize,
    /// Maximum payload bytes per write and sync. A single append call may exceed this limit.
    pub batch_bytes: usize,
    /// Payload bytes of the newest entries cached per partition, so that a subscriber that keeps up
    /// never reads from disk.
    pub tail_bytes: usize,
    /// Whether to write on the appending threads instead of a dedicated thread (stepped mode). One
    /// batch is written each time a caller waits for its result, which makes simulations
    /// deterministic.
    pub stepped: bool,
    /// Metrics that the WAL updates.
    pub metrics: Metrics,
}

impl Default for SegmentLogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            spare_segments: 4,
            queue_bytes: 64 << 20,
            batch_bytes: 8 << 20,
            tail_bytes: 1 << 20,
            stepped: false,
            metrics: Metrics::unregistered(),
        }
    }
}

/// The WAL of all partitions that share a directory.
///
/// Dropping it and all of its partition handles flushes the queue and stops the writer thread.
pub struct SegmentLog {
    shared: Arc<Shared>,
    thread: Arc<WriterThread>,
}

/// State shared by the writer, replicas and subscribers.
struct Shared {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    config: SegmentLogConfig,
    queue: Mutex<Queue>,
    /// Wakes the writer.
    queued: Condvar,
    /// Limits the queue size, with one permit per payload byte.
    queue_permits: Arc<Semaphore>,
    partitions: RwLock<BTreeMap<u32, Arc<PartitionState>>>,
    closed: watch::Sender<Option<Closed>>,
    progress: WriteProgress,
}

#[derive(Default)]
struct Queue {
    requests: VecDeque<Request>,
    stop: bool,
    closed: Option<LogError>,
}

#[derive(Clone)]
struct Closed {
    error: LogError,
    fatal: bool,
}

struct PartitionState {
    id: u32,
    index: Mutex<Index>,

    /// Publishes the last durable index to subscribers.
    durable: watch::Sender<u64>,
}

/// Handle that stops the writer when the last user of the WAL is dropped.
struct WriterThread {
    shared: Arc<Shared>,
    running: Mutex<Option<WriterHandle>>,
}

/// A running writer.
enum WriterHandle {
    Thread(JoinHandle<()>),
    Stepped(Box<Writer>),
}

impl SegmentLog {
    /// Opens the WAL in `dir`, creating the directory if necessary. The caller must have exclusive
    /// use of the directory. Blocks while reading every segment, at roughly disk speed.
    ///
    /// # Errors
    /// Returns `Corrupt`, with the file and offset, if any synced data is unreadable. Returns
    /// `Io` if a file operation fails.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        config: SegmentLogConfig,
    ) -> Result<Arc<Self>, LogError> {
        let limits = 32 << 10..u64::from(u32::MAX);
        if !limits.contains(&config.segment_bytes) || config.queue_bytes == 0 {
            let message = format!(
                "segment_bytes ({}) must be between {} and {}, and queue_bytes ({}) must not be 0",
                config.segment_bytes, limits.start, limits.end, config.queue_bytes
            );
            let source = io::Error::new(io::ErrorKind::InvalidInput, message);
            return Err(LogError::io("configure the WAL in", dir, source));
        }
        disk.create_dir_all(dir).map_err(|e| LogError::io("create", dir, e))?;
        let mut recovered = recover::recover(&*disk, dir, config.segment_bytes)?;
        let partitions = std::mem::take(&mut recovered.partitions)
            .into_iter()
            .map(|(id, index)| (id, Arc::new(PartitionState::new(id, index))))
            .collect();
        let shared = Arc::new(Shared {
            disk,
            dir: dir.to_owned(),
            queue: Mutex::default(),
            queued: Condvar::new(),
            queue_permits: Arc::new(Semaphore::new(config.queue_bytes.min(Semaphore::MAX_PERMITS))),
            config,
            partitions: RwLock::new(partitions),
            closed: watch::Sender::new(None),
            progress: WriteProgress::default(),
        });
        let writer = Writer::new(Arc::clone(&shared), recovered);
        let running = if shared.config.stepped {
            WriterHandle::Stepped(Box::new(writer))
        } else {
            let handle = std::thread::Builder::new()
                .name("varve-wal".to_owned())
                .spawn(move || writer.run())
                .map_err(|e| LogError::io("start the WAL writer for", dir, e))?;
            WriterHandle::Thread(handle)
        };
        let running = Mutex::new(Some(running));
        let thread = WriterThread { shared: Arc::clone(&shared), running };
        Ok(Arc::new(Self { shared, thread: Arc::new(thread) }))
    }

    /// Returns the log of an unreplicated partition. The log is empty if it was never written.
    pub fn partition(&self, id: u32) -> Arc<dyn PartitionLog> {
        Arc::new(self.replica(id))
    }

    /// Returns the local log of a replicated partition. The log is empty if it was never written.
    pub fn replica(&self, id: u32) -> Replica {
        let state = Arc::clone(
            self.shared
                .partitions
                .write()
                .entry(id)
                .or_insert_with(|| Arc::new(PartitionState::new(id, Index::default()))),
        );
        Replica::new(Arc::clone(&self.shared), Arc::clone(&self.thread), state)
    }

    /// Returns the numbers of all partitions that have ever been written, in ascending order.
    pub fn partitions(&self) -> Vec<u32> {
        let partitions = self.shared.partitions.read();
        partitions.values().filter(|p| p.index.lock().is_written()).map(|p| p.id).collect()
    }

    /// Returns the capacity and free space of the WAL's disk.
    pub fn space(&self) -> io::Result<Space> {
        self.shared.disk.space(&self.shared.dir)
    }

    /// Returns a number that identifies the write and sync in progress, or `None` if the writer is
    /// idle. A caller that keeps seeing the same number knows that the disk is slow or stalled.
    pub fn current_write(&self) -> Option<u64> {
        self.shared.progress.current()
    }

    /// Returns whether the WAL in `dir` has any file. Every WAL that was ever written has one.
    ///
    /// # Errors
    /// Fails if `dir` exists but cannot be listed.
    pub fn exists(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
        match disk.list(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            names => Ok(names?
                .iter()
                .any(|name| name.ends_with(recover::SUFFIX) || name.starts_with(marker::PREFIX))),
        }
    }

    /// Waits for a fatal error (a failed write or sync) and returns it.
    ///
    /// No further appends are possible. The state of the disk is unknown until recovery runs, so
    /// the process should exit.
    pub async fn fatal(&self) -> LogError {
        let mut closed = self.shared.closed.subscribe();
        loop {
            if let Some(Closed { error, fatal: true }) = closed.borrow_and_update().clone() {
                return error;
            }
            if closed.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Flushes the queue, refuses later requests and stops the writer thread. This call blocks.
    pub fn close(&self) {
        self.thread.stop();
    }
}

impl PartitionState {
    fn new(id: u32, index: Index) -> Self {
        let durable = watch::Sender::new(index.last.index);
        Self { id, index: Mutex::new(index), durable }
    }
}

impl WriterThread {
    /// Writes the queued requests on the calling thread if `SegmentLogConfig::stepped` is set. Does
    /// nothing if there is a writer thread.
    async fn step(&self) {
        if self.shared.config.stepped {
            // Yield so that concurrent appends can share the batch.
            tokio::task::yield_now().await;
            let mut running = self.running.lock();
            if let Some(WriterHandle::Stepped(writer)) = &mut *running
                && !writer.step()
            {
                *running = None;
            }
        }
    }

    fn stop(&self) {
        self.shared.queue.lock().stop = true;
        self.shared.queued.notify_all();
        let running = self.running.lock().take();
        match running {
            Some(WriterHandle::Thread(handle)) => {
                let ended = handle.join();
                if ended.is_err() {
                    tracing::error!("WAL writer thread panicked");
                }
            }
            Some(WriterHandle::Stepped(writer)) => writer.run(),
            None => {}
        }
    }
}

impl Drop for WriterThread {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    /// Closes the WAL and fails all queued and future requests with `error`.
    fn close(&self, error: LogError, fatal: bool) {
        let requests = {
            let mut queue = self.queue.lock();
            if queue.closed.is_some() {
                return;
            }
            queue.closed = Some(error.clone());
            std::mem::take(&mut queue.requests)
        };
        self.queue_permits.close();
        for request in requests {
            request.respond(Err(error.clone()), &self.config.metrics);
        }
        self.closed.send_replace(Some(Closed { error, fatal }));
    }
}
