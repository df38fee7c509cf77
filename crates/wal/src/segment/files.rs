//! Manages the writer's segment files: the active segment, older segments that are still needed,
//! and free files.

use std::io::IoSlice;
use std::sync::Arc;
use std::time::Instant;

use varve_disk::{is_full, is_out_of_files};

use super::Shared;
use super::format::{BATCH_HEADER, BatchHeader, FIRST_BATCH, SegmentHeader};
use super::index::Segment;
use super::marker::Marker;
use super::recover::{FreeSegment, RecoveredState, file_name};
use crate::LogError;

pub(super) struct SegmentFiles {
    shared: Arc<Shared>,
    active: Option<ActiveSegment>,
    /// Earlier segments that are still needed, ordered by generation.
    live: Vec<Arc<Segment>>,
    free: Vec<FreeSegment>,
    /// The newest generation and the end offset of its batches.
    newest: (u64, u64),
    marker: Marker,
    next_file: u64,
}

/// The segment being written.
pub(super) struct ActiveSegment {
    pub(super) segment: Arc<Segment>,
    /// Offset of the next batch. Everything before it is synced.
    pub(super) tail: u64,
    /// Whether the end mark for `tail` has been written.
    marked: bool,
    /// Whether the file has been synced since `tail` last advanced.
    has_synced: bool,
}

impl SegmentFiles {
    pub(super) fn new(shared: Arc<Shared>, recovered: RecoveredState) -> Self {
        let RecoveredState { live, free, newest, marker, next_file, .. } = recovered;
        let mut files = Self { shared, active: None, live, free, newest, marker, next_file };
        files.release();
        files
    }

    pub(super) fn active(&self) -> Option<&ActiveSegment> {
        self.active.as_ref()
    }

    /// Records that a batch ending at `end` has been synced.
    pub(super) fn advance(&mut self, end: u64) {
        if let Some(active) = &mut self.active {
            debug_assert!(
                self.live.last().is_none_or(|old| old.generation < active.segment.generation),
                "L-5: a batch was added to an old generation"
            );
            debug_assert!(active.has_synced, "L-3: a batch is acknowledged without a sync");
            (active.tail, active.marked, active.has_synced) = (end, false, false);
            self.newest.1 = end;
        }
    }

    /// Switches to a free segment, or creates one if none is free.
    ///
    /// # Errors
    /// `Full` and `OpenFiles` leave the state unchanged. All other errors are fatal.
    pub(super) fn rotate(&mut self) -> Result<(), LogError> {
        let FreeSegment { path, file } = match self.free.pop() {
            Some(free) => free,
            None => self.create()?,
        };
        let (previous, previous_end) = self.newest;
        let generation = previous + 1;
        debug_assert!(
            self.live
                .iter()
                .chain(self.active().map(|active| &active.segment))
                .all(|used| used.generation != generation),
            "L-1: generation {generation} is used twice"
        );
        let header = SegmentHeader { generation, previous, previous_end };
        if let Err(error) = file.write_at(0, &[IoSlice::new(&header.encode())]) {
            if !is_full(&error) {
                return Err(LogError::io("initialize", &path, error));
            }
            self.free.push(FreeSegment { path, file });
            return Err(LogError::Full {
                path: self.shared.dir.clone(),
                action: "start a WAL segment",
            });
        }
        file.sync_data().map_err(|e| LogError::io("initialize", &path, e))?;
        self.marker.advance(&*self.shared.disk, &self.shared.dir, generation);
        let segment = Arc::new(Segment { generation, path, file });
        let next = ActiveSegment { segment, tail: FIRST_BATCH, marked: true, has_synced: false };
        if let Some(done) = self.active.replace(next) {
            self.live.push(done.segment);
        }
        self.newest = (generation, FIRST_BATCH);
        self.update_metrics();
        Ok(())
    }

    /// Creates a segment file and makes its directory entry durable.
    fn create(&mut self) -> Result<FreeSegment, LogError> {
        let shared = &self.shared;
        let path = shared.dir.join(file_name(self.next_file));
        let failed = |action, error: std::io::Error| {
            if is_full(&error) {
                LogError::Full { path: shared.dir.clone(), action: "preallocate a WAL segment" }
            } else if is_out_of_files(&error) {
                LogError::OpenFiles { path: shared.dir.clone(), action: "create a WAL segment" }
            } else {
                LogError::io(action, &path, error)
            }
        };
        let file = shared.disk.create(&path).map_err(|e| failed("create", e))?;
        let reserved = file.preallocate(shared.config.segment_bytes);
        if let Err(error) = reserved.and_then(|()| shared.disk.sync_dir(&shared.dir)) {
            if let Err(error) = shared.disk.remove(&path) {
                tracing::warn!(%error, path = %path.display(), "failed to remove incomplete WAL segment");
                self.next_file += 1;
            }
            return Err(failed("preallocate space for", error));
        }
        self.next_file += 1;
        Ok(FreeSegment { path, file })
    }

    /// Frees the segments that contain no needed entries. The active segment is kept, because it
    /// holds the newest state record.
    pub(super) fn release(&mut self) {
        // The newest state record must be kept. It is written with the newest segment's first
        // batch, so no segment is freed until that batch exists.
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
            debug_assert!(
                partitions.values().all(|state| {
                    state.index.lock().locations().all(|at| !Arc::ptr_eq(&at.segment, &segment))
                }),
                "L-9: generation {} was freed with unpurged entries",
                segment.generation
            );
            let (path, file) = (segment.path.clone(), Arc::clone(&segment.file));
            FreeSegment { path, file }
        }));
        drop(partitions);
        let spare = self.shared.config.spare_segments.min(self.free.len());
        for FreeSegment { path, .. } in self.free.drain(spare..) {
            if let Err(error) = self.shared.disk.remove(&path) {
                tracing::warn!(%error, path = %path.display(), "failed to remove unused WAL segment");
            }
        }
        self.update_metrics();
    }

    fn update_metrics(&self) {
        let metrics = &self.shared.config.metrics;
        let live = self.live.len() + usize::from(self.active.is_some());
        metrics.segments.set(i64::try_from(live).unwrap_or(i64::MAX));
        metrics.free_segments.set(i64::try_from(self.free.len()).unwrap_or(i64::MAX));
    }

    /// Writes an end mark: an empty batch recording that all earlier data is synced.
    ///
    /// The next batch overwrites the mark. Until then, the mark lets recovery distinguish
    /// corruption of the last batch from an interrupted write (a torn tail).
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

    /// Syncs the active segment.
    pub(super) fn sync(&mut self) -> Result<(), LogError> {
        let Some(active) = &mut self.active else { return Ok(()) };
        let metrics = &self.shared.config.metrics;
        let start = Instant::now();
        let segment = &active.segment;
        varve_runtime::failpoint!("log.sync");
        segment.file.sync_data().map_err(|e| LogError::io("sync", &segment.path, e))?;
        active.has_synced = true;
        metrics.sync_seconds.observe(start.elapsed().as_secs_f64());
        metrics.syncs.inc();
        Ok(())
    }
}
