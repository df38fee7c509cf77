//! One write: the records of all requests that share it, each at its position.

use std::collections::BTreeMap;
use std::io::IoSlice;

use bytes::Bytes;

use super::format::{
    BATCH_HEADER, BatchHeader, KIND_STATE, RECORD_ALIGN, RECORD_HEADER, RecordHeader, record_len,
};
use super::request::{Operation, Place, Request};
use crate::{LogError, Position};

/// The first term of a log that has no leader to count them.
const FIRST_TERM: u64 = 1;

/// A batch that is being put together.
pub(super) struct Batch {
    generation: u64,
    offset: u64,
    /// Where the next record goes.
    at: u64,
    records: Vec<Record>,
    /// Where the partitions in it stand once the records are written.
    ends: BTreeMap<u32, Ends>,
}

#[derive(Clone, Copy)]
struct Ends {
    purged: Position,
    last: Position,
}

pub(super) struct Record {
    /// Offset in the file.
    pub(super) at: u64,
    header: [u8; RECORD_HEADER],
    pub(super) payload: Bytes,
    /// Of the entry, or of the last one that a truncation leaves or a purge
    /// takes.
    pub(super) position: Position,
    /// Who asked for it; nobody for a state record.
    pub(super) request: Option<Request>,
}

impl Batch {
    /// A batch at `offset`, which begins with `state` if it is the segment's
    /// first.
    pub(super) fn new(generation: u64, offset: u64, state: Option<Bytes>) -> Self {
        let at = offset + BATCH_HEADER as u64;
        let mut batch = Self { generation, offset, at, records: Vec::new(), ends: BTreeMap::new() };
        if let Some(state) = state {
            batch.push(0, KIND_STATE, Position::default(), state, None);
        }
        batch
    }

    /// Whether nobody waits for it.
    pub(super) fn is_empty(&self) -> bool {
        self.records.last().is_none_or(|record| record.request.is_none())
    }

    /// Where the records would end with that of `request`.
    pub(super) fn end_with(&self, request: &Request) -> u64 {
        self.at + record_len(request.operation.payload_len()) as u64
    }

    /// Adds the record of a request at the position that [`Self::place`] gave.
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

    /// The position that the record of a request names, which is to be added.
    ///
    /// Errors: `Misplaced` and `Purged`, if the log cannot go on so (L-10).
    pub(super) fn place(&mut self, request: &Request) -> Result<Position, LogError> {
        let partition = request.state.id;
        let ends = self.ends.entry(partition).or_insert_with(|| {
            let index = request.state.index.lock();
            Ends { purged: index.purged, last: index.last }
        });
        let Ends { purged, last } = *ends;
        let next = last.index.saturating_add(1);
        match request.operation {
            Operation::Append { at: Place::Next, .. } => {
                ends.last = Position { term: last.term.max(FIRST_TERM), index: next };
                Ok(ends.last)
            }
            Operation::Append { at: Place::InTerm(term), .. } => {
                // L-12: asked here, where nothing can come between.
                if !request.state.leads_in(term) || term < last.term {
                    return Err(LogError::NotLeader { partition });
                }
                ends.last = Position { term, index: next };
                Ok(ends.last)
            }
            Operation::Append { at: Place::At(at), .. }
                if at.index == next && at.term >= last.term =>
            {
                ends.last = at;
                Ok(at)
            }
            Operation::Skip { to } if to.index > last.index => {
                *ends = Ends { purged: to, last: to };
                Ok(to)
            }
            Operation::Append { at: Place::At(given), .. } | Operation::Skip { to: given } => {
                Err(LogError::Misplaced { partition, given, last })
            }
            Operation::Truncate { after } if after < purged.index => {
                let (index, first) = (after.saturating_add(1), purged.index.saturating_add(1));
                Err(LogError::Purged { partition, index, first })
            }
            Operation::Truncate { after } => {
                let last = self.find(request, after.min(last.index));
                self.ends.insert(partition, Ends { purged, last });
                Ok(last)
            }
            Operation::Purge { index } => {
                let purged = self.find(request, index.clamp(purged.index, last.index));
                self.ends.insert(partition, Ends { purged, last });
                Ok(purged)
            }
            Operation::Vote(_) => Ok(Position::default()),
        }
    }

    /// The position of the entry with this index.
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

    /// The header of the batch.
    pub(super) fn header(&self) -> BatchHeader {
        let Self { generation, offset, .. } = *self;
        let body = u32::try_from(self.at - offset - BATCH_HEADER as u64)
            .expect("a batch fits into its segment, which is below 4 GiB");
        let records = u32::try_from(self.records.len())
            .expect("each record takes at least 32 bytes of a segment below 4 GiB");
        BatchHeader { generation, offset, synced: offset, body, records }
    }

    /// What is written: the encoded header, then the records.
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
