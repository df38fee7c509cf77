//! openraft's type parameters, and the mapping between openraft types and WAL types.
//!
//! WAL indexes start at 1, and position 0 means "no entry". openraft's indexes start at 0, and
//! `None` means "no entry". All other modules use WAL positions and convert them here.

use std::fmt;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use varve_wal::{EntryKind, Position};

use crate::state_machine::StateMachine;

openraft::declare_raft_types!(
    /// Standard Raft, with at most one leader per term. A node ID in openraft is a replica ID.
    pub(crate) Types: D = Payload, R = (), Node = (), LeaderId = LeaderId<u64, u64>
);

pub(crate) type Raft = openraft::Raft<Types, StateMachine>;
pub(crate) type LogId = LogIdOf<Types>;
pub(crate) type Vote = VoteOf<Types>;
pub(crate) type Entry = EntryOf<Types>;

/// The content of a log entry.
#[derive(Clone, Debug)]
pub(crate) enum Payload {
    /// The entry's kind and bytes, as stored in the WAL.
    Loaded(EntryKind, Bytes),
    /// A proposed entry with the `traceparent` values of its requests, which are not stored.
    Traced(EntryKind, Bytes, Box<[String]>),
    /// A placeholder in an entry that was read only for its position. Such an entry is never
    /// stored or sent.
    Omitted,
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Loaded(kind, bytes) | Self::Traced(kind, bytes, _) => {
                write!(f, "{kind:?} of {} bytes", bytes.len())
            }
            Self::Omitted => f.write_str("omitted"),
        }
    }
}

/// Returns openraft's ID of the entry at `position`.
pub(crate) fn log_id(position: Position) -> Option<LogId> {
    Some(LogId::new(CommittedLeaderId::new(position.term), position.index.checked_sub(1)?))
}

/// Returns the WAL position of the entry that openraft identifies by `id`.
pub(crate) fn position(id: Option<LogId>) -> Position {
    id.map_or_else(Position::default, |id| Position {
        term: id.leader_id.term,
        index: wal_index(id.index),
    })
}

/// Converts an openraft index to a WAL index.
pub(crate) fn wal_index(index: u64) -> u64 {
    index.saturating_add(1)
}

/// Builds a vote for `replica` in `term`.
pub(crate) fn vote(term: u64, replica: u64, committed: bool) -> Vote {
    Vote { leader_id: LeaderId { term, voted_for: replica }, committed }
}

/// Builds the entry at `position`. Returns `None` for position 0.
pub(crate) fn entry(position: Position, payload: Payload) -> Option<Entry> {
    Some(Entry { log_id: log_id(position)?, payload: EntryPayload::Normal(payload) })
}

/// Splits an entry into the parts that the WAL stores. Returns `None` for a placeholder and for a
/// membership change, which no group ever proposes.
pub(crate) fn entry_parts(entry: Entry) -> Option<(Position, EntryKind, Bytes)> {
    let position = position(Some(entry.log_id));
    match entry.payload {
        EntryPayload::Blank => Some((position, EntryKind::Blank, Bytes::new())),
        EntryPayload::Normal(Payload::Loaded(kind, bytes) | Payload::Traced(kind, bytes, _)) => {
            Some((position, kind, bytes))
        }
        EntryPayload::Normal(Payload::Omitted) | EntryPayload::Membership(_) => None,
    }
}
