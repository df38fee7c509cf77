//! In-memory index of a partition's entries: the location of each entry and a cache of the newest.
//!
//! The writer adds entries once they are durable. Subscribers read runs of entries, from the cache
//! if they keep up and from the segment files otherwise.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use varve_disk::DiskFile;

use super::format::{RECORD_HEADER, RecordHeader, record_len};
use crate::{Entry, LogError, Position, Vote};

/// A segment file during one use. Files are reused, and each use has a new generation number.
pub(crate) struct Segment {
    pub(crate) generation: u64,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn DiskFile>,
}

/// The location of an entry's record on disk.
#[derive(Clone)]
pub(crate) struct RecordLocation {
    pub(crate) segment: Arc<Segment>,
    pub(crate) term: u64,
    pub(crate) at: u32,
    pub(crate) len: u32,
}

/// Index of a partition's durable, unpurged entries.
#[derive(Default)]
pub(crate) struct Index {
    /// The last purged entry.
    pub(crate) purged: Position,
    /// The last durable entry.
    pub(crate) last: Position,
    pub(crate) vote: Option<Vote>,
    /// Number of truncations that removed entries.
    pub(crate) truncations: u64,
    /// Locations of the entries after `purged`, up to and including `last`.
    locations: VecDeque<RecordLocation>,
    /// Total size of the unpurged entries in the segment files, in bytes.
    held_bytes: u64,
    /// Cache of the newest entries, ending with `last`.
    tail: VecDeque<Entry>,
    tail_bytes: usize,
}

/// The result of looking up a run of consecutive entries.
pub(crate) enum Run {
    /// The first requested entry is purged. Holds the first available index.
    Purged(u64),
    /// Cached entries. Empty if the first requested entry is not durable yet.
    Entries(Vec<Entry>),
    /// Locations of entries that must be read from segment files.
    Locations(Vec<RecordLocation>),
}

impl Index {
    /// Creates an index from recovered state.
    pub(crate) fn new(
        last: Position,
        purged: Position,
        vote: Option<Vote>,
        locations: impl Iterator<Item = RecordLocation>,
    ) -> Self {
        let locations: VecDeque<RecordLocation> = locations.collect();
        debug_assert_eq!(
            locations.len() as u64,
            last.index - purged.index,
            "L-8: recovery accepted a log with missing entries"
        );
        debug_assert!(
            locations.back().is_none_or(|location| location.term == last.term),
            "L-11: recovery kept a truncated entry in place of {last}"
        );
        let held_bytes = locations.iter().map(RecordLocation::bytes).sum();
        Self { purged, last, vote, locations, held_bytes, ..Self::default() }
    }

    /// Adds a durable entry.
    pub(crate) fn push(&mut self, entry: Entry, location: RecordLocation, tail_limit: usize) {
        debug_assert!(
            entry.index == self.last.index.saturating_add(1) && entry.term >= self.last.term,
            "L-10: {} cannot follow {}",
            entry.position(),
            self.last
        );
        self.last = entry.position();
        self.held_bytes += location.bytes();
        self.locations.push_back(location);
        self.tail_bytes += entry.payload.len();
        self.tail.push_back(entry);
        while self.tail_bytes > tail_limit || self.tail.len() > self.locations.len() {
            let Some(entry) = self.tail.pop_front() else { break };
            self.tail_bytes -= entry.payload.len();
        }
    }

    /// Removes entries up to `upto`. If `upto` is beyond the last entry, the log continues after
    /// `upto`.
    pub(crate) fn purge(&mut self, upto: Position) {
        let count = self.count_upto(upto.index);
        for location in self.locations.drain(..count) {
            self.held_bytes -= location.bytes();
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

    /// Removes the entries after `last`.
    pub(crate) fn truncate(&mut self, last: Position) {
        debug_assert!(last.index >= self.purged.index, "L-10: purged entries were truncated");
        let count = self.count_upto(last.index);
        self.truncations += u64::from(count < self.locations.len());
        for location in self.locations.drain(count..) {
            self.held_bytes -= location.bytes();
        }
        while let Some(entry) = self.tail.pop_back_if(|entry| entry.index > last.index) {
            self.tail_bytes -= entry.payload.len();
        }
        self.last = last;
    }

    /// Returns whether an entry or a vote was ever written for the partition.
    pub(crate) fn is_written(&self) -> bool {
        self.last.index > 0 || self.vote.is_some()
    }

    /// Returns the total size of the entries in segments, in bytes.
    pub(crate) fn held_bytes(&self) -> u64 {
        self.held_bytes
    }

    /// Returns whether any entry is stored in the segment of this generation.
    pub(crate) fn needs(&self, generation: u64) -> bool {
        self.locations
            .binary_search_by_key(&generation, |location| location.segment.generation)
            .is_ok()
    }

    /// Returns the locations of the unpurged entries.
    pub(crate) fn locations(&self) -> impl Iterator<Item = &RecordLocation> {
        self.locations.iter()
    }

    /// Returns the highest index up to which entries can be purged while keeping at least the
    /// newest `bytes` bytes of the log.
    pub(crate) fn purge_index_keeping(&self, bytes: u64) -> u64 {
        let mut newest = 0;
        let retained = self.locations.iter().rev().take_while(|location| {
            let is_retained = newest < bytes;
            newest += location.bytes();
            is_retained
        });
        self.last.index - retained.count() as u64
    }

    /// Returns the position of the entry at `index`, which must be between `purged` and `last`.
    pub(crate) fn position(&self, index: u64) -> Position {
        match self.count_upto(index).checked_sub(1).and_then(|i| self.locations.get(i)) {
            Some(location) => Position { term: location.term, index },
            None => self.purged,
        }
    }

    /// Returns a prefix of `range` with at most `limit` bytes of payload. The first entry is always
    /// included if it exists.
    pub(crate) fn run(&self, range: Range<u64>, limit: usize) -> Run {
        if range.start <= self.purged.index {
            return Run::Purged(self.purged.index.saturating_add(1));
        }
        let skip = self.count_upto(range.start - 1);
        let count = self.count_upto(range.end.saturating_sub(1)).saturating_sub(skip);
        let mut bytes = 0;
        let mut fits = |len: usize| {
            let first = bytes == 0;
            bytes += len + RECORD_HEADER;
            first || bytes <= limit
        };
        let in_files = self.locations.len() - self.tail.len();
        if skip >= in_files {
            let run = self.tail.iter().skip(skip - in_files).take(count);
            return Run::Entries(run.take_while(|e| fits(e.payload.len())).cloned().collect());
        }
        let run = self.locations.iter().skip(skip).take(count);
        Run::Locations(run.take_while(|p| fits(p.len as usize)).cloned().collect())
    }

    /// Returns the number of unpurged entries up to `index`.
    fn count_upto(&self, index: u64) -> usize {
        let count = index.saturating_sub(self.purged.index);
        usize::try_from(count).unwrap_or(usize::MAX).min(self.locations.len())
    }
}

impl RecordLocation {
    /// Returns the size of the record in its segment, in bytes.
    fn bytes(&self) -> u64 {
        record_len(self.len as usize) as u64
    }

    /// Reads the entry from disk. This call blocks.
    ///
    /// # Errors
    /// Returns `Corrupt` if the record fails verification. This also happens if the entry is
    /// purged and its segment is reused during the read.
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
                detail: "a previously synced record is no longer readable".to_owned(),
            }),
        }
    }
}
