//! Detects timestamp sequences (*vectors*) that are a prefix or suffix of a longer one.
//!
//! A series that first appears during a block has a suffix of its scrape target's timestamps. A
//! series that disappears has a prefix. Such a vector needs no storage of its own, because a row
//! can reference the longer vector and an offset.

use std::cmp::Reverse;

use super::times::Vector;
use crate::{BlockError, Result};

/// The maximum number of longer vectors with which each vector is compared. Only vectors with the
/// same first or last timestamp are candidates.
const MAX_CANDIDATES: usize = 4;
/// The maximum factor by which a vector may be longer than a slice that references it. Readers
/// decode the whole vector, so a much shorter slice would be slow to read.
const MAX_LENGTH_RATIO: usize = 8;

/// The location of a vector's timestamps: in vector `whole`, starting at index `from`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slice {
    pub(super) whole: u32,
    pub(super) from: u32,
}

/// Finds the vectors that are a prefix or suffix of a longer vector.
///
/// The result has one entry per vector, which refers either to the longer vector or to the vector
/// itself. The longer vector is never a slice of another one.
///
/// `read` decodes a vector into an empty buffer. It is called at most twice per vector, and only
/// for vectors that share their first or last timestamp with another. This function uses 12 bytes
/// of memory per vector.
pub(super) fn find(
    vectors: &[Vector],
    mut read: impl FnMut(u32, &mut Vec<i64>) -> Result<()>,
) -> Result<Vec<Slice>> {
    let all = 0..vectors.len() as u32;
    let mut slices: Vec<Slice> = all.clone().map(|whole| Slice { whole, from: 0 }).collect();
    let mut order: Vec<u32> = all.collect();
    let mut pass = |end: fn(&Vector) -> i64, from: fn(&[i64], &[i64]) -> Option<usize>| {
        order.retain(|v| slices[*v as usize].whole == *v);
        let vector_at = |v: u32| &vectors[v as usize];
        order.sort_unstable_by_key(|v| (end(vector_at(*v)), Reverse(vector_at(*v).count), *v));
        for group in order.chunk_by(|a, b| end(vector_at(*a)) == end(vector_at(*b))) {
            if group.len() < 2 {
                continue;
            }
            let mut candidates: Vec<(u32, Vec<i64>)> = Vec::new();
            for v in group {
                let mut times = Vec::new();
                read(*v, &mut times)?;
                let mut long =
                    candidates.iter().filter(|w| times.len() * MAX_LENGTH_RATIO >= w.1.len());
                let found = long.find_map(|(w, whole)| Some((*w, from(whole, &times)?)));
                if let Some((whole, from)) = found {
                    slices[*v as usize] = Slice { whole, from: from as u32 };
                } else if candidates.len() < MAX_CANDIDATES {
                    candidates.push((*v, times));
                }
            }
        }
        Ok::<(), BlockError>(())
    };
    let end_of =
        |whole: &[i64], part: &[i64]| whole.ends_with(part).then(|| whole.len() - part.len());
    pass(|v| v.last, end_of)?;
    pass(|v| v.first, |whole, part| whole.starts_with(part).then_some(0))?;
    // A vector can be a suffix of a second vector, which in turn is a prefix of a third. Make such
    // a vector reference the third one directly.
    for v in 0..slices.len() {
        let Slice { whole, from } = slices[v];
        let outer = slices[whole as usize];
        if whole as usize != v {
            slices[v] = Slice { whole: outer.whole, from: outer.from + from };
        }
    }
    Ok(slices)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn find_in(lists: &[Vec<i64>]) -> Vec<Slice> {
        let vector = |times: &Vec<i64>| Vector {
            offset: 0,
            len: 0,
            count: times.len() as u32,
            users: 1,
            first: times[0],
            last: times[times.len() - 1],
        };
        let vectors: Vec<Vector> = lists.iter().map(vector).collect();
        let read = |v: u32, out: &mut Vec<i64>| {
            out.extend_from_slice(&lists[v as usize]);
            Ok(())
        };
        find(&vectors, read).unwrap()
    }

    #[test]
    fn timestamp_vector_prefixes_and_suffixes_are_found() {
        let check = |lists: &[&[i64]], expected: &[(u32, u32)]| {
            let lists: Vec<Vec<i64>> = lists.iter().map(|l| l.to_vec()).collect();
            let found: Vec<(u32, u32)> =
                find_in(&lists).iter().map(|s| (s.whole, s.from)).collect();
            assert_eq!(found, expected, "{lists:?}");
        };
        check(&[], &[]);
        check(&[&[1, 2, 3], &[4, 5]], &[(0, 0), (1, 0)]);
        check(&[&[2, 3], &[1, 2, 3], &[1, 2]], &[(1, 1), (1, 0), (1, 0)]);
        check(&[&[1, 3], &[1, 2, 3]], &[(0, 0), (1, 0)]);
        // `[2, 3]` is a suffix of `[1, 2, 3]`, which is a prefix of `[1, 2, 3, 4]`.
        check(&[&[2, 3], &[1, 2, 3], &[1, 2, 3, 4]], &[(2, 1), (2, 0), (2, 0)]);
        check(&[&[3, 4, 9], &[1, 4, 9], &[4, 9]], &[(0, 0), (1, 0), (0, 1)]);
        // A slice must have at least an eighth of the timestamps.
        check(&[&[1, 2, 3, 4, 5, 6, 7, 8], &[8]], &[(0, 0), (0, 7)]);
        check(&[&[1, 2, 3, 4, 5, 6, 7, 8, 9], &[9]], &[(0, 0), (1, 0)]);
    }

    proptest! {
        #[test]
        fn slices_reproduce_the_original_vectors(
            lists in prop::collection::vec((0i64..6, 1i64..6, 0i64..40), 0..30)
        ) {
            let mut lists: Vec<Vec<i64>> = lists
                .into_iter()
                .map(|(first, len, hole)| (first..first + len).filter(|t| *t != hole).collect())
                .filter(|l: &Vec<i64>| !l.is_empty())
                .collect();
            lists.sort();
            lists.dedup();
            let found = find_in(&lists);
            for (list, slice) in lists.iter().zip(&found) {
                let (whole, from) = (slice.whole as usize, slice.from as usize);
                prop_assert_eq!(&lists[whole][from..from + list.len()], &list[..]);
                prop_assert_eq!(found[whole], Slice { whole: slice.whole, from: 0 });
            }
        }
    }
}
