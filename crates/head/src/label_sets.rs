//! The label sets of the series that match, read in slices.
//!
//! Only references are held. Each slice is spelled out under a short lock when
//! it is asked for, so that a slow reader holds up nobody. A series that leaves
//! before its turn is in blocks of the version that this slice tells.

use std::sync::Arc;

use varve_model::{Labels, Matcher, TenantId, TimeRange};

use crate::HeadAnswer;
use crate::dictionary::Dictionary;
use crate::read::overlaps;
use crate::series::Series;
use crate::task::Shared;

/// Series that are looked at under one lock. (Tests have few.)
const SLICE: usize = if cfg!(test) { 2 } else { 2048 };

/// The answer to a question for series: one slice at least.
pub struct LabelSets {
    shared: Arc<Shared>,
    tenant: TenantId,
    range: TimeRange,
    references: Vec<u64>,
    /// How many of them have had their turn; `None` before the first slice.
    done: Option<usize>,
}

impl LabelSets {
    pub(crate) fn new(
        shared: Arc<Shared>,
        tenant: &TenantId,
        matchers: &[Matcher],
        range: TimeRange,
    ) -> Self {
        let references = {
            let state = shared.state.read();
            let tenant = state.tenants.get(tenant);
            tenant.map(|t| t.index.select(matchers, |r| t.pairs(r))).unwrap_or_default()
        };
        Self { shared, tenant: tenant.clone(), range, references, done: None }
    }

    /// Shows the series of the next slice that may have samples, under the lock. Returns the
    /// seam's version; `None` after the last slice.
    pub(crate) fn read(&mut self, look: impl FnOnce(&Dictionary, &[&Series])) -> Option<u64> {
        let left = &self.references[self.done.unwrap_or(0)..];
        if left.is_empty() && self.done.is_some() {
            return None;
        }
        let slice = &left[..left.len().min(SLICE)];
        self.done = Some(self.done.unwrap_or(0) + slice.len());
        let state = self.shared.state.read();
        let Some(tenant) = state.tenants.get(&self.tenant) else { return Some(0) };
        let series = slice.iter().filter_map(|reference| tenant.series.get(*reference));
        let series: Vec<_> = series.filter(|one| overlaps(&state, one, &self.range)).collect();
        look(tenant.index.dictionary(), &series);
        Some(tenant.released_at)
    }
}

impl Iterator for LabelSets {
    type Item = HeadAnswer<Labels>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut values = Vec::new();
        let released_at = self.read(|dictionary, series| {
            values.extend(series.iter().map(|one| dictionary.labels(&one.pairs)));
        })?;
        Some(HeadAnswer { released_at, values })
    }
}
