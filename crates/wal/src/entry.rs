//! WAL entries, their kinds and their positions.
//!
//! The numeric values of the kinds are part of the on-disk format (docs/formats/wal.md).

use std::fmt;

use bytes::Bytes;

/// The position of an entry in its partition's log. Positions sort in log order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// Term of the leader that wrote the entry. Always 1 in an unreplicated log.
    pub term: u64,
    /// Index of the entry, consecutive from 1.
    pub index: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} of term {}", self.index, self.term)
    }
}

/// The type of an entry's payload. The discriminant is the byte stored on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum EntryKind {
    /// A seal: all chunks up to this entry are written to immutable files.
    Seal = 2,
    /// A cut of a window. Later samples for that window belong to its next cut.
    Cut = 3,
    /// A marker that the blocks of a cut are committed to the catalog.
    Shipped = 4,
    /// Configuration that affects how later entries are applied.
    Config = 5,
    /// An empty entry that a new leader appends first, to find out how much of the log its
    /// followers have.
    Blank = 6,
    /// A marker that the partition accepts no more writes. Later batches are not applied.
    End = 7,
    /// Samples: a list of `varve_wire::batch::WriteBatch`es, each with the ID of its HA server.
    Batches = 8,
}

impl EntryKind {
    /// Returns the kind for an on-disk byte, or `None` if it is unknown.
    pub fn from_u8(byte: u8) -> Option<Self> {
        Some(match byte {
            2 => Self::Seal,
            3 => Self::Cut,
            4 => Self::Shipped,
            5 => Self::Config,
            6 => Self::Blank,
            7 => Self::End,
            8 => Self::Batches,
            _ => return None,
        })
    }

    /// Returns whether entries of this kind contain samples.
    pub fn has_samples(self) -> bool {
        self == Self::Batches
    }
}

/// A durable WAL entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The partition that the entry belongs to.
    pub partition: u32,
    /// Term of the leader that wrote the entry.
    pub term: u64,
    /// Position in the partition's log, consecutive from 1.
    pub index: u64,
    /// Type of the payload.
    pub kind: EntryKind,
    /// The payload, exactly as appended.
    pub payload: Bytes,
}

impl Entry {
    /// Returns the entry's term and index.
    pub fn position(&self) -> Position {
        Position { term: self.term, index: self.index }
    }
}
