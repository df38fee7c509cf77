//! The index of a partition's entries: where each lies, and the newest of them
//! in memory.
//!
//! The writer adds what has become durable; subscribers take runs of entries,
//! from memory if they keep up and from the segment files if they do not.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use varve_disk::DiskFile;

use super::format::{RECORD_HEADER, RecordHeader, record_len};
use crate::{Entry, LogError, Position, Vote};

/// One use of a segment file.
pub(crate) struct Segment {
    pub(crate) generation: u64,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn DiskFile>,
}

/// Where an entry lies.
#[derive(Clone)]
pub(crate) struct RecordLocation {
    pub(crate) segment: Arc<Segment>,
    pub(crate) term: u64,
    pub(crate) at: u32,
    pub(crate) len: u32,
}

/// The durable entries of a partition that are not purged.
#[derive(Default)]
pub(crate) struct Index {
    /// Entries up to here are not needed.
    pub(crate) purged: Position,
    /// The last durable entry.
    pub(crate) last: Position,
    pub(crate) vote: Option<Vote>,
    /// How often entries were taken back.
    pub(crate) truncations: u64,
    /// Of the entries after `purged` up to `last`.
    places: VecDeque<RecordLocation>,
    /// Bytes that they take in segments.
    held: u64,
    /// The newest entries, ending with `last`.
    tail: VecDeque<Entry>,
    tail_bytes: usize,
}

/// Where a reader finds the next entries.
pub(crate) enum Run {
    /// Nowhere: the first that is there has this index.
    Purged(u64),
    /// In memory; none if none is durable yet.
    Entries(Vec<Entry>),
    /// In the files.
    Places(Vec<RecordLocation>),
}

impl Index {
    /// What was found at a start.
    pub(crate) fn new(
        last: Position,
        purged: Position,
        vote: Option<Vote>,
        places: impl Iterator<Item = RecordLocation>,
    ) -> Self {
        let places: VecDeque<RecordLocation> = places.collect();
        let held = places.iter().map(RecordLocation::bytes).sum();
        Self { purged, last, vote, places, held, ..Self::default() }
    }

    /// Adds a durable entry.
    pub(crate) fn push(&mut self, entry: Entry, place: RecordLocation, tail_limit: usize) {
        self.last = entry.position();
        self.held += place.bytes();
        self.places.push_back(place);
        self.tail_bytes += entry.payload.len();
        self.tail.push_back(entry);
        while self.tail_bytes > tail_limit || self.tail.len() > self.places.len() {
            let Some(entry) = self.tail.pop_front() else { break };
            self.tail_bytes -= entry.payload.len();
        }
    }

    /// Forgets entries up to `upto`; if that lies beyond the last, the log goes
    /// on after it.
    pub(crate) fn purge(&mut self, upto: Position) {
        let count = self.places_upto(upto.index);
        for place in self.places.drain(..count) {
            self.held -= place.bytes();
        }
        while let Some(entry) = self.tail.pop_front_if(|entry| entry.index <= upto.index) {
            self.tail_bytes -= entry.payload.len();
        }
        if upto.index > self.purged.index {
            self.purged = upto;
        }
        if upto.index > self.last.index {
            self.last = upto;
        }
    }

    /// Takes back the entries after `last`.
    pub(crate) fn truncate(&mut self, last: Position) {
        let count = self.places_upto(last.index);
        self.truncations += u64::from(count < self.places.len());
        for place in self.places.drain(count..) {
            self.held -= place.bytes();
        }
        while let Some(entry) = self.tail.pop_back_if(|entry| entry.index > last.index) {
            self.tail_bytes -= entry.payload.len();
        }
        self.last = last;
    }

    /// Whether there was ever an entry or a vote.
    pub(crate) fn is_written(&self) -> bool {
        self.last.index > 0 || self.vote.is_some()
    }

    /// Bytes that the entries take in segments.
    pub(crate) fn held(&self) -> u64 {
        self.held
    }

    /// Whether any of the entries lies in the segment of this generation.
    pub(crate) fn needs(&self, generation: u64) -> bool {
        self.places.binary_search_by_key(&generation, |place| place.segment.generation).is_ok()
    }

    /// The index before the newest entries that take `bytes` in segments.
    pub(crate) fn all_but(&self, bytes: u64) -> u64 {
        let mut newest = 0;
        let kept = self.places.iter().rev().take_while(|place| {
            let is_wanted = newest < bytes;
            newest += place.bytes();
            is_wanted
        });
        self.last.index - kept.count() as u64
    }

    /// The position of the entry with this index, from the last purged one to
    /// the last.
    pub(crate) fn position(&self, index: u64) -> Position {
        match self.places_upto(index).checked_sub(1).and_then(|i| self.places.get(i)) {
            Some(place) => Position { term: place.term, index },
            None => self.purged,
        }
    }

    /// The entries of `range`, from the first on, with at most `limit` bytes
    /// of payload, but at least one if there is any.
    pub(crate) fn run(&self, range: Range<u64>, limit: usize) -> Run {
        if range.start <= self.purged.index {
            return Run::Purged(self.purged.index.saturating_add(1));
        }
        let skip = self.places_upto(range.start - 1);
        let count = self.places_upto(range.end.saturating_sub(1)).saturating_sub(skip);
        let mut bytes = 0;
        let mut fits = |len: usize| {
            let first = bytes == 0;
            bytes += len + RECORD_HEADER;
            first || bytes <= limit
        };
        let in_files = self.places.len() - self.tail.len();
        if skip >= in_files {
            let run = self.tail.iter().skip(skip - in_files).take(count);
            return Run::Entries(run.take_while(|e| fits(e.payload.len())).cloned().collect());
        }
        let run = self.places.iter().skip(skip).take(count);
        Run::Places(run.take_while(|p| fits(p.len as usize)).cloned().collect())
    }

    /// How many of the places are of entries up to `index`.
    fn places_upto(&self, index: u64) -> usize {
        let count = index.saturating_sub(self.purged.index);
        usize::try_from(count).unwrap_or(usize::MAX).min(self.places.len())
    }
}

impl RecordLocation {
    /// Bytes that the record takes in its segment.
    fn bytes(&self) -> u64 {
        record_len(self.len as usize) as u64
    }

    /// Reads the entry. Blocks.
    ///
    /// Errors: `Corrupt` if the bytes are not what was written, which is also
    /// what a reader sees whose entries were purged under it.
    pub(crate) fn read(&self) -> Result<Entry, LogError> {
        let Segment { generation, path, file } = &*self.segment;
        let mut bytes = vec![0; RECORD_HEADER + self.len as usize];
        let read = file
            .read_at(u64::from(self.at), &mut bytes)
            .map_err(|source| LogError::io("read", path, source))?;
        let header = RecordHeader::decode(&bytes).filter(|header| {
            read == bytes.len() && header.is_intact(*generation, &bytes[RECORD_HEADER..])
        });
        match header {
            Some(header) => {
                let payload = Bytes::from(bytes).slice(RECORD_HEADER..);
                header.entry(payload, path, u64::from(self.at))
            }
            None => Err(LogError::Corrupt {
                path: path.clone(),
                offset: u64::from(self.at),
                detail: "record was durable and is unreadable now".to_owned(),
            }),
        }
    }
}
