//! Assembles the records of several requests into one write and assigns their log positions.

use std::collections::BTreeMap;
use std::io::IoSlice;

use bytes::Bytes;

use super::format::{
    BATCH_HEADER, BatchHeader, KIND_STATE, RECORD_ALIGN, RECORD_HEADER, RecordHeader, record_len,
};
use super::request::{Operation, Placement, Request};
use crate::{LogError, Position};

/// The term used by an unreplicated log, which has no elections.
const FIRST_TERM: u64 = 1;

/// A batch under construction.
pub(super) struct Batch {
    generation: u64,
    offset: u64,
    /// File offset of the next record.
    at: u64,
    records: Vec<Record>,
    /// The last purged position and the last position of each partition in the batch, as they will
    /// be once the batch is written.
    bounds: BTreeMap<u32, LogBounds>,
}

#[derive(Clone, Copy)]
struct LogBounds {
    purged: Position,
    last: Position,
}

pub(super) struct Record {
    /// Offset in the file.
    pub(super) at: u64,
    header: [u8; RECORD_HEADER],
    pub(super) payload: Bytes,
    /// Position of the entry. For a truncation, the last entry kept; for a purge, the last entry
    /// removed.
    pub(super) position: Position,
    /// The request that produced the record, or `None` for the state record that starts a segment.
    pub(super) request: Option<Request>,
}

impl Batch {
    /// Creates a batch at `offset`. The first batch of a segment starts with the `state` record,
    /// which holds the log bounds and vote of every partition.
    pub(super) fn new(generation: u64, offset: u64, state: Option<Bytes>) -> Self {
        let at = offset + BATCH_HEADER as u64;
        let mut batch =
            Self { generation, offset, at, records: Vec::new(), bounds: BTreeMap::new() };
        if let Some(state) = state {
            batch.push(0, KIND_STATE, Position::default(), state, None);
        }
        batch
    }

    /// Returns whether the batch contains no requests.
    pub(super) fn is_empty(&self) -> bool {
        self.records.last().is_none_or(|record| record.request.is_none())
    }

    /// Returns the end offset that the batch would have after adding `request`.
    pub(super) fn end_with(&self, request: &Request) -> u64 {
        self.at + record_len(request.operation.payload_len()) as u64
    }

    /// Adds the record for `request` at the position returned by [`Self::assign_position`].
    pub(super) fn add(&mut self, request: Request, position: Position) {
        let (kind, payload) = request.operation.record();
        self.push(request.state.id, kind, position, payload, Some(request));
    }

    fn push(
        &mut self,
        partition: u32,
        kind: u8,
        position: Position,
        payload: Bytes,
        request: Option<Request>,
    ) {
        let header = RecordHeader::new(self.generation, (partition, kind, position), &payload);
        let (at, header) = (self.at, header.encode());
        self.at += record_len(payload.len()) as u64;
        self.records.push(Record { at, header, payload, position, request });
    }

    /// Validates `request` and returns the position for its record. The caller must then add it.
    ///
    /// # Errors
    /// Returns `Misplaced` or `Purged` if the request does not fit the current log (L-10).
    pub(super) fn assign_position(&mut self, request: &Request) -> Result<Position, LogError> {
        let partition = request.state.id;
        let bounds = self.bounds.entry(partition).or_insert_with(|| {
            let index = request.state.index.lock();
            LogBounds { purged: index.purged, last: index.last }
        });
        let LogBounds { purged, last } = *bounds;
        let next = last.index.saturating_add(1);
        match request.operation {
            Operation::Append { at: Placement::Next, .. } => {
                bounds.last = Position { term: last.term.max(FIRST_TERM), index: next };
                Ok(bounds.last)
            }
            Operation::Append { at: Placement::At(at), .. }
                if at.index == next && at.term >= last.term =>
            {
                bounds.last = at;
                Ok(at)
            }
            Operation::Skip { to } if to.index > last.index => {
                *bounds = LogBounds { purged: to, last: to };
                Ok(to)
            }
            Operation::Append { at: Placement::At(given), .. } | Operation::Skip { to: given } => {
                Err(LogError::Misplaced { partition, given, last })
            }
            Operation::Truncate { after } if after < purged.index => {
                let (index, first) = (after.saturating_add(1), purged.index.saturating_add(1));
                Err(LogError::Purged { partition, index, first })
            }
            Operation::Truncate { after } => {
                let last = self.find(request, after.min(last.index));
                self.bounds.insert(partition, LogBounds { purged, last });
                Ok(last)
            }
            Operation::Purge { index } => {
                let purged = self.find(request, index.clamp(purged.index, last.index));
                self.bounds.insert(partition, LogBounds { purged, last });
                Ok(purged)
            }
            Operation::Vote(_) => Ok(Position::default()),
        }
    }

    /// Returns the position of the entry at `index`, looking in this batch first.
    fn find(&self, request: &Request, index: u64) -> Position {
        let state = &request.state;
        let of_partition = |record: &&Record| {
            record.position.index == index
                && record.request.as_ref().is_some_and(|request| request.state.id == state.id)
        };
        match self.records.iter().rev().find(of_partition) {
            Some(record) => record.position,
            None => state.index.lock().position(index),
        }
    }

    /// Returns the batch header.
    pub(super) fn header(&self) -> BatchHeader {
        let Self { generation, offset, .. } = *self;
        let body = u32::try_from(self.at - offset - BATCH_HEADER as u64)
            .expect("a batch fits in its segment, which is smaller than 4 GiB");
        let records = u32::try_from(self.records.len())
            .expect("each record takes at least 32 bytes of a segment below 4 GiB");
        BatchHeader { generation, offset, synced: offset, body, records }
    }

    /// Returns the buffers to write: the encoded header, then the records.
    pub(super) fn parts<'a>(&'a self, header: &'a [u8]) -> Vec<IoSlice<'a>> {
        static PADDING: [u8; RECORD_ALIGN] = [0; RECORD_ALIGN];
        let mut parts = Vec::with_capacity(3 * self.records.len() + 1);
        parts.push(IoSlice::new(header));
        for Record { header, payload, .. } in &self.records {
            let padding = record_len(payload.len()) - RECORD_HEADER - payload.len();
            for part in [&header[..], payload, &PADDING[..padding]] {
                if !part.is_empty() {
                    parts.push(IoSlice::new(part));
                }
            }
        }
        parts
    }

    pub(super) fn into_records(self) -> Vec<Record> {
        self.records
    }

    pub(super) fn into_requests(self) -> impl Iterator<Item = Request> {
        self.records.into_iter().filter_map(|record| record.request)
    }
}
