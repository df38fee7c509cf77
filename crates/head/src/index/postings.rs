//! Postings lists: sorted series references, delta-encoded as varints.
//!
//! The series of one pod are created together, so most deltas take one byte. Adding a reference
//! appends to the list. A removed series is first only counted. Its reference stays in the list
//! until [`Postings::purge`] re-encodes the list.

use crate::codec::{DecodeError, Reader, put_bytes, put_u64};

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

    /// Returns the part of a purged list that has the references below `end`, unless it is empty.
    pub(crate) fn before(&self, end: u64) -> Option<EncodedPostings<'_>> {
        debug_assert_eq!(self.removed, 0, "the list is not purged");
        let (mut bytes, mut last, mut count) = (&self.bytes[..], self.last, self.count);
        while count > 0 && last >= end {
            // Only the last byte of a varint lacks the high bit.
            let start = bytes[..bytes.len() - 1].iter().rposition(|byte| *byte < 0x80);
            let (rest, step) = bytes.split_at(start.map_or(0, |previous| previous + 1));
            last -= step.iter().rfold(0, |all, byte| all << 7 | u64::from(byte & 0x7f));
            (bytes, count) = (rest, count - 1);
        }
        (count > 0).then_some(EncodedPostings { bytes, last, count })
    }

    /// Reads the result of [`EncodedPostings::put`].
    pub(crate) fn take(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { count: r.u32()?, last: r.u64()?, bytes: r.bytes()?.to_vec(), removed: 0 })
    }

    /// Returns the list's memory usage in bytes, including the struct itself.
    pub(crate) fn memory(&self) -> usize {
        size_of::<Self>() + self.bytes.capacity()
    }
}

/// The first references of a list.
pub(crate) struct EncodedPostings<'a> {
    bytes: &'a [u8],
    last: u64,
    count: u32,
}

impl EncodedPostings<'_> {
    /// Appends the references in the format of the index file.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, self.count.into());
        put_u64(out, self.last);
        put_bytes(out, self.bytes);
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
            let mut encoded = Vec::new();
            list.before(keep).inspect(|first| first.put(&mut encoded));
            let first = Postings::take(&mut Reader::new(&encoded)).unwrap_or_default();
            prop_assert!(first.iter().eq(present.range(..keep).copied()));
            prop_assert_eq!(first.last(), present.range(..keep).last().copied().unwrap_or(0));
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
