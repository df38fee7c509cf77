//! Reads the label sets of matching series in small groups, called slices.
//!
//! The reader keeps only the series references. It looks up the labels of each slice on demand
//! under a short lock, so a slow reader blocks no writer.
//!
//! The head may drop a shipped series before its slice is read. Each slice therefore reports a
//! catalog version whose blocks contain all dropped series, so that the caller can read them from
//! there.

use std::sync::Arc;

use varve_model::{Labels, TenantId, TimeRange};

use crate::HeadResult;
use crate::index::dictionary::{Dictionary, Pairs};
use crate::partition::task::Shared;
use crate::read::overlaps;
use crate::series::Series;
use crate::state::State;

/// Number of series whose labels are looked up per lock acquisition. Tests use a smaller value.
const SLICE: usize = if cfg!(test) { 2 } else { 2048 };
/// Size of the label sets at which an item ends before its slice does, in bytes.
const MAX_ITEM_BYTES: usize = 1 << 20;

/// An iterator over the label sets of matching series. Each item is a slice or a part of
/// a slice, and there is always at least one item.
pub struct LabelSets {
    shared: Arc<Shared>,
    tenant: TenantId,
    range: TimeRange,
    references: Vec<u64>,
    /// Number of references already read. `None` before the first slice.
    done: Option<usize>,
    /// The series of the last slice that no item has returned yet, and their dictionary.
    unreturned: (std::vec::IntoIter<Pairs>, Dictionary),
    released_at: u64,
}

impl LabelSets {
    /// Creates an iterator over the series with the given sorted references.
    pub(crate) fn new(
        shared: Arc<Shared>,
        tenant: &TenantId,
        references: Vec<u64>,
        range: TimeRange,
    ) -> Self {
        let (tenant, unreturned) = (tenant.clone(), Default::default());
        Self { shared, tenant, range, references, done: None, unreturned, released_at: 0 }
    }

    /// Calls `visit` with the next slice of series, including series that have no samples in the
    /// range. The state lock is held during the call.
    ///
    /// Returns the highest catalog version that contains samples that the head has dropped (the
    /// tenant's `released_at`), or `None` after the last slice.
    pub(crate) fn read(
        &mut self,
        visit: impl FnOnce(&State, &Dictionary, &[&Series]),
    ) -> Option<u64> {
        let left = &self.references[self.done.unwrap_or(0)..];
        if left.is_empty() && self.done.is_some() {
            return None;
        }
        let slice = &left[..left.len().min(SLICE)];
        self.done = Some(self.done.unwrap_or(0) + slice.len());
        let state = self.shared.state.read();
        let Some(tenant) = state.tenants.get(&self.tenant) else { return Some(0) };
        let mut series = Vec::with_capacity(slice.len());
        series.extend(tenant.series.get_all(slice));
        visit(&state, tenant.index.dictionary(), &series);
        Some(tenant.released_at)
    }
}

impl Iterator for LabelSets {
    type Item = HeadResult<Labels>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.unreturned.0.len() == 0 {
            let (mut slice, range) = (Default::default(), self.range);
            self.released_at = self.read(|state, dictionary, series| {
                let series = series.iter().filter(|one| overlaps(state, one, &range));
                let pairs: Vec<_> = series.map(|one| one.record.pairs()).collect();
                slice = (pairs.into_iter(), dictionary.clone());
            })?;
            self.unreturned = slice;
        }
        let ((series, dictionary), mut values, mut bytes) = (&mut self.unreturned, Vec::new(), 0);
        while bytes < MAX_ITEM_BYTES
            && let Some(pairs) = series.next()
        {
            let labels = dictionary.labels(&pairs);
            bytes += labels.memory();
            values.push(labels);
        }
        Some(HeadResult { released_at: self.released_at, values })
    }
}
