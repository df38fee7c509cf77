//! Lists the label names and values of series that may have samples in a time range.
//!
//! Without matchers, the results come from the index. For each label pair, the lookup checks the
//! pair's series until it finds one with samples in the range. This usually takes only a few
//! checks.
//!
//! With matchers, or if too many checks fail, the lookup scans all matching series instead, a
//! limited number at a time. Both methods hold the state lock only briefly.

use std::hint::black_box;
use std::iter::once;
use std::sync::Arc;

use hashbrown::HashSet;
use varve_model::{HashRange, Matcher, PageBuilder, TenantId, TimeRange};
use varve_runtime::Interrupt;

use crate::Result;
use crate::index::dictionary::{Dictionary, PairId};
use crate::partition::task::Shared;
use crate::read::label_sets::LabelSets;
use crate::read::overlaps;
use crate::read::tenant_reader::TenantReader;
use crate::series::Series;
use crate::state::State;
use crate::state::tenant::Tenant;

/// Maximum number of series without samples in the range that an index lookup checks before it
/// falls back to a scan. Tests use a smaller value.
const MAX_MISSES: usize = if cfg!(test) { 3 } else { 1 << 14 };
/// Number of series whose cache misses overlap.
const PREFETCH_SERIES: usize = 128;

/// Adds the values of label `name` to `page`, or all label names if `name` is `None`.
///
/// Returns the tenant's `released_at`: the highest catalog version that contains samples that the
/// head has dropped.
pub(crate) fn list(
    shared: &Arc<Shared>,
    tenant: &TenantId,
    (name, matchers): (Option<&str>, &[Matcher]),
    range: TimeRange,
    page: &mut PageBuilder,
    interrupt: &Interrupt,
) -> Result<u64> {
    if matchers.is_empty() {
        let state = &*shared.state.read();
        let Some(tenant) = state.tenants.get(tenant) else { return Ok(0) };
        if (Lookup { state, tenant, range, misses: MAX_MISSES }).list(name, page).is_some() {
            return Ok(tenant.released_at);
        }
    }
    let references =
        TenantReader::new(&shared.state, tenant, interrupt).select(matchers, HashRange::ALL)?;
    let mut slices = LabelSets::new(Arc::clone(shared), tenant, references, range);
    let mut slice = || {
        // The lock is released between slices, and a pair ID can then be reused for another pair. Each
        // slice therefore has its own set of seen IDs.
        slices.read(|state, dictionary, series| {
            let is_in_range = |series: &Series| overlaps(state, series, &range);
            match name {
                Some(name) => add_values(dictionary, name, series, is_in_range, page),
                None => add_names(dictionary, series, is_in_range, page),
            }
        })
    };
    std::iter::from_fn(&mut slice).try_fold(0, |highest, released_at| {
        interrupt.check()?;
        Ok(released_at.max(highest))
    })
}

/// Adds the values of one label. Usually reads one pair ID of each series.
fn add_values(
    dictionary: &Dictionary,
    name: &str,
    all: &[&Series],
    is_in_range: impl Fn(&Series) -> bool,
    page: &mut PageBuilder,
) {
    let (mut seen, mut position) = (HashSet::with_capacity(all.len()), 0);
    let mut likely = Vec::with_capacity(PREFETCH_SERIES);
    let pair_at = |series: &Series, position: usize| {
        let id = series.record.pair(position)?;
        Some((position, id, dictionary.get(id).filter(|pair| *pair.name == *name)?))
    };
    for group in all.chunks(PREFETCH_SERIES) {
        // The label usually has the same position as in the previous series. The loads of each of
        // these three steps are independent, so their cache misses overlap.
        for series in group {
            black_box((series.record.as_bytes().len(), series.newest, series.open.is_some()));
        }
        group.iter().for_each(|series| _ = black_box(series.record.as_bytes().first().copied()));
        likely.clear();
        likely.extend(group.iter().map(|series| series.record.pair(position)));
        dictionary.prefetch(likely.iter().flatten().copied());
        for (series, id) in group.iter().zip(&likely) {
            if id.is_some_and(|id| seen.contains(&id)) {
                continue;
            }
            let all = (0..).take_while(|at| series.record.pair(*at).is_some());
            let mut positions = once(position).chain(all);
            let Some((at, id, pair)) = positions.find_map(|at| pair_at(series, at)) else {
                continue;
            };
            position = at;
            if is_in_range(series) && seen.insert(id) {
                page.add(&pair.value);
            }
        }
    }
}

fn add_names(
    dictionary: &Dictionary,
    all: &[&Series],
    is_in_range: impl Fn(&Series) -> bool,
    page: &mut PageBuilder,
) {
    let mut seen = HashSet::new();
    let ids =
        all.iter().filter(|series| is_in_range(series)).flat_map(|series| series.record.pairs());
    for pair in ids.filter(|id| seen.insert(*id)).filter_map(|id| dictionary.get(id)) {
        page.add(&pair.name);
    }
}

/// A label lookup that uses the index. Its methods return `None` once they have checked too many
/// series without samples in the range.
struct Lookup<'a> {
    state: &'a State,
    tenant: &'a Tenant,
    range: TimeRange,
    misses: usize,
}

impl Lookup<'_> {
    fn list(&mut self, name: Option<&str>, page: &mut PageBuilder) -> Option<()> {
        let (index, after) = (&self.tenant.index, page.after().to_owned());
        if let Some(name) = name {
            for (value, pair) in index.values(name, &after) {
                if self.has_any(once(pair))? && !page.add(value) {
                    break;
                }
            }
        } else {
            for (name, pairs) in index.names(&after) {
                if self.has_any(pairs)? && !page.add(name) {
                    break;
                }
            }
        }
        Some(())
    }

    /// Returns whether any series with one of the given pairs has samples in the range. Checks the
    /// newest series of each pair first.
    fn has_any(&mut self, pairs: impl Iterator<Item = PairId>) -> Option<bool> {
        for series in pairs.filter_map(|pair| self.tenant.index.postings(pair)) {
            for reference in once(series.last()).chain(series.iter()) {
                let series = self.tenant.series.get(reference);
                if series.is_some_and(|series| overlaps(self.state, series, &self.range)) {
                    return Some(true);
                }
                self.misses = self.misses.checked_sub(1)?;
            }
        }
        Some(false)
    }
}
