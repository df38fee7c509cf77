//! The exemplar buffer of a series and the exemplar encoding.
//!
//! Exemplars follow the same path as samples (buffer, chunk, sealed file, cut) but have their own
//! encoding: a timestamp delta, the value bits and the labels of each exemplar.

use varve_model::{Exemplar, Labels};

use crate::codec::{DecodeError, Reader, put_bytes, put_i64, put_u64};

/// Maximum number of exemplars in one encoded chunk.
const MAX_EXEMPLARS: usize = 1 << 16;

/// Unencoded exemplars, in the order they were applied.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExemplarBuffer {
    pub(crate) items: Vec<Exemplar>,
    /// Index of the last log entry that added an exemplar.
    pub(crate) last_index: u64,
}

impl ExemplarBuffer {
    /// Returns the buffer's memory usage in bytes, including the struct itself.
    pub(crate) fn memory(&self) -> usize {
        let labels: usize = self.items.iter().map(|e| e.labels.memory()).sum();
        size_of::<Self>() + self.items.capacity() * size_of::<Exemplar>() + labels
    }
}

/// Sorts exemplars by time, then by content, and removes duplicates.
pub(crate) fn sort(items: &mut Vec<Exemplar>) {
    items.sort_by(Exemplar::total_cmp);
    items.dedup();
}

/// Appends the encoding of `items` to `out`.
pub(crate) fn encode(items: &[Exemplar], out: &mut Vec<u8>) {
    put_u64(out, items.len() as u64);
    let mut previous = 0i64;
    for e in items {
        put_i64(out, e.timestamp.wrapping_sub(previous));
        previous = e.timestamp;
        out.extend_from_slice(&e.value.to_bits().to_le_bytes());
        put_bytes(out, e.labels.as_bytes());
    }
}

/// Decodes the output of [`encode`].
pub(crate) fn decode(bytes: &[u8]) -> Result<Vec<Exemplar>, DecodeError> {
    let mut r = Reader::new(bytes);
    let count = r.count(10)?;
    if count > MAX_EXEMPLARS {
        return Err(r.fail("too many exemplars"));
    }
    let mut previous = 0i64;
    let mut items = Vec::with_capacity(count);
    for _ in 0..count {
        let timestamp = previous.wrapping_add(r.i64()?);
        previous = timestamp;
        let value = f64::from_bits(r.fixed_u64()?);
        let at = r.fail("invalid exemplar labels");
        let labels = Labels::from_bytes(r.bytes()?).map_err(|_| at)?;
        items.push(Exemplar { labels, value, timestamp });
    }
    r.end()?;
    Ok(items)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn exemplars_round_trip(items in proptest::collection::vec((any::<i64>(), any::<u64>(), "[a-z]{0,3}"), 0..9)) {
            let items: Vec<Exemplar> = items
                .into_iter()
                .map(|(timestamp, bits, id)| {
                    let labels = Labels::from_pairs([("trace_id", id)]).expect("labels");
                    Exemplar { labels, value: f64::from_bits(bits), timestamp }
                })
                .collect();
            let mut out = Vec::new();
            encode(&items, &mut out);
            let back = decode(&out).expect("decodes");
            prop_assert_eq!(back.len(), items.len());
            prop_assert_eq!(&back, &items);
        }

        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let _ = decode(&bytes);
        }
    }
}
