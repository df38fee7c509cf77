//! Cardinality statistics of a tenant's recent series: totals and the most common label names and
//! values.
//!
//! The statistics are computed in small steps, so that writers are not blocked. Each step holds the
//! state lock for a few label values or series. Only the top entries are copied from the index.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use parking_lot::RwLock;
use varve_model::{METRIC_NAME, TenantId};
use varve_wire::v1::{Cardinality, NamedCount};

use crate::Result;
use crate::read::tenant_reader::{ITEMS_PER_READ, TenantReader};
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
pub(crate) fn count(reader: &mut TenantReader<'_>, limit: usize) -> Result<Cardinality> {
    let mut out = Cardinality::default();
    let [mut metrics, mut values, mut memory, mut pairs] = [(); 4].map(|()| TopK::new(limit));
    let (series, pages) = reader.read(|_, t, _| (t.series.len() as u64, t.series.pages()))?;
    out.series = series;
    let mut name: Arc<str> = Arc::default();
    while let Some(next) =
        reader.read(|_, t, _| t.index.names(&name).next().map(|(next, _)| Arc::clone(next)))?
    {
        name = next;
        let (mut distinct, mut bytes, mut cursor) = (0, 0, Some(Arc::<str>::default()));
        while let Some(after) = cursor {
            cursor = reader.read(|_, tenant, _| {
                let mut last = None;
                for usage in tenant.index.usage(&name, &after).take(ITEMS_PER_READ) {
                    distinct += 1;
                    bytes += usage.memory as u64;
                    pairs.add(usage.series as u64, || format!("{name}={}", usage.value));
                    if *name == *METRIC_NAME {
                        metrics.add(usage.series as u64, || usage.value.to_string());
                    }
                    last = Some(usage.value);
                }
                last.cloned()
            })?;
        }
        out.label_pairs += distinct;
        values.add(distinct, || name.to_string());
        memory.add(bytes, || name.to_string());
    }
    for pages in pages.chunks(PAGES_PER_LOCK) {
        reader.read(|state, tenant, _| {
            for (first, last) in
                tenant.series.in_pages(pages).flat_map(|s| s.sample_spans(&state.files))
            {
                out.chunks += 1;
                out.min_time = Some(out.min_time.map_or(first, |min| min.min(first)));
                out.max_time = out.max_time.max(Some(last));
            }
        })?;
    }
    reader.unlock();
    out.series_by_metric = metrics.finish();
    out.values_by_label = values.finish();
    out.memory_by_label = memory.finish();
    out.series_by_pair = pairs.finish();
    Ok(out)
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
