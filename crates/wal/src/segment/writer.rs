//! The writer thread: drains the queue, writes once, syncs once and acknowledges all requests.
//!
//! Once the WAL is open, only this thread modifies segment files ([`SegmentFiles`]).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use varve_disk::is_full;

use super::batch::{Batch, Record};
use super::files::SegmentFiles;
use super::format::{FIRST_BATCH, STATE_ROW, StateRow};
use super::index::{RecordLocation, Segment};
use super::recover::RecoveredState;
use super::request::{Operation, Request};
use super::{Queue, Shared};
use crate::{Entry, LogError, Position};

/// Size of a segment divided by the size of its reserved tail. The last 1/64 of each segment
/// accepts no samples, so that the records that free space can still be written when the disk is
/// full.
const RESERVE_DIVISOR: u64 = 64;

pub(super) struct Writer {
    shared: Arc<Shared>,
    files: SegmentFiles,
}

impl Writer {
    pub(super) fn new(shared: Arc<Shared>, recovered: RecoveredState) -> Self {
        let files = SegmentFiles::new(Arc::clone(&shared), recovered);
        Self { shared, files }
    }

    pub(super) fn run(mut self) {
        while let Some(requests) = self.next_requests() {
            if !self.write_or_close(requests) {
                return;
            }
        }
        let reason = match self.files.mark().and_then(|()| self.files.sync()) {
            Ok(()) => "the writer was shut down".into(),
            Err(error) => error.to_string().into(),
        };
        self.shared.close(LogError::Closed { reason }, false);
    }

    /// Runs one round of writing queued requests. Returns `false` if the WAL has failed.
    pub(super) fn step(&mut self) -> bool {
        let requests = self.take(&mut self.shared.queue.lock());
        if requests.is_empty() {
            return true;
        }
        let ok = self.write_or_close(requests);
        if ok && self.shared.queue.lock().requests.is_empty() {
            self.mark_idle();
        }
        ok
    }

    fn write_or_close(&mut self, requests: VecDeque<Request>) -> bool {
        let shared = Arc::clone(&self.shared);
        let _write = shared.progress.begin();
        let result = self.write_all(requests);
        if let Err(error) = result {
            tracing::error!(%error, "failed to write WAL; no further writes will be acknowledged");
            self.shared.close(error, true);
            return false;
        }
        true
    }

    fn mark_idle(&mut self) {
        let _write = self.shared.progress.begin();
        if let Err(error) = self.files.mark() {
            tracing::warn!(%error, "failed to write WAL end mark");
        }
    }

    /// Waits for the next requests to write. Returns `None` when the writer should stop.
    fn next_requests(&mut self) -> Option<VecDeque<Request>> {
        let shared = Arc::clone(&self.shared);
        let mut queue = shared.queue.lock();
        if queue.requests.is_empty() && !queue.stop {
            drop(queue);
            self.mark_idle();
            queue = shared.queue.lock();
        }
        while queue.requests.is_empty() {
            if queue.stop {
                return None;
            }
            shared.queued.wait(&mut queue);
        }
        Some(self.take(&mut queue))
    }

    /// Dequeues the requests for one write. Requests from the same call are never split.
    fn take(&self, queue: &mut Queue) -> VecDeque<Request> {
        let mut bytes = 0;
        let mut count = 0;
        let mut at_call_boundary = false;
        for request in &queue.requests {
            bytes += request.operation.bytes();
            if at_call_boundary && bytes > self.shared.config.batch_bytes {
                break;
            }
            at_call_boundary = !request.is_continued();
            count += 1;
        }
        queue.requests.drain(..count).collect()
    }

    /// Writes the requests in one batch, or in several if they span segments.
    ///
    /// # Errors
    /// Returns only fatal errors. All requests have been completed by then.
    fn write_all(&mut self, mut requests: VecDeque<Request>) -> Result<(), LogError> {
        let mut full = None;
        while !requests.is_empty() {
            let batch = self.build_batch(&mut requests);
            if let Some(batch) = batch.filter(|batch| !batch.is_empty()) {
                if let Err(error) = self.write_batch(batch) {
                    return Err(self.fail(requests, error));
                }
                continue;
            }
            let Some(next) = requests.front() else { break };
            let fresh = self.files.active().is_some_and(|active| active.tail == FIRST_BATCH);
            let refusal = if fresh {
                let size = next.operation.bytes();
                let limit = usize::try_from(self.shared.config.segment_bytes / 2);
                Some(LogError::TooLarge { size, limit: limit.unwrap_or(usize::MAX) })
            } else if full.is_some() {
                full.clone()
            } else {
                match self.files.rotate() {
                    Ok(()) => None,
                    Err(error @ (LogError::Full { .. } | LogError::OpenFiles { .. })) => {
                        full = Some(error.clone());
                        Some(error)
                    }
                    Err(error) => return Err(self.fail(requests, error)),
                }
            };
            if let Some(error) = refusal
                && let Some(request) = requests.pop_front()
            {
                self.refuse(request, &mut requests, &error);
            }
        }
        Ok(())
    }

    /// Fails a request and the remaining requests from the same call.
    fn refuse(&self, mut request: Request, rest: &mut VecDeque<Request>, error: &LogError) {
        loop {
            let next = if request.is_continued() { rest.pop_front() } else { None };
            request.respond(Err(error.clone()), &self.shared.config.metrics);
            match next {
                Some(next) => request = next,
                None => return,
            }
        }
    }

    /// Fails all `requests` with a `Closed` error that wraps `error`, and returns that error.
    fn fail(&self, requests: impl IntoIterator<Item = Request>, error: LogError) -> LogError {
        let closed = match error {
            closed @ LogError::Closed { .. } => closed,
            error => LogError::Closed { reason: error.to_string().into() },
        };
        for request in requests {
            request.respond(Err(closed.clone()), &self.shared.config.metrics);
        }
        closed
    }

    /// Builds a batch from as many leading requests as fit in the active segment. Invalid requests
    /// are refused.
    fn build_batch(&self, requests: &mut VecDeque<Request>) -> Option<Batch> {
        let active = self.files.active()?;
        let segment = self.shared.config.segment_bytes;
        let state = (active.tail == FIRST_BATCH).then(|| self.state());
        let mut batch = Batch::new(active.segment.generation, active.tail, state);
        let fits = |batch: &Batch, request: &Request| {
            let samples =
                matches!(request.operation, Operation::Append { kind, .. } if kind.has_samples());
            let reserve = if samples { segment / RESERVE_DIVISOR } else { 0 };
            batch.end_with(request) <= segment - reserve
        };
        while let Some(request) = requests.pop_front_if(|request| fits(&batch, request)) {
            match batch.assign_position(&request) {
                Ok(position) => batch.add(request, position),
                Err(error) => self.refuse(request, requests, &error),
            }
        }
        Some(batch)
    }

    /// Writes and syncs one batch and completes its requests.
    ///
    /// # Errors
    /// Returns only fatal errors. The batch's requests have been completed by then.
    fn write_batch(&mut self, batch: Batch) -> Result<(), LogError> {
        let Some(active) = self.files.active() else { return Ok(()) };
        let (tail, segment) = (active.tail, Arc::clone(&active.segment));
        let header = batch.header();
        if let Err(error) = segment.file.write_at(tail, &batch.parts(&header.encode())) {
            if !is_full(&error) {
                let error = LogError::io("write", &segment.path, error);
                return Err(self.fail(batch.into_requests(), error));
            }
            let error = LogError::Full { path: segment.path.clone(), action: "write a WAL batch" };
            for request in batch.into_requests() {
                request.respond(Err(error.clone()), &self.shared.config.metrics);
            }
            return Ok(());
        }
        if let Err(error) = self.files.sync() {
            return Err(self.fail(batch.into_requests(), error));
        }
        self.files.advance(header.end());
        let metrics = &self.shared.config.metrics;
        metrics.bytes.inc_by(header.end() - tail);
        self.complete(&segment, batch);
        Ok(())
    }

    /// Adds a synced batch to the indexes, notifies subscribers and acknowledges the requests.
    fn complete(&mut self, segment: &Arc<Segment>, batch: Batch) {
        let config = &self.shared.config;
        let mut completed = Vec::new();
        let mut touched = BTreeMap::new();
        let mut freed = false;
        for Record { at, payload, position, request, .. } in batch.into_records() {
            let Some(request) = request else { continue };
            let state = &request.state;
            let mut index = state.index.lock();
            match request.operation {
                Operation::Append { kind, .. } => {
                    let Position { term, index: number } = position;
                    let location = RecordLocation {
                        segment: Arc::clone(segment),
                        term,
                        at: u32::try_from(at).unwrap_or(u32::MAX),
                        len: u32::try_from(payload.len()).unwrap_or(u32::MAX),
                    };
                    let entry = Entry { partition: state.id, term, index: number, kind, payload };
                    index.push(entry, location, config.tail_bytes);
                }
                Operation::Truncate { .. } => index.truncate(position),
                Operation::Purge { .. } | Operation::Skip { .. } => index.purge(position),
                Operation::Vote(vote) => index.vote = Some(vote),
            }
            freed |= !matches!(request.operation, Operation::Append { .. } | Operation::Vote(_));
            let last = index.last.index;
            drop(index);
            touched.insert(state.id, (Arc::clone(state), last));
            completed.push((request, position));
        }
        for (state, last) in touched.into_values() {
            state.durable.send_replace(last);
        }
        if freed {
            self.files.release();
        }
        let metrics = &self.shared.config.metrics;
        metrics.entries.inc_by(completed.len() as u64);
        metrics.entries_per_sync.observe(completed.len() as f64);
        for (request, position) in completed {
            request.respond(Ok(position), metrics);
        }
    }

    /// Returns the payload of a state record.
    fn state(&self) -> Bytes {
        let partitions = self.shared.partitions.read();
        let mut rows = Vec::with_capacity(partitions.len() * STATE_ROW);
        for state in partitions.values() {
            let index = state.index.lock();
            let row = StateRow {
                partition: state.id,
                last: index.last,
                purged: index.purged,
                vote: index.vote,
            };
            row.encode(&mut rows);
        }
        rows.into()
    }
}
