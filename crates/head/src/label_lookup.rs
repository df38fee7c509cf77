//! Lists the label names and values of series that may have samples in a time range.
//!
//! Without matchers, the results come from the index. For each label pair, the lookup checks the
//! pair's series until it finds one with samples in the range. This usually takes only a few
//! checks.
//!
//! With matchers, or if too many checks fail, the lookup scans all matching series instead, a
//! limited number at a time. Both methods hold the state lock only briefly.

use std::iter::once;
use std::sync::Arc;

use varve_model::{HashRange, Matcher, PageBuilder, TenantId, TimeRange};

use crate::dictionary::PairId;
use crate::label_sets::LabelSets;
use crate::read::overlaps;
use crate::state::State;
use crate::task::Shared;
use crate::tenant::Tenant;

/// Maximum number of series without samples in the range that an index lookup checks before it
/// falls back to a scan. Tests use a smaller value.
const MAX_MISSES: usize = if cfg!(test) { 3 } else { 1 << 14 };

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
) -> u64 {
    if matchers.is_empty() {
        let state = &*shared.state.read();
        let Some(tenant) = state.tenants.get(tenant) else { return 0 };
        if (Lookup { state, tenant, range, misses: MAX_MISSES }).list(name, page).is_some() {
            return tenant.released_at;
        }
    }
    let mut slices = LabelSets::new(Arc::clone(shared), tenant, matchers, range, HashRange::ALL);
    let mut slice = || {
        slices.read(|dictionary, series| {
            // The lock is released between slices, and a pair ID can then be reused for another
            // pair. Each slice therefore needs its own set of seen IDs.
            let mut seen = vec![0_u64; dictionary.len().div_ceil(64)];
            let is_new = |pair: &&PairId| {
                let (word, bit) = (seen.get_mut(**pair as usize / 64), 1 << (**pair % 64));
                word.is_some_and(|word| std::mem::replace(word, *word | bit) & bit == 0)
            };
            let pairs = series.iter().flat_map(|series| series.pairs.iter()).filter(is_new);
            for pair in pairs.filter_map(|pair| dictionary.get(*pair)) {
                match name {
                    None => page.add(&pair.name),
                    Some(name) => *pair.name == *name && page.add(&pair.value),
                };
            }
        })
    };
    std::iter::from_fn(&mut slice).max().unwrap_or(0)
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
