//! The segment files as the writer sees them: one that is written, those that
//! hold needed entries, and free ones.

use std::io::IoSlice;
use std::sync::Arc;
use std::time::Instant;

use varve_disk::{is_full, is_out_of_files};

use super::Shared;
use super::format::{BATCH_HEADER, BatchHeader, FIRST_BATCH, SegmentHeader};
use super::index::Segment;
use super::recover::{Free, Recovered, file_name};
use crate::LogError;

pub(super) struct Files {
    shared: Arc<Shared>,
    active: Option<Active>,
    /// Written before, in the order of their generations.
    live: Vec<Arc<Segment>>,
    free: Vec<Free>,
    /// The newest generation and where its batches end.
    newest: (u64, u64),
    next_file: u64,
}

/// The segment being written.
pub(super) struct Active {
    pub(super) segment: Arc<Segment>,
    /// Where the next batch goes. All below is synced.
    pub(super) tail: u64,
    /// Whether a mark says so.
    marked: bool,
}

impl Files {
    pub(super) fn new(shared: Arc<Shared>, recovered: Recovered) -> Self {
        let Recovered { live, free, newest, next_file, .. } = recovered;
        let mut files = Self { shared, active: None, live, free, newest, next_file };
        files.release();
        files
    }

    pub(super) fn active(&self) -> Option<&Active> {
        self.active.as_ref()
    }

    /// Notes that a batch is synced that ends here.
    pub(super) fn advance(&mut self, end: u64) {
        if let Some(active) = &mut self.active {
            active.tail = end;
            active.marked = false;
            self.newest.1 = end;
        }
    }

    /// Goes on in a free segment, or in a new one.
    ///
    /// Errors: `Full` and `OpenFiles` leave everything as it was; others are
    /// fatal.
    pub(super) fn rotate(&mut self) -> Result<(), LogError> {
        let Free { path, file } = match self.free.pop() {
            Some(free) => free,
            None => self.create()?,
        };
        let (previous, previous_end) = self.newest;
        let generation = previous + 1;
        let header = SegmentHeader { generation, previous, previous_end };
        if let Err(error) = file.write_at(0, &[IoSlice::new(&header.encode())]) {
            if !is_full(&error) {
                return Err(LogError::io("start", &path, error));
            }
            self.free.push(Free { path, file });
            return Err(LogError::Full { path: self.shared.dir.clone(), doing: "start a segment" });
        }
        file.sync_data().map_err(|e| LogError::io("start", &path, e))?;
        let segment = Arc::new(Segment { generation, path, file });
        let next = Active { segment, tail: FIRST_BATCH, marked: true };
        if let Some(done) = self.active.replace(next) {
            self.live.push(done.segment);
        }
        self.newest = (generation, FIRST_BATCH);
        self.count();
        Ok(())
    }

    /// A new segment file whose name is durable.
    fn create(&mut self) -> Result<Free, LogError> {
        let shared = &self.shared;
        let path = shared.dir.join(file_name(self.next_file));
        let failed = |doing, error: std::io::Error| {
            if is_full(&error) {
                LogError::Full { path: shared.dir.clone(), doing: "reserve a segment" }
            } else if is_out_of_files(&error) {
                LogError::OpenFiles { path: shared.dir.clone(), doing: "create a segment" }
            } else {
                LogError::io(doing, &path, error)
            }
        };
        let file = shared.disk.create(&path).map_err(|e| failed("create", e))?;
        let reserved = file.preallocate(shared.config.segment_bytes);
        if let Err(error) = reserved.and_then(|()| shared.disk.sync_dir(&shared.dir)) {
            if let Err(error) = shared.disk.remove(&path) {
                tracing::warn!(%error, path = %path.display(), "cannot remove half a segment");
                self.next_file += 1;
            }
            return Err(failed("reserve room for", error));
        }
        self.next_file += 1;
        Ok(Free { path, file })
    }

    /// Frees the segments that hold no needed entry. The one being written
    /// holds the newest state and stays.
    pub(super) fn release(&mut self) {
        // The newest segment holds the state only once it has a batch; until
        // then the state stands in the one before it.
        let (newest, end) = self.newest;
        if end <= FIRST_BATCH {
            return;
        }
        let partitions = self.shared.partitions.read();
        let freed = self.live.extract_if(.., |segment| {
            let generation = segment.generation;
            generation != newest
                && !partitions.values().any(|state| state.index.lock().needs(generation))
        });
        self.free.extend(freed.map(|segment| {
            let (path, file) = (segment.path.clone(), Arc::clone(&segment.file));
            Free { path, file }
        }));
        drop(partitions);
        let spare = self.shared.config.spare_segments.min(self.free.len());
        for Free { path, .. } in self.free.drain(spare..) {
            if let Err(error) = self.shared.disk.remove(&path) {
                tracing::warn!(%error, path = %path.display(), "cannot remove a segment");
            }
        }
        self.count();
    }

    fn count(&self) {
        let metrics = &self.shared.config.metrics;
        let live = self.live.len() + usize::from(self.active.is_some());
        metrics.segments.set(i64::try_from(live).unwrap_or(i64::MAX));
        metrics.free_segments.set(i64::try_from(self.free.len()).unwrap_or(i64::MAX));
    }

    /// Writes an empty batch that says that all before it is synced. The next
    /// batch overwrites it; until then, damage to the last batch is told from
    /// a torn tail.
    pub(super) fn mark(&mut self) -> Result<(), LogError> {
        let Some(active) = self.active.as_mut().filter(|active| !active.marked) else {
            return Ok(());
        };
        let (offset, segment) = (active.tail, &active.segment);
        if offset + BATCH_HEADER as u64 > self.shared.config.segment_bytes {
            return Ok(());
        }
        let generation = segment.generation;
        let mark = BatchHeader { generation, offset, synced: offset, body: 0, records: 0 };
        let written = segment.file.write_at(offset, &[IoSlice::new(&mark.encode())]);
        active.marked = true;
        written.map_err(|e| LogError::io("write", &segment.path, e))
    }

    /// Makes what was written durable.
    pub(super) fn sync(&self) -> Result<(), LogError> {
        let Some(active) = &self.active else { return Ok(()) };
        let metrics = &self.shared.config.metrics;
        let start = Instant::now();
        let segment = &active.segment;
        varve_runtime::failpoint!("log.sync");
        segment.file.sync_data().map_err(|e| LogError::io("sync", &segment.path, e))?;
        metrics.sync_seconds.observe(start.elapsed().as_secs_f64());
        metrics.syncs.inc();
        Ok(())
    }
}
