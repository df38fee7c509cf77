//! The identity of a series within a head or a block.

use std::hash::{BuildHasher, RandomState};

use ulid::Ulid;

/// The identity of a head or block. Within one source, a series ID always has the same labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum SourceId {
    /// The series of one tenant in one open replica. Series IDs are references. The random number
    /// changes whenever the replica is reopened.
    Head(u128),
    /// A block, identified by its ULID. Series IDs are row numbers in `series.parquet`.
    Block(u128),
}

impl SourceId {
    /// Returns the identity for a new head.
    pub fn new_head() -> Self {
        let random = RandomState::new();
        Self::Head(u128::from(random.hash_one(0)) << 64 | u128::from(random.hash_one(1)))
    }

    /// Returns the identity of a block.
    pub fn of_block(id: Ulid) -> Self {
        Self::Block(id.into())
    }
}

/// A search in a sorted list of series IDs. It takes constant time if IDs are requested in the order
/// of the list.
pub struct IdCursor<'a> {
    ids: &'a [u64],
    next: usize,
}

impl<'a> IdCursor<'a> {
    /// Creates a cursor at the start of `ids`.
    pub fn new(ids: &'a [u64]) -> Self {
        Self { ids, next: 0 }
    }

    /// Returns the position of `id` in the list.
    #[inline]
    pub fn find(&mut self, id: u64) -> Option<usize> {
        let position = match self.ids.get(self.next) == Some(&id) {
            true => self.next,
            false => self.ids.binary_search(&id).ok()?,
        };
        self.next = position + 1;
        Some(position)
    }
}
