//! Postings lists: sorted series references, delta-encoded as varints.
//!
//! The series of one pod are created together, so most deltas take one byte. Adding a reference
//! appends to the list. A removed series is first only counted. Its reference stays in the list
//! until [`Postings::purge`] re-encodes the list.

use crate::codec::put_u64;

/// A sorted list of references.
#[derive(Clone, Debug, Default)]
pub(crate) struct Postings {
    bytes: Vec<u8>,
    last: u64,
    count: u32,
    /// Number of references whose series have been removed.
    removed: u32,
}

impl Postings {
    /// Returns the number of series, without removed series.
    pub(crate) fn len(&self) -> usize {
        (self.count - self.removed) as usize
    }

    /// Returns the highest reference, or 0 if the list is empty.
    pub(crate) fn last(&self) -> u64 {
        self.last
    }

    /// Appends a reference, which must be higher than all previous ones.
    pub(crate) fn push(&mut self, reference: u64) {
        if self.bytes.capacity() - self.bytes.len() < 10 {
            // Grow in small steps, because there are many short lists.
            self.bytes.reserve_exact(16.max(self.bytes.len() / 8));
        }
        put_u64(&mut self.bytes, reference - self.last);
        self.last = reference;
        self.count += 1;
    }

    /// Returns the references in ascending order, including references that are not purged yet.
    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> {
        let mut rest = self.bytes.iter();
        let mut last = 0u64;
        (0..self.count).map_while(move |_| {
            let (mut step, mut shift) = (0u64, 0);
            loop {
                let byte = *rest.next()?;
                step |= u64::from(byte & 0x7f) << shift;
                shift += 7;
                if byte < 0x80 {
                    break;
                }
            }
            last += step;
            Some(last)
        })
    }

    /// Records that one series of the list was removed. Returns whether this is the first removal
    /// since the last purge.
    pub(crate) fn count_removal(&mut self) -> bool {
        self.removed += 1;
        self.removed == 1
    }

    /// Drops the references of removed series. Returns the number of references that were checked.
    pub(crate) fn purge(&mut self, exists: impl Fn(u64) -> bool) -> usize {
        if self.removed == 0 {
            return 0;
        }
        let old = std::mem::take(self);
        if old.len() == 0 {
            return 0;
        }
        self.bytes.reserve_exact(old.bytes.len());
        old.iter()
            .filter(|reference| exists(*reference))
            .for_each(|reference| self.push(reference));
        self.bytes.shrink_to_fit();
        old.count as usize
    }

    /// Returns the list's memory usage in bytes, including the struct itself.
    pub(crate) fn memory(&self) -> usize {
        size_of::<Self>() + self.bytes.capacity()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn postings_behave_like_a_sorted_set(
            present in proptest::collection::btree_set(any::<u64>(), 0..40),
            keep in any::<u64>(),
        ) {
            let mut list = Postings::default();
            present.iter().for_each(|r| list.push(*r));
            prop_assert_eq!(&list.iter().collect::<BTreeSet<_>>(), &present);
            prop_assert_eq!(list.len(), present.len());
            let removed: BTreeSet<u64> =
                present.iter().copied().filter(|r| r % 3 == keep % 3).collect();
            for _ in &removed {
                list.count_removal();
            }
            prop_assert_eq!(list.len(), present.len() - removed.len());
            list.purge(|r| !removed.contains(&r));
            prop_assert_eq!(list.len(), present.len() - removed.len());
            prop_assert_eq!(list.iter().collect::<BTreeSet<_>>(), &present - &removed);
        }
    }
}
