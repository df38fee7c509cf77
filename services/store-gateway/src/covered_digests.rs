//! Lets a label or series lookup skip blocks that cannot add to its result.
//!
//! A block's *vocabulary* is the set of its label names, or the set of its values for one label.
//! The catalog stores a digest (hash) of each block's series and of its vocabularies. A block with
//! the same digest as an earlier block gives the same result and is not read. Few labels gain new
//! values between blocks, so a block's series are also not scanned if its entire vocabulary is
//! already in the result.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

use varve_model::{ListInterner, Page, PageBuilder};

/// Maximum number of vocabulary checks that fail to skip a block. The check is then disabled,
/// because either most blocks add new values or the selector matches few of the values.
const MAX_MISSES: usize = 16;

#[derive(Default)]
pub(crate) struct CoveredDigests(Mutex<State>);

#[derive(Default)]
struct State {
    /// Digests of series sets and vocabularies that cannot add to the result.
    digests: HashSet<u64>,
    strings: ListInterner<u8>,
    misses: usize,
}

impl CoveredDigests {
    /// Returns whether a block with this digest can be skipped.
    pub(crate) fn contains(&self, digest: Option<u64>) -> bool {
        digest.is_some_and(|digest| self.with(|state| state.digests.contains(&digest)))
    }

    /// Marks a digest as covered, so that later blocks with this digest are skipped. Returns
    /// whether the digest is new. A missing digest is always new.
    ///
    /// A digest can be marked before its block is read, because a failed read fails the whole
    /// lookup.
    pub(crate) fn insert(&self, digest: Option<u64>) -> bool {
        digest.is_none_or(|digest| self.with(|state| state.digests.insert(digest)))
    }

    /// Returns whether the result already contains every value in a block's `vocabulary`, so that
    /// the block can be skipped. Returns `false` without reading the vocabulary if the result is
    /// empty or the check is disabled.
    pub(crate) async fn covers<E>(
        &self,
        vocabulary: impl Future<Output = Result<PageBuilder, E>>,
    ) -> Result<bool, E> {
        if !self.with(|state| !state.strings.lists().is_empty() && state.misses < MAX_MISSES) {
            return Ok(false);
        }
        let Page { values, more } = vocabulary.await?.into_page();
        Ok(self.with(|state| {
            // If the page is incomplete, the remaining values are unknown.
            let all = !more && values.iter().all(|value| state.strings.contains(value.as_bytes()));
            state.misses += usize::from(!all);
            all
        }))
    }

    /// Records the values returned by a block, unless the vocabulary check is disabled.
    pub(crate) fn add(&self, page: &PageBuilder) {
        self.with(|state| {
            if state.misses < MAX_MISSES {
                page.candidates().for_each(|value| _ = state.strings.intern(value));
            } else {
                state.strings = ListInterner::default();
            }
        });
    }

    fn with<T>(&self, f: impl FnOnce(&mut State) -> T) -> T {
        f(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::convert::Infallible;
    use std::hash::{DefaultHasher, Hash, Hasher};

    use futures::executor::block_on;
    use proptest::prelude::*;

    use super::*;

    /// A block's label values, each paired with a flag for whether the selector matches it.
    type Block = Vec<(String, bool)>;

    fn page(block: &Block, limit: usize, selected: bool) -> PageBuilder {
        let mut page = PageBuilder::new("", limit, usize::MAX);
        for (string, _) in block.iter().filter(|(_, matched)| *matched || !selected) {
            page.add(string);
        }
        page
    }

    /// Returns a digest of the block's set of strings.
    fn digest(block: &Block) -> Option<u64> {
        let strings: BTreeSet<&str> = block.iter().map(|(string, _)| &**string).collect();
        let mut hasher = DefaultHasher::new();
        strings.hash(&mut hasher);
        Some(hasher.finish())
    }

    /// Returns the merged page and the number of blocks scanned.
    fn lookup(blocks: &[Block], limit: usize, covered: Option<&CoveredDigests>) -> (Page, usize) {
        let (mut all, mut scanned) = (PageBuilder::new("", limit, usize::MAX), 0);
        for block in blocks {
            if covered.is_some_and(|covered| covered.contains(digest(block))) {
                continue;
            }
            let vocabulary = async { Ok::<_, Infallible>(page(block, limit, false)) };
            if let Some(covered) = covered
                && block_on(covered.covers(vocabulary)) == Ok(true)
            {
                covered.insert(digest(block));
                continue;
            }
            let result = page(block, limit, true);
            covered.iter().for_each(|covered| covered.add(&result));
            all.absorb(result);
            scanned += 1;
        }
        (all.into_page(), scanned)
    }

    #[test]
    fn identical_blocks_are_scanned_once() {
        let same = vec![("a".to_owned(), true), ("b".to_owned(), true)];
        assert_eq!(lookup(&vec![same; 100], 10, Some(&CoveredDigests::default())).1, 1);
    }

    #[test]
    fn vocabulary_check_is_disabled_after_repeated_misses() {
        let covered = CoveredDigests::default();
        let block = |i: usize| vec![("a".to_owned(), true), (format!("b{i}"), false)];
        let blocks: Vec<Block> = (0..100).map(block).collect();
        assert_eq!(lookup(&blocks, 1000, Some(&covered)).1, 100);
        assert_eq!(
            covered.with(|state| (state.misses, state.strings.lists().len())),
            (MAX_MISSES, 0)
        );
    }

    proptest! {
        #[test]
        fn skipping_blocks_does_not_change_the_result(
            blocks in prop::collection::vec(
                prop::collection::vec(("[a-d]", any::<bool>()), 0..5), 0..30),
            limit in 1_usize..6,
        ) {
            let with = lookup(&blocks, limit, Some(&CoveredDigests::default())).0;
            prop_assert_eq!(with, lookup(&blocks, limit, None).0);
        }
    }
}
