//! Cardinality statistics of a tenant's recent series: totals and the most common label names and
//! values.
//!
//! The statistics are computed in small steps, so that writers are not blocked. Each step holds the
//! state lock for one label or a few series. Only label names and the top entries are copied from
//! the index.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use parking_lot::RwLock;
use varve_model::{METRIC_NAME, TenantId};
use varve_wire::v1::{Cardinality, NamedCount};

use crate::series::map::PAGES_PER_LOCK;
use crate::state::State;

/// The names with the highest counts seen so far. On a tie, the name that was seen first is kept.
struct TopK {
    capacity: usize,
    /// Min-heap of the current top entries.
    heap: BinaryHeap<(Reverse<u64>, String)>,
}

impl TopK {
    fn new(capacity: usize) -> Self {
        Self { capacity, heap: BinaryHeap::new() }
    }

    fn add(&mut self, count: u64, name: impl FnOnce() -> String) {
        if self.heap.len() >= self.capacity {
            if self.heap.peek().is_none_or(|(lowest, _)| count <= lowest.0) {
                return;
            }
            self.heap.pop();
        }
        self.heap.push((Reverse(count), name()));
    }

    /// Returns the entries, highest count first.
    fn finish(self) -> Vec<NamedCount> {
        let sorted = self.heap.into_sorted_vec().into_iter();
        sorted.map(|(count, name)| NamedCount { name, count: count.0 }).collect()
    }
}

/// Computes a tenant's cardinality statistics, with at most `limit` entries per list.
pub(crate) fn count(state: &RwLock<State>, tenant: &TenantId, limit: usize) -> Cardinality {
    let mut out = Cardinality::default();
    let [mut metrics, mut values, mut memory, mut pairs] = [(); 4].map(|()| TopK::new(limit));
    let (names, pages) = {
        let state = state.read();
        let Some(tenant) = state.tenants.get(tenant) else { return out };
        out.series = tenant.series.len() as u64;
        let names: Vec<String> = tenant.index.names("").map(|(name, _)| name.to_owned()).collect();
        (names, tenant.series.pages())
    };
    for name in names {
        let state = state.read();
        let Some(tenant) = state.tenants.get(tenant) else { continue };
        let (mut distinct, mut bytes) = (0, 0);
        for usage in tenant.index.usage(&name) {
            distinct += 1;
            bytes += usage.memory as u64;
            pairs.add(usage.series as u64, || format!("{name}={}", usage.value));
            if name == METRIC_NAME {
                metrics.add(usage.series as u64, || usage.value.to_owned());
            }
        }
        out.label_pairs += distinct;
        values.add(distinct, || name.clone());
        memory.add(bytes, || name.clone());
    }
    for pages in pages.chunks(PAGES_PER_LOCK) {
        let state = state.read();
        let Some(tenant) = state.tenants.get(tenant) else { continue };
        for (first, last) in
            tenant.series.in_pages(pages).flat_map(|s| s.sample_spans(&state.files))
        {
            out.chunks += 1;
            out.min_time = Some(out.min_time.map_or(first, |min| min.min(first)));
            out.max_time = out.max_time.max(Some(last));
        }
    }
    out.series_by_metric = metrics.finish();
    out.values_by_label = values.finish();
    out.memory_by_label = memory.finish();
    out.series_by_pair = pairs.finish();
    out
}

/// Counts the active series of each tenant that has at least `min_series` series. A series is active if
/// its newest sample is within `within_ms` of the tenant's newest sample.
pub(crate) fn active(
    state: &RwLock<State>,
    min_series: usize,
    within_ms: i64,
) -> BTreeMap<TenantId, u64> {
    let large: Vec<_> = {
        let state = state.read();
        let large = state.tenants.iter().filter(|(_, tenant)| tenant.series.len() >= min_series);
        large.map(|(id, t)| (id.clone(), t.max_time, t.series.pages())).collect()
    };
    let count = |(id, newest, pages): (TenantId, i64, Vec<_>)| {
        let since = newest.saturating_sub(within_ms);
        let count_pages = |pages: &[_]| {
            let state = state.read();
            let series = state.tenants.get(&id).map(|tenant| tenant.series.in_pages(pages));
            series.into_iter().flatten().filter(|series| series.newest > since).count() as u64
        };
        let count = pages.chunks(PAGES_PER_LOCK).map(count_pages).sum();
        (id, count)
    };
    large.into_iter().map(count).collect()
}
