//! Replay: the records of all segments, added up partition by partition.
//!
//! Segments come in the order of their generations, and any that is not needed
//! may be missing or still there. Each begins with where every partition
//! stood, so what a missing one did is known by what it came to.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::format::StateRow;
use super::index::{Index, RecordLocation, Segment};
use super::scan::{Item, What};
use crate::{LogError, Position, Vote};

/// The partitions as they stand after the segments read so far.
#[derive(Default)]
pub(crate) struct Replay {
    partitions: BTreeMap<u32, Standing>,
}

#[derive(Default)]
struct Standing {
    last: Position,
    purged: Position,
    vote: Option<Vote>,
    /// By index. Gaps are entries of missing segments, which a later purge or
    /// truncation must explain.
    places: BTreeMap<u64, RecordLocation>,
}

impl Replay {
    /// Takes what one segment holds below `limit`.
    ///
    /// Errors: `Corrupt`, if an entry stands where there was one already.
    pub(crate) fn segment(
        &mut self,
        segment: &Arc<Segment>,
        items: Vec<Item>,
        limit: u64,
    ) -> Result<(), LogError> {
        for Item { at, partition, position, what } in items {
            if at >= limit {
                break;
            }
            if let What::State(rows) = what {
                for row in rows {
                    self.partitions.entry(row.partition).or_default().stand(row);
                }
                continue;
            }
            let standing = self.partitions.entry(partition).or_default();
            match what {
                What::Entry(len) => {
                    let corrupt = |detail| LogError::Corrupt {
                        path: segment.path.clone(),
                        offset: at,
                        detail,
                    };
                    if position.index <= standing.last.index {
                        let last = standing.last;
                        let detail = format!("{position} of partition {partition} follows {last}");
                        return Err(corrupt(detail));
                    }
                    let at = u32::try_from(at)
                        .map_err(|_| corrupt("segment is larger than 4 GiB".to_owned()))?;
                    let segment = Arc::clone(segment);
                    let place = RecordLocation { segment, term: position.term, at, len };
                    standing.places.insert(position.index, place);
                    standing.last = position;
                }
                What::Truncate => standing.end_at(position),
                What::Purge => standing.purge(position),
                What::Vote(vote) => standing.vote = vote,
                What::State(_) => {}
            }
        }
        Ok(())
    }

    /// The index of each partition, if everything that it needs is there (L-8).
    ///
    /// Errors: what is missing, for people.
    pub(crate) fn finish(self) -> Result<BTreeMap<u32, Index>, String> {
        self.partitions
            .into_iter()
            .map(|(partition, standing)| match standing.missing() {
                None => {
                    let Standing { last, purged, vote, places } = standing;
                    Ok((partition, Index::new(last, purged, vote, places.into_values())))
                }
                Some((from, to)) => Err(format!(
                    "entries {from} to {to} of partition {partition} were durable and are missing"
                )),
            })
            .collect()
    }
}

impl Standing {
    fn stand(&mut self, row: StateRow) {
        self.end_at(row.last);
        self.purge(row.purged);
        self.vote = row.vote;
    }

    /// The log ended at `last` here: what lies beyond was taken back, and an
    /// entry of another term in that place is not the one.
    fn end_at(&mut self, last: Position) {
        while let Some(place) = self.places.last_entry()
            && *place.key() > last.index
        {
            place.remove();
        }
        if self.places.get(&last.index).is_some_and(|place| place.term != last.term) {
            self.places.remove(&last.index);
        }
        // Never below what was purged, whatever a damaged file says.
        self.last = if last.index < self.purged.index { self.purged } else { last };
    }

    fn purge(&mut self, upto: Position) {
        if upto.index > self.last.index {
            self.end_at(upto);
        }
        if upto.index > self.purged.index {
            self.purged = upto;
        }
        while let Some(place) = self.places.first_entry()
            && *place.key() <= self.purged.index
        {
            place.remove();
        }
    }

    /// The first gap between the last purge and the end.
    fn missing(&self) -> Option<(u64, u64)> {
        let needed = self.last.index - self.purged.index;
        if self.places.len() as u64 == needed {
            return None;
        }
        let mut there = self.places.keys().copied().peekable();
        let from = (self.purged.index + 1..=self.last.index)
            .find(|index| there.next_if_eq(index).is_none())?;
        Some((from, there.peek().map_or(self.last.index, |next| next - 1)))
    }
}
