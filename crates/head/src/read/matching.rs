//! Finds the series that match a selector, while writers change the index.
//!
//! A matcher is evaluated against the values of its label. An absent label counts as the empty value,
//! which has no postings list. Matchers that match the empty string are therefore applied last, as
//! filters on the series that the other matchers selected.
//!
//! While the lock is released, the ID of a label pair can be freed and reused for another pair. Only
//! series that are newer than the search can have the new pair, and the search ignores these series.

use std::slice::from_ref;
use std::sync::Arc;

use hashbrown::{HashMap, HashSet};
use varve_model::{HashRange, Matcher};

use crate::Result;
use crate::index::dictionary::PairId;
use crate::index::postings::Postings;
use crate::read::tenant_reader::{ITEMS_PER_READ, TenantReader};
use crate::series::Series;

/// Size ratio above which a matcher is evaluated by checking the labels of each candidate series
/// instead of intersecting postings. The ratio is the length of the matcher's postings divided by
/// the number of candidates.
const PAIR_CHECK_RATIO: usize = if cfg!(test) { 2 } else { 16 };
/// Maximum number of matchers whose label pairs are held at a time.
const MATCHERS_PER_ROUND: usize = if cfg!(test) { 2 } else { 8 };
/// Maximum number of values that are matched under one lock. Outside tests, the time slice limits it.
const MAX_LOCKED_VALUES: usize = if cfg!(test) { 1 } else { usize::MAX };

impl TenantReader<'_> {
    /// Returns the sorted references of the series in `hashes` that match all matchers.
    ///
    /// The result has each such series that exists during the whole call. It may also have references
    /// of removed series.
    pub(crate) fn select(&mut self, matchers: &[Matcher], hashes: HashRange) -> Result<Vec<u64>> {
        let start = self.read(|_, tenant, _| {
            (tenant.hash_counts.get(hashes) > 0).then(|| (tenant.index.last(), tenant.index.len()))
        })?;
        let Some((last, series)) = start else { return Ok(Vec::new()) };
        let references = Search { reader: self, last, series }.run(matchers)?;
        if hashes == HashRange::ALL {
            return Ok(references);
        }
        let mut inside = Vec::new();
        for references in references.chunks(ITEMS_PER_READ) {
            self.read(|_, tenant, _| {
                // No branch depends on these loads, so their cache misses overlap.
                let mut group = Vec::with_capacity(references.len());
                group.extend(tenant.series.get_all(references).map(|one| (one, one.first_hash())));
                let matching = group.into_iter().filter(|(_, hash)| hashes.contains(*hash));
                inside.extend(matching.map(|(series, _)| series.reference));
            })?;
        }
        inside.shrink_to_fit();
        Ok(inside)
    }
}

struct Search<'r, 'a> {
    reader: &'r mut TenantReader<'a>,
    /// The highest reference at the start of the search.
    last: u64,
    /// The number of series at the start of the search.
    series: usize,
}

/// Some pairs of one label name, whose postings lists are therefore disjoint.
struct PairSet {
    ids: Vec<PairId>,
    /// The total length of the postings lists.
    size: usize,
    /// Whether each series of the search is known to have one of the pairs.
    covers_all: bool,
}

impl Search<'_, '_> {
    fn run(&mut self, matchers: &[Matcher]) -> Result<Vec<u64>> {
        let (optional, narrowing): (Vec<&Matcher>, Vec<&Matcher>) =
            matchers.iter().partition(|matcher| matcher.matches_empty());
        let mut narrowed: Option<Vec<u64>> = None;
        for round in narrowing.chunks(MATCHERS_PER_ROUND) {
            let sets = round.iter().map(|matcher| self.pairs(matcher, true));
            let mut sets: Vec<PairSet> = sets.collect::<Result<_>>()?;
            sets.retain(|set| !set.covers_all);
            sets.sort_by_key(|set| set.size);
            for set in sets {
                match &mut narrowed {
                    Some(references) => self.filter(references, &set, true)?,
                    None => narrowed = Some(self.union(&set)?),
                }
            }
        }
        let mut references = narrowed.map_or_else(|| self.all(), Ok)?;
        for matcher in optional {
            let values =
                self.reader.read(|_, tenant, _| tenant.index.value_count(matcher.name()))?;
            if values > references.len() {
                references = self.check_each(&references, matcher)?;
            } else if values > 0 {
                let rejected = self.pairs(matcher, false)?;
                self.filter(&mut references, &rejected, false)?;
            }
        }
        Ok(references)
    }

    /// Returns the pairs of the matcher's label for whose values the matcher returns `wanted`.
    fn pairs(&mut self, matcher: &Matcher, wanted: bool) -> Result<PairSet> {
        let mut ids = Vec::new();
        match matcher.set_matches().filter(|_| wanted) {
            Some(values) => {
                for values in values.chunks(ITEMS_PER_READ) {
                    self.reader.read(|_, tenant, _| {
                        ids.extend(
                            values.iter().filter_map(|v| tenant.index.find(matcher.name(), v)),
                        );
                    })?;
                }
            }
            None => ids = self.scan_values(matcher, wanted)?,
        }
        let (mut size, mut has_new_series) = (0, false);
        for ids in ids.chunks(ITEMS_PER_READ) {
            self.reader.read(|_, tenant, _| {
                let lists = ids.iter().filter_map(|id| tenant.index.postings(*id));
                size += lists.map(Postings::len).sum::<usize>();
                has_new_series |= tenant.index.last() > self.last;
            })?;
        }
        Ok(PairSet { ids, size, covers_all: !has_new_series && size >= self.series })
    }

    /// Evaluates a matcher for each value of its label.
    ///
    /// Each round matches values under the lock for one time slice, and then some copied values
    /// without the lock. A fast matcher therefore copies few values, and a slow one rarely has the lock.
    fn scan_values(&mut self, matcher: &Matcher, wanted: bool) -> Result<Vec<PairId>> {
        let (mut ids, mut after) = (Vec::new(), None::<Arc<str>>);
        loop {
            let mut copied: Vec<(Arc<str>, PairId)> = self.reader.read(|_, tenant, slice| {
                let after = after.as_deref().unwrap_or_default();
                let mut values = tenant.index.values(matcher.name(), after);
                let mut undecided = None;
                for (value, id) in values.by_ref().take(MAX_LOCKED_VALUES) {
                    let text: &str = value;
                    match slice.try_run(Matcher::all_in_steps(from_ref(matcher), |_| text)) {
                        Some(result) if result == wanted => ids.push(id),
                        Some(_) => {}
                        None => {
                            undecided = Some((value, id));
                            break;
                        }
                    }
                }
                let next = undecided.into_iter().chain(values).take(ITEMS_PER_READ);
                next.map(|(value, id)| (Arc::clone(value), id)).collect()
            })?;
            for (value, id) in &copied {
                let text: &str = value;
                if self.reader.matches(from_ref(matcher), |_| text)? == wanted {
                    ids.push(*id);
                }
            }
            let Some((last, _)) = copied.pop() else { return Ok(ids) };
            after = Some(last);
        }
    }

    /// Returns the series whose own value matches. The matcher must match the empty string.
    fn check_each(&mut self, references: &[u64], matcher: &Matcher) -> Result<Vec<u64>> {
        let (mut kept, mut verdicts) = (Vec::new(), HashMap::<PairId, bool>::new());
        for references in references.chunks(ITEMS_PER_READ) {
            let values: Vec<_> = self.reader.read(|_, tenant, _| {
                let value_of = |id: PairId| {
                    let pair = tenant.index.dictionary().get(id)?;
                    (*pair.name == *matcher.name()).then(|| (id, Arc::clone(&pair.value)))
                };
                let copy = |one: &Series| {
                    (one.reference, one.record.pairs().iter().copied().find_map(value_of))
                };
                tenant.series.get_all(references).map(copy).collect()
            })?;
            for (reference, pair) in values {
                let is_kept = match pair {
                    None => true,
                    Some((id, _)) if verdicts.contains_key(&id) => verdicts[&id],
                    Some((id, value)) => {
                        let text: &str = &value;
                        let verdict = self.reader.matches(from_ref(matcher), |_| text)?;
                        *verdicts.entry(id).or_insert(verdict)
                    }
                };
                kept.extend(is_kept.then_some(reference));
            }
        }
        Ok(kept)
    }

    fn all(&mut self) -> Result<Vec<u64>> {
        let references = self.reader.read(|_, tenant, slice| {
            slice.spend(tenant.index.len());
            tenant.index.all().iter().collect()
        })?;
        Ok(self.without_new_series(references))
    }

    /// Returns the sorted references of the series that have one of the pairs.
    fn union(&mut self, set: &PairSet) -> Result<Vec<u64>> {
        let mut references = Vec::with_capacity(set.size);
        for ids in set.ids.chunks(ITEMS_PER_READ) {
            self.reader.read(|_, tenant, slice| {
                for list in ids.iter().filter_map(|id| tenant.index.postings(*id)) {
                    references.extend(list.iter());
                    slice.spend(list.len());
                }
            })?;
        }
        self.reader.unlock_for(references.len());
        if set.ids.len() > 1 {
            references.sort_unstable();
        }
        Ok(self.without_new_series(references))
    }

    fn without_new_series(&self, mut sorted: Vec<u64>) -> Vec<u64> {
        sorted.truncate(sorted.partition_point(|reference| *reference <= self.last));
        sorted
    }

    /// Keeps the series that have one of the pairs, or none of them if `is_listed` is false.
    fn filter(&mut self, references: &mut Vec<u64>, set: &PairSet, is_listed: bool) -> Result<()> {
        if references.is_empty() {
            return Ok(());
        }
        if set.size / PAIR_CHECK_RATIO > references.len() {
            self.reader.unlock_for(set.ids.len());
            let ids: HashSet<PairId> = set.ids.iter().copied().collect();
            let is_kept =
                |one: &&Series| one.record.pairs().iter().any(|id| ids.contains(id)) == is_listed;
            for candidates in std::mem::take(references).chunks(ITEMS_PER_READ) {
                self.reader.read(|_, tenant, _| {
                    let kept = tenant.series.get_all(candidates).filter(is_kept);
                    references.extend(kept.map(|series| series.reference));
                })?;
            }
        } else if let [id] = set.ids[..] {
            self.reader.read(|_, tenant, slice| {
                slice.spend(set.size + references.len());
                match tenant.index.postings(id) {
                    Some(list) => merge_filter(references, list.iter(), is_listed),
                    None => references.retain(|_| !is_listed),
                }
            })?;
        } else {
            self.reader.unlock_for(references.len());
            merge_filter(references, self.union(set)?.into_iter(), is_listed);
        }
        Ok(())
    }
}

/// Keeps the sorted references whose presence in the sorted `list` equals `is_listed`.
fn merge_filter(references: &mut Vec<u64>, list: impl Iterator<Item = u64>, is_listed: bool) {
    let mut list = list.peekable();
    references.retain(|r| {
        while list.next_if(|other| other < r).is_some() {}
        (list.peek() == Some(r)) == is_listed
    });
}
