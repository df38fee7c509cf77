//! A map from series reference to series. It is divided into pages that each cover 64 consecutive
//! references. A page allocates space only for the series it contains.
//!
//! References are assigned in increasing order, and series created together tend to be removed
//! together, so most pages are either full or absent. Finding a page takes one lookup in a small
//! hash map.

use hashbrown::HashMap;

use crate::activity::page::{INACTIVE, PageActivity, bit};
use crate::series::Series;

/// Number of pages that a scan of all series processes per lock acquisition. Tests use a smaller
/// value.
pub(crate) const PAGES_PER_LOCK: usize = if cfg!(test) { 1 } else { 32 };

/// One tenant's series, by reference.
#[derive(Debug, Default)]
pub(crate) struct SeriesMap {
    pages: HashMap<u64, Page>,
    len: usize,
    /// An upper bound on the [`PageActivity::refresh`] of the series that were removed or loaded.
    pub(crate) unlisted_refresh: u64,
}

/// The series of 64 consecutive references.
#[derive(Debug, Default)]
struct Page {
    /// Bitmap of the references that are present.
    present: u64,
    activity: PageActivity,
    /// The series that are present, ordered by reference.
    series: Vec<Series>,
}

impl Page {
    /// Returns the position of `reference` in the page, or the position where it would be inserted.
    fn at(&self, reference: u64) -> Result<usize, usize> {
        let bit = bit(reference);
        let at = (self.present & (bit - 1)).count_ones() as usize;
        if self.present & bit != 0 { Ok(at) } else { Err(at) }
    }
}

impl SeriesMap {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn contains(&self, reference: u64) -> bool {
        self.get(reference).is_some()
    }

    pub(crate) fn get(&self, reference: u64) -> Option<&Series> {
        let page = self.pages.get(&(reference / 64))?;
        page.series.get(page.at(reference).ok()?)
    }

    /// Returns the existing series among `references`. Adjacent references share a page lookup.
    pub(crate) fn get_all(&self, references: &[u64]) -> impl Iterator<Item = &Series> {
        let mut last = (u64::MAX, None);
        references.iter().filter_map(move |reference| {
            if last.0 != reference / 64 {
                last = (reference / 64, self.pages.get(&(reference / 64)));
            }
            let page = last.1?;
            page.series.get(page.at(*reference).ok()?)
        })
    }

    pub(crate) fn get_mut(&mut self, reference: u64) -> Option<&mut Series> {
        self.get_with_activity(reference).map(|(series, _)| series)
    }

    /// Returns a series and the activity of its page.
    pub(crate) fn get_with_activity(
        &mut self,
        reference: u64,
    ) -> Option<(&mut Series, &mut PageActivity)> {
        let page = self.pages.get_mut(&(reference / 64))?;
        let at = page.at(reference).ok()?;
        Some((page.series.get_mut(at)?, &mut page.activity))
    }

    /// Returns whether a series exists and is active.
    pub(crate) fn is_active(&self, reference: u64) -> bool {
        self.pages.get(&(reference / 64)).is_some_and(|page| page.activity.is_active(reference))
    }

    pub(crate) fn age(&self, reference: u64) -> usize {
        self.pages.get(&(reference / 64)).map_or(INACTIVE, |page| page.activity.age(reference))
    }

    /// Adds `periods` to the ages of the series in `pages`. Calls `on_inactive` with each series
    /// that has become inactive.
    pub(crate) fn advance(
        &mut self,
        pages: &[u64],
        periods: usize,
        mut on_inactive: impl FnMut(&Series),
    ) {
        for number in pages {
            let Some(page) = self.pages.get_mut(number) else { continue };
            let idle = page.activity.advance(periods);
            if idle != 0 {
                page.series
                    .iter()
                    .filter(|s| idle & bit(s.reference) != 0)
                    .for_each(&mut on_inactive);
            }
        }
    }

    /// Sets the age of each active series to the result of `age`. Calls `on_inactive` with each series
    /// that has become inactive.
    pub(crate) fn set_ages(
        &mut self,
        age: impl Fn(&Series) -> usize,
        mut on_inactive: impl FnMut(&Series),
    ) {
        for Page { activity, series, .. } in self.pages.values_mut() {
            for one in &*series {
                if activity.is_active(one.reference) && activity.set_age(one.reference, age(one)) {
                    on_inactive(one);
                }
            }
        }
    }

    /// Returns a series, which is created without labels or samples if it does not exist.
    pub(crate) fn get_or_insert(&mut self, reference: u64) -> &mut Series {
        let page = self.pages.entry(reference / 64).or_default();
        let at = page.at(reference).unwrap_or_else(|at| {
            page.present |= bit(reference);
            let len = page.series.len();
            if len == page.series.capacity() {
                // A full page must have no spare capacity, because most pages are full.
                page.series.reserve_exact(len.max(4).min(64 - len));
            }
            page.series.insert(at, Series::new(reference));
            self.len += 1;
            at
        });
        &mut page.series[at]
    }

    /// Removes a series, which must be inactive.
    pub(crate) fn remove(&mut self, reference: u64) -> Option<Series> {
        let number = reference / 64;
        let page = self.pages.get_mut(&number)?;
        let series = page.series.remove(page.at(reference).ok()?);
        page.present &= !bit(reference);
        self.unlisted_refresh = self.unlisted_refresh.max(page.activity.refresh);
        self.len -= 1;
        if page.series.is_empty() {
            self.pages.remove(&number);
        } else if page.series.len() * 2 < page.series.capacity() {
            page.series.shrink_to_fit();
        }
        Some(series)
    }

    /// Returns all series mutably, in arbitrary order.
    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Series> {
        self.pages.values_mut().flat_map(|p| &mut p.series)
    }

    /// Returns the sorted numbers of all pages.
    pub(crate) fn pages(&self) -> Vec<u64> {
        let mut pages: Vec<u64> = self.pages.keys().copied().collect();
        pages.sort_unstable();
        pages
    }

    /// Returns the numbers of the pages whose [`PageActivity::refresh`] is after the log entry `index`.
    pub(crate) fn pages_refreshed_after(&self, index: u64) -> Vec<u64> {
        let refreshed = self.pages.iter().filter(|(_, page)| page.activity.refresh > index);
        refreshed.map(|(number, _)| *number).collect()
    }

    /// Returns the series in `pages`. They are ordered by reference if `pages` is sorted.
    pub(crate) fn in_pages(&self, pages: &[u64]) -> impl Iterator<Item = &Series> {
        pages.iter().filter_map(|p| self.pages.get(p)).flat_map(|p| &p.series)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[test]
    fn full_page_takes_64_bytes_per_series() {
        let mut map = SeriesMap::default();
        for reference in 0..64 {
            map.get_or_insert(reference);
        }
        assert_eq!(map.pages[&0].series.capacity() * size_of::<Series>(), 64 * 64);
    }

    proptest! {
        #[test]
        fn series_map_matches_a_btree_set(steps in proptest::collection::vec((0u64..300, any::<bool>()), 0..300)) {
            let (mut map, mut model) = (SeriesMap::default(), BTreeSet::new());
            for (reference, add) in steps {
                if add {
                    map.get_or_insert(reference);
                    model.insert(reference);
                } else {
                    prop_assert_eq!(map.remove(reference).is_some(), model.remove(&reference));
                }
                prop_assert_eq!(map.len(), model.len());
            }
            let references = |s: &Series| s.reference;
            let pages = map.pages();
            let all: Vec<u64> = map.in_pages(&pages).map(references).collect();
            prop_assert_eq!(&all, &model.iter().copied().collect::<Vec<_>>());
            prop_assert_eq!(map.values_mut().count(), model.len());
            prop_assert!(map.get_all(&Vec::from_iter(0..300)).map(references).eq(all));
            for reference in 0..300 {
                prop_assert_eq!(map.contains(reference), model.contains(&reference));
                prop_assert_eq!(map.get_mut(reference).map(|s| s.reference), map.get(reference).map(references));
            }
        }
    }
}
