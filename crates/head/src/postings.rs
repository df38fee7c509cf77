//! Postings lists: sorted series references, delta-encoded as varints.
//!
//! The series of one pod are created together, so most deltas take one byte. Adding a reference
//! appends to the list. Removing references re-encodes it.

use crate::codec::put_u64;

/// A sorted list of references.
#[derive(Clone, Debug, Default)]
pub(crate) struct Postings {
    bytes: Vec<u8>,
    last: u64,
    count: u32,
}

impl Postings {
    pub(crate) fn len(&self) -> usize {
        self.count as usize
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

    /// Returns the references in ascending order.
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

    /// Returns a copy without the references in `removed`, which must be sorted.
    pub(crate) fn without(&self, removed: impl Iterator<Item = u64>) -> Self {
        let mut out = Self::default();
        let mut removed = removed.peekable();
        for reference in self.iter() {
            while removed.next_if(|g| *g < reference).is_some() {}
            if removed.peek() != Some(&reference) {
                out.push(reference);
            }
        }
        out.bytes.shrink_to_fit();
        out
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
            others in proptest::collection::btree_set(any::<u64>(), 0..4),
            keep in any::<u64>(),
        ) {
            let mut list = Postings::default();
            present.iter().for_each(|r| list.push(*r));
            prop_assert_eq!(&list.iter().collect::<BTreeSet<_>>(), &present);
            prop_assert_eq!(list.len(), present.len());
            let removed: BTreeSet<u64> =
                present.iter().copied().filter(|r| r % 3 == keep % 3).chain(others).collect();
            let left = list.without(removed.iter().copied());
            prop_assert_eq!(left.iter().collect::<BTreeSet<_>>(), &present - &removed);
        }
    }
}
