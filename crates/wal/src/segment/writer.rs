//! The thread that writes: drain the queue, one write, one sync, answer all.
//!
//! Only this thread touches segment files once the log is open ([`Files`]).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use varve_disk::is_full;

use super::batch::{Batch, Record};
use super::files::Files;
use super::format::{FIRST_BATCH, STATE_ROW, StateRow};
use super::index::{RecordLocation, Segment};
use super::recover::Recovered;
use super::request::{Operation, Request};
use super::{Queue, Shared};
use crate::{Entry, EntryKind, LogError, Position};

/// The last part of a segment (1/64) is kept for all that is not samples, so
/// that a full disk can still be relieved.
const RESERVE_SHARE: u64 = 64;

pub(super) struct Writer {
    shared: Arc<Shared>,
    files: Files,
}

impl Writer {
    pub(super) fn new(shared: Arc<Shared>, recovered: Recovered) -> Self {
        let files = Files::new(Arc::clone(&shared), recovered);
        Self { shared, files }
    }

    pub(super) fn run(mut self) {
        while let Some(requests) = self.next_requests() {
            if !self.write_or_close(requests) {
                return;
            }
        }
        let reason = match self.files.mark().and_then(|()| self.files.sync()) {
            Ok(()) => "it was shut down".into(),
            Err(error) => error.to_string().into(),
        };
        self.shared.close(LogError::Closed { reason }, false);
    }

    /// Writes what is queued, once. `false` when the log has failed.
    pub(super) fn step(&mut self) -> bool {
        let requests = self.take(&mut self.shared.queue.lock());
        if requests.is_empty() {
            return true;
        }
        let good = self.write_or_close(requests);
        if good && self.shared.queue.lock().requests.is_empty() {
            self.mark_idle();
        }
        good
    }

    fn write_or_close(&mut self, requests: VecDeque<Request>) -> bool {
        let result = self.write_all(requests);
        if let Err(error) = result {
            tracing::error!(%error, "log failed, nothing is acknowledged from here on");
            self.shared.close(error, true);
            return false;
        }
        true
    }

    fn mark_idle(&mut self) {
        if let Err(error) = self.files.mark() {
            tracing::warn!(%error, "cannot mark the end of the log");
        }
    }

    /// What to write next; waits until there is something. `None` to stop.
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

    /// As many requests as share a write. Those of one call stay together.
    fn take(&self, queue: &mut Queue) -> VecDeque<Request> {
        let mut bytes = 0;
        let mut count = 0;
        let mut whole = false;
        for request in &queue.requests {
            bytes += request.operation.bytes();
            if whole && bytes > self.shared.config.batch_bytes {
                break;
            }
            whole = !request.is_continued();
            count += 1;
        }
        queue.requests.drain(..count).collect()
    }

    /// Writes the requests in one batch, or in as many as segments demand.
    ///
    /// Errors: fatal ones only; those who wait have been answered.
    fn write_all(&mut self, mut requests: VecDeque<Request>) -> Result<(), LogError> {
        let mut full = None;
        while !requests.is_empty() {
            let batch = self.gather(&mut requests);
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
                self.shared.config.metrics.refused_full.inc();
                self.refuse(request, &mut requests, &error);
            }
        }
        Ok(())
    }

    /// Answers a request, and what was to follow it in the same call.
    fn refuse(&self, mut request: Request, rest: &mut VecDeque<Request>, error: &LogError) {
        loop {
            let next = if request.is_continued() { rest.pop_front() } else { None };
            request.answer(Err(error.clone()), &self.shared.config.metrics);
            match next {
                Some(next) => request = next,
                None => return,
            }
        }
    }

    /// Answers everybody with what has closed the log.
    fn fail(&self, requests: impl IntoIterator<Item = Request>, error: LogError) -> LogError {
        let closed = match error {
            closed @ LogError::Closed { .. } => closed,
            error => LogError::Closed { reason: error.to_string().into() },
        };
        for request in requests {
            request.answer(Err(closed.clone()), &self.shared.config.metrics);
        }
        closed
    }

    /// A batch of the first requests, as many as fit into the segment being
    /// written. Those that the log does not allow are answered.
    fn gather(&self, requests: &mut VecDeque<Request>) -> Option<Batch> {
        let active = self.files.active()?;
        let segment = self.shared.config.segment_bytes;
        let state = (active.tail == FIRST_BATCH).then(|| self.state());
        let mut batch = Batch::new(active.segment.generation, active.tail, state);
        let fits = |batch: &Batch, request: &Request| {
            let samples =
                matches!(request.operation, Operation::Append { kind: EntryKind::Batch, .. });
            let reserve = if samples { segment / RESERVE_SHARE } else { 0 };
            batch.end_with(request) <= segment - reserve
        };
        while let Some(request) = requests.pop_front_if(|request| fits(&batch, request)) {
            match batch.place(&request) {
                Ok(position) => batch.add(request, position),
                Err(error) => self.refuse(request, requests, &error),
            }
        }
        Some(batch)
    }

    /// Writes and syncs one batch and answers its requests.
    ///
    /// Errors: fatal ones; its requests have been answered.
    fn write_batch(&mut self, batch: Batch) -> Result<(), LogError> {
        let Some(active) = self.files.active() else { return Ok(()) };
        let (tail, segment) = (active.tail, Arc::clone(&active.segment));
        let header = batch.header();
        if let Err(error) = segment.file.write_at(tail, &batch.parts(&header.encode())) {
            if !is_full(&error) {
                let error = LogError::io("write", &segment.path, error);
                return Err(self.fail(batch.into_requests(), error));
            }
            let error = LogError::Full { path: segment.path.clone(), doing: "write a batch" };
            for request in batch.into_requests() {
                request.answer(Err(error.clone()), &self.shared.config.metrics);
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

    /// Makes a synced batch known, then answers.
    fn complete(&mut self, segment: &Arc<Segment>, batch: Batch) {
        let config = &self.shared.config;
        let mut answers = Vec::new();
        let mut touched = BTreeMap::new();
        let mut freed = false;
        for Record { at, payload, position, request, .. } in batch.into_records() {
            let Some(request) = request else { continue };
            let state = &request.state;
            let mut index = state.index.lock();
            match request.operation {
                Operation::Append { kind, .. } => {
                    let Position { term, index: number } = position;
                    let place = RecordLocation {
                        segment: Arc::clone(segment),
                        term,
                        at: u32::try_from(at).unwrap_or(u32::MAX),
                        len: u32::try_from(payload.len()).unwrap_or(u32::MAX),
                    };
                    let entry = Entry { partition: state.id, term, index: number, kind, payload };
                    index.push(entry, place, config.tail_bytes);
                }
                Operation::Truncate { .. } => index.truncate(position),
                Operation::Purge { .. } | Operation::Skip { .. } => index.purge(position),
                Operation::Vote(vote) => index.vote = Some(vote),
            }
            freed |= !matches!(request.operation, Operation::Append { .. } | Operation::Vote(_));
            let last = index.last.index;
            drop(index);
            touched.insert(state.id, (Arc::clone(state), last));
            answers.push((request, position));
        }
        for (state, last) in touched.into_values() {
            state.durable.send_replace(last);
        }
        if freed {
            self.files.release();
        }
        let metrics = &self.shared.config.metrics;
        metrics.entries.inc_by(answers.len() as u64);
        metrics.entries_per_sync.observe(answers.len() as f64);
        for (request, position) in answers {
            request.answer(Ok(position), metrics);
        }
    }

    /// The payload of a state record.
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
