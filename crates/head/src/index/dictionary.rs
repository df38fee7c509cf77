//! Interns the label pairs of one tenant and identifies each by a number.
//!
//! A series needs at most four bytes per label, regardless of label length. Pages are copy-on-write, so
//! readers resolve the pairs of a snapshot without a lock.

use std::hint::black_box;
use std::sync::Arc;

use smallvec::SmallVec;
use varve_model::Labels;

/// The ID of a label pair. It is reused after the pair's last series is removed.
pub(crate) type PairId = u32;

/// The label pair IDs of one series, sorted by label name.
pub(crate) type Pairs = SmallVec<PairId, 24>;

/// Number of pairs per page.
const PAGE: usize = 1024;

/// A label name and value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Pair {
    pub(crate) name: Arc<str>,
    pub(crate) value: Arc<str>,
}

impl Pair {
    #[inline]
    pub(crate) fn as_bytes(&self) -> (&[u8], &[u8]) {
        (self.name.as_bytes(), self.value.as_bytes())
    }
}

/// A table of interned label pairs, indexed by pair ID. Cloning it is cheap, because clones share
/// their pages.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dictionary {
    pages: Vec<Arc<Vec<Option<Pair>>>>,
}

impl Dictionary {
    /// Returns the number of allocated IDs, including free ones.
    pub(crate) fn len(&self) -> usize {
        self.pages.last().map_or(0, |last| (self.pages.len() - 1) * PAGE + last.len())
    }

    pub(crate) fn get(&self, id: PairId) -> Option<&Pair> {
        self.pages.get(id as usize / PAGE)?.get(id as usize % PAGE)?.as_ref()
    }

    /// Loads the values of several pairs into the CPU cache. The loads are independent, so the CPU
    /// waits for all of them at once.
    pub(crate) fn prefetch(&self, ids: impl Iterator<Item = PairId> + Clone) {
        let values = ids.filter_map(|id| self.get(id)).map(|pair| pair.value.as_bytes());
        values.clone().for_each(|value| _ = black_box(value.len()));
        values.for_each(|value| _ = black_box((value.first().copied(), value.last().copied())));
    }

    /// Allocates the next ID, which has no pair yet.
    pub(crate) fn grow(&mut self) -> PairId {
        // The cast cannot overflow: 2^32 pairs would need far more memory than exists.
        let id = self.len() as PairId;
        if self.pages.last().is_none_or(|page| page.len() == PAGE) {
            self.pages.push(Arc::default());
        }
        if let Some(page) = self.pages.last_mut() {
            Arc::make_mut(page).push(None);
        }
        id
    }

    /// Replaces or clears the pair at `id`.
    pub(crate) fn set(&mut self, id: PairId, pair: Option<Pair>) {
        let page = self.pages.get_mut(id as usize / PAGE);
        if let Some(slot) = page.and_then(|p| Arc::make_mut(p).get_mut(id as usize % PAGE)) {
            *slot = pair;
        }
    }

    /// Returns the names and values of `pairs`.
    pub(crate) fn texts<'a>(
        &'a self,
        pairs: &'a [PairId],
    ) -> impl Iterator<Item = (&'a str, &'a str)> + Clone {
        pairs.iter().filter_map(|id| self.get(*id)).map(|p| (&*p.name, &*p.value))
    }

    /// Builds the label set for a series' pairs.
    pub(crate) fn labels(&self, pairs: &[PairId]) -> Labels {
        Labels::from_sorted(self.texts(pairs))
    }

    /// Returns the value of label `name` in `pairs`, or an empty string if it is absent.
    pub(crate) fn value(&self, pairs: &[PairId], name: &str) -> &str {
        let matching = pairs.iter().filter_map(|id| self.get(*id)).find(|pair| &*pair.name == name);
        matching.map_or("", |pair| &*pair.value)
    }
}
