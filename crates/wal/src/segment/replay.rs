//! Rebuilds each partition's index by replaying the records of all segments.
//!
//! Segments are replayed in generation order. Segments that were no longer needed may be missing.
//! Replay does not depend on them, because each segment starts with a record of the state of every
//! partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::format::StateRow;
use super::index::{Index, RecordLocation, Segment};
use super::scan::{Item, RecordBody};
use crate::{LogError, Position, Vote};

/// The state of all partitions after the segments replayed so far.
#[derive(Default)]
pub(crate) struct Replay {
    partitions: BTreeMap<u32, PartitionReplay>,
}

#[derive(Default)]
struct PartitionReplay {
    last: Position,
    purged: Position,
    vote: Option<Vote>,
    /// Record locations by entry index. Gaps are entries from missing segments and must be covered
    /// by a later purge or truncation.
    locations: BTreeMap<u64, RecordLocation>,
}

impl Replay {
    /// Replays the records of one segment below offset `limit`.
    ///
    /// # Errors
    /// Returns `Corrupt` if an entry's index is not greater than the previous one.
    pub(crate) fn segment(
        &mut self,
        segment: &Arc<Segment>,
        items: Vec<Item>,
        limit: u64,
    ) -> Result<(), LogError> {
        for Item { at, partition, position, body } in items {
            if at >= limit {
                break;
            }
            if let RecordBody::State(rows) = body {
                for row in rows {
                    self.partitions.entry(row.partition).or_default().apply_state_row(row);
                }
                continue;
            }
            let state = self.partitions.entry(partition).or_default();
            match body {
                RecordBody::Entry(len) => {
                    let corrupt = |detail| LogError::Corrupt {
                        path: segment.path.clone(),
                        offset: at,
                        detail,
                    };
                    if position.index <= state.last.index {
                        let last = state.last;
                        let detail =
                            format!("{position} of partition {partition} cannot follow {last}");
                        return Err(corrupt(detail));
                    }
                    let at = u32::try_from(at)
                        .map_err(|_| corrupt("segment is larger than 4 GiB".to_owned()))?;
                    let segment = Arc::clone(segment);
                    let location = RecordLocation { segment, term: position.term, at, len };
                    state.locations.insert(position.index, location);
                    state.last = position;
                }
                RecordBody::Truncate => state.end_at(position),
                RecordBody::Purge => state.purge(position),
                RecordBody::Vote(vote) => state.vote = vote,
                RecordBody::State(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the index of each partition, after checking that no entries are missing (L-8).
    ///
    /// # Errors
    /// Returns a human-readable description of the missing entries.
    pub(crate) fn finish(self) -> Result<BTreeMap<u32, Index>, String> {
        self.partitions
            .into_iter()
            .map(|(partition, state)| match state.missing() {
                None => {
                    let PartitionReplay { last, purged, vote, locations } = state;
                    Ok((partition, Index::new(last, purged, vote, locations.into_values())))
                }
                Some((from, to)) => Err(format!(
                    "entries {from} to {to} of partition {partition} were synced but are missing"
                )),
            })
            .collect()
    }
}

impl PartitionReplay {
    fn apply_state_row(&mut self, row: StateRow) {
        self.end_at(row.last);
        self.purge(row.purged);
        self.vote = row.vote;
    }

    /// Sets the end of the log to `last` and removes all later entries. Also removes the entry at
    /// `last.index` if it has a different term.
    fn end_at(&mut self, last: Position) {
        while let Some(location) = self.locations.last_entry()
            && *location.key() > last.index
        {
            location.remove();
        }
        if self.locations.get(&last.index).is_some_and(|location| location.term != last.term) {
            self.locations.remove(&last.index);
        }
        // Never move below the purged position, even if a corrupt file specifies that.
        self.last = if last.index < self.purged.index { self.purged } else { last };
    }

    fn purge(&mut self, upto: Position) {
        if upto.index > self.last.index {
            self.end_at(upto);
        }
        if upto.index > self.purged.index {
            self.purged = upto;
        }
        while let Some(location) = self.locations.first_entry()
            && *location.key() <= self.purged.index
        {
            location.remove();
        }
    }

    /// Returns the first range of missing indexes between the last purge and the end of the log.
    fn missing(&self) -> Option<(u64, u64)> {
        let needed = self.last.index - self.purged.index;
        if self.locations.len() as u64 == needed {
            return None;
        }
        let mut indexes = self.locations.keys().copied().peekable();
        let from = (self.purged.index + 1..=self.last.index)
            .find(|index| indexes.next_if_eq(index).is_none())?;
        Some((from, indexes.peek().map_or(self.last.index, |next| next - 1)))
    }
}
