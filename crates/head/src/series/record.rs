//! The *record* of a series: its label pair IDs and the locations of its sealed chunks, in one
//! allocation. The index file of a seal stores records as they are in memory.
//!
//! ```text
//! labels × 4 + (width − 1) uvar │ labels × pair ID, of width bytes │ rows, repeated to the end
//! ```

use varve_model::varint::{put_varint, take_varint};

use crate::chunk::sealed::Row;
use crate::index::dictionary::{PairId, Pairs};

/// The initial capacity of the buffer in which a record is built.
const USUAL_BYTES: usize = 256;

/// The labels and the sealed chunks of a series. The default has neither.
#[derive(Debug, Default)]
pub(crate) struct Record(Box<[u8]>);

impl Record {
    /// Copies the result of [`Self::as_bytes`]. Other input gives wrong labels or rows, but no panic.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the width of a pair ID, the encoded pair IDs and the encoded rows.
    #[inline]
    fn parts(&self) -> (usize, &[u8], &[u8]) {
        let mut rest = &self.0[..];
        let header = take_varint(&mut rest).unwrap_or(0) as usize;
        let width = header % 4 + 1;
        let (pairs, rows) = rest.split_at_checked(header / 4 * width).unwrap_or_default();
        (width, pairs, rows)
    }

    /// Returns the labels, as IDs in the tenant's dictionary.
    #[inline]
    pub(crate) fn pairs(&self) -> Pairs {
        match self.parts() {
            (1, pairs, _) => decode_all::<1>(pairs),
            (2, pairs, _) => decode_all::<2>(pairs),
            (3, pairs, _) => decode_all::<3>(pairs),
            (_, pairs, _) => decode_all::<4>(pairs),
        }
    }

    /// Returns one item of [`Self::pairs`].
    #[inline]
    pub(crate) fn pair(&self, position: usize) -> Option<PairId> {
        let (width, pairs, _) = self.parts();
        pairs.get(position * width..(position + 1) * width).map(decode)
    }

    /// Returns the chunks in sealed files, oldest file first.
    #[inline]
    pub(crate) fn rows(&self) -> impl Iterator<Item = Row> + Clone {
        let (.., mut rows) = self.parts();
        std::iter::from_fn(move || Row::take(&mut rows))
    }

    pub(crate) fn has_rows(&self) -> bool {
        !self.parts().2.is_empty()
    }

    /// Replaces the labels.
    pub(crate) fn set_pairs(&mut self, pairs: &[PairId]) {
        let largest = pairs.iter().fold(1, |all, id| all | id);
        let width = size_of::<PairId>() - largest.leading_zeros() as usize / 8;
        let mut bytes = Vec::with_capacity(USUAL_BYTES);
        put_varint(&mut bytes, (pairs.len() * 4 + width - 1) as u64);
        for id in pairs {
            bytes.extend_from_slice(&id.to_le_bytes()[..width]);
        }
        bytes.extend_from_slice(self.parts().2);
        self.0 = bytes.as_slice().into();
    }

    /// Inserts rows before all other rows.
    pub(crate) fn prepend(&mut self, rows: &[Row]) {
        let (mut bytes, old) = self.start_rows();
        rows.iter().for_each(|row| row.put(&mut bytes));
        bytes.extend_from_slice(old);
        self.0 = bytes.as_slice().into();
    }

    /// Keeps the rows for whose position and value `keep` returns `true`, and appends `added`.
    pub(crate) fn update(&mut self, keep: impl Fn(u32, &Row) -> bool, added: &[Row]) {
        let (mut bytes, mut rest) = self.start_rows();
        for position in 0.. {
            let before = rest;
            let Some(row) = Row::take(&mut rest) else { break };
            if keep(position, &row) {
                bytes.extend_from_slice(&before[..before.len() - rest.len()]);
            }
        }
        added.iter().for_each(|row| row.put(&mut bytes));
        self.0 = bytes.as_slice().into();
    }

    /// Returns a copy of the record without its rows, and the encoded rows.
    fn start_rows(&self) -> (Vec<u8>, &[u8]) {
        let (.., rows) = self.parts();
        let labels = &self.0[..self.0.len() - rows.len()];
        let mut bytes = Vec::with_capacity(USUAL_BYTES);
        bytes.extend_from_slice(if labels.is_empty() { &[0] } else { labels });
        (bytes, rows)
    }
}

#[inline]
fn decode(bytes: &[u8]) -> PairId {
    bytes.iter().rfold(0, |id, byte| id << 8 | PairId::from(*byte))
}

#[inline]
fn decode_all<const WIDTH: usize>(bytes: &[u8]) -> Pairs {
    bytes.as_chunks::<WIDTH>().0.iter().map(|id| decode(id)).collect()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use varve_model::WINDOW_MS;

    use super::*;
    use crate::chunk::ChunkHeader;
    use crate::chunk::kind::Kind;

    fn rows() -> impl Strategy<Value = Vec<Row>> {
        let times = (1..=WINDOW_MS, 1..=WINDOW_MS);
        let parts = (times, any::<(u16, u16)>(), (0..1u64 << 48, any::<u32>()), any::<u16>());
        let row = parts.prop_map(|((a, b), section, place, count)| {
            let (kind, count) = (Kind::Float, count.into());
            let header = ChunkHeader { kind, count, min: a.min(b), max: a.max(b), last_index: 1 };
            Row::new(&header, section, place).unwrap()
        });
        vec(row, 0..5)
    }

    proptest! {
        #[test]
        fn record_keeps_its_pairs_and_rows(
            (ids, shift) in (vec(any::<u32>(), 0..70), 0..32),
            (first, second, third) in (rows(), rows(), rows()),
        ) {
            let pairs: Vec<PairId> = ids.iter().map(|id| id >> shift).collect();
            let mut record = Record::default();
            record.prepend(&second);
            record.set_pairs(&pairs);
            record.prepend(&first);
            record.update(|position, _| position != 1, &third);
            let earlier = first.iter().chain(&second).enumerate().filter(|(at, _)| *at != 1);
            let expected: Vec<Row> = earlier.map(|(_, row)| row).chain(&third).copied().collect();
            prop_assert_eq!(record.has_rows(), !expected.is_empty());
            prop_assert_eq!(record.rows().collect::<Vec<_>>(), expected);
            prop_assert_eq!(&record.pairs()[..], &pairs[..]);
            prop_assert!((0..).map_while(|position| record.pair(position)).eq(pairs));
        }

        #[test]
        fn arbitrary_record_never_panics(bytes in vec(any::<u8>(), 0..60)) {
            let mut record = Record::from_bytes(&bytes);
            let _ = (record.pairs(), record.pair(3), record.rows().count());
            record.update(|_, _| true, &[]);
        }
    }
}
