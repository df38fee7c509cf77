//! Cardinality statistics of a tenant's recent series, merged across partitions.
//!
//! Series counts are summed if the partitions have disjoint hash ranges. After a split, a series
//! may be in two partitions. The total and the counts by metric are then computed from the hashes
//! of the series, and the counts by label pair are upper bounds.
//!
//! A label value may occur in several partitions, so counts of distinct values cannot be summed.
//! The maximum over the partitions is reported instead, which is a lower bound. All statistics are
//! exact if the tenant writes to a single partition, which is the default.

use std::collections::HashMap;
use std::sync::Arc;

use varve_model::{Error, HashRange, TimeRange};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_wire::v1::{Cardinality, CardinalityRequest, CardinalityResponse, NamedCount};

use crate::Session;
use crate::fan_out::{SourceCall, SourceResponse};
use crate::peer::Peer;
use crate::usage::are_disjoint;

/// Minimum number of entries requested from each partition. Requesting more than the caller's limit
/// helps to find entries that rank high in total but not in any single partition.
const MIN_ENTRIES_PER_PARTITION: usize = 1000;
/// Approximate memory size of one entry in a statistics list, in bytes.
const ENTRY_BYTES: usize = 96;
/// Approximate maximum number of series hashes that are compared at a time.
const HASHES_PER_PASS: u64 = 1 << 21;

impl Session {
    /// Returns cardinality statistics of the recent series, with at most `limit` entries per list.
    ///
    /// # Errors
    /// Fails if an ingester is unavailable.
    pub async fn cardinality(self: &Arc<Self>, limit: usize) -> Result<Cardinality, Error> {
        let budget: Arc<dyn MemoryBudget> = self.budget();
        let partition_limit = limit.max(MIN_ENTRIES_PER_PARTITION) as u64;
        let call: SourceCall<CardinalityResponse> =
            Arc::new(move |Peer { mut client, .. }, scope| {
                let request = CardinalityRequest { scope: Some(scope), limit: partition_limit };
                Box::pin(async move {
                    let failed = |s| varve_wire::status::error("cardinality", &s);
                    let response = client.cardinality(request).await.map_err(failed)?.into_inner();
                    Ok(SourceResponse { released_at: 0, value: response })
                })
            });
        let parts = self.query_heads(0, TimeRange::ALL, &call).await?;
        let is_disjoint = are_disjoint(parts.iter().flat_map(|p| &p.value.hash_ranges));
        let parts: Vec<Cardinality> = parts.into_iter().flat_map(|p| p.value.partitions).collect();
        let entries = parts.iter().map(entries).sum::<usize>();
        let _charge = Reservation::new(&budget, entries * ENTRY_BYTES)?;
        let mut merged = merge(parts, limit);
        if !is_disjoint {
            self.recount_series(&mut merged, limit).await?;
        }
        Ok(merged)
    }

    /// Replaces the total and the counts by metric with counts of distinct series.
    async fn recount_series(
        self: &Arc<Self>,
        merged: &mut Cardinality,
        limit: usize,
    ) -> Result<(), Error> {
        let budget: Arc<dyn MemoryBudget> = self.budget();
        let mut charge = Reservation::new(&budget, 0)?;
        let passes = merged.series.div_ceil(HASHES_PER_PASS).next_power_of_two();
        let mut metrics: HashMap<String, u64> = HashMap::new();
        for hashes in HashRange::ALL.split(passes.ilog2()) {
            for (name, estimate) in self.distinct_head_series(hashes).await?.by_value {
                if !metrics.contains_key(&name) {
                    charge.grow(ENTRY_BYTES + name.len())?;
                }
                *metrics.entry(name).or_default() += estimate.series;
            }
        }
        merged.series = metrics.values().sum();
        metrics.remove("");
        merged.series_by_metric = highest(metrics, limit);
        Ok(())
    }
}

fn entries(of: &Cardinality) -> usize {
    let lists =
        [&of.series_by_metric, &of.values_by_label, &of.memory_by_label, &of.series_by_pair];
    lists.iter().map(|list| list.len()).sum()
}

fn merge(parts: Vec<Cardinality>, limit: usize) -> Cardinality {
    let mut out = Cardinality::default();
    let [mut metrics, mut values, mut memory, mut pairs] = [(); 4].map(|()| HashMap::new());
    for part in parts {
        out.series += part.series;
        out.label_pairs = out.label_pairs.max(part.label_pairs);
        out.chunks += part.chunks;
        out.min_time = out.min_time.into_iter().chain(part.min_time).min();
        out.max_time = out.max_time.max(part.max_time);
        let lists = [
            (&mut metrics, part.series_by_metric, u64::saturating_add as fn(u64, u64) -> u64),
            (&mut values, part.values_by_label, u64::max),
            (&mut memory, part.memory_by_label, u64::saturating_add),
            (&mut pairs, part.series_by_pair, u64::saturating_add),
        ];
        for (all, list, join) in lists {
            for NamedCount { name, count } in list {
                let sum: &mut u64 = all.entry(name).or_default();
                *sum = join(*sum, count);
            }
        }
    }
    out.series_by_metric = highest(metrics, limit);
    out.values_by_label = highest(values, limit);
    out.memory_by_label = highest(memory, limit);
    out.series_by_pair = highest(pairs, limit);
    out
}

/// Returns the `limit` entries with the highest counts, highest first.
fn highest(all: HashMap<String, u64>, limit: usize) -> Vec<NamedCount> {
    let mut all: Vec<_> = all.into_iter().map(|(name, count)| NamedCount { name, count }).collect();
    all.sort_unstable_by(|a, b| b.count.cmp(&a.count).then_with(|| a.name.cmp(&b.name)));
    all.truncate(limit);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(counts: &[(&str, u64)]) -> Vec<NamedCount> {
        counts
            .iter()
            .map(|(name, count)| NamedCount { name: (*name).to_owned(), count: *count })
            .collect()
    }

    #[test]
    fn merge_sums_series_and_takes_maximum_of_distinct_values() {
        let part = |min, series, label_pairs, counts: &[(&str, u64)]| Cardinality {
            series,
            label_pairs,
            chunks: 2 * series,
            min_time: Some(min),
            max_time: Some(min + 10),
            series_by_metric: list(counts),
            values_by_label: list(counts),
            memory_by_label: list(counts),
            series_by_pair: list(counts),
        };
        let parts = vec![
            part(5, 10, 7, &[("a", 6), ("b", 4)]),
            Cardinality::default(),
            part(3, 9, 8, &[("c", 5), ("b", 4)]),
        ];
        let sums = list(&[("b", 8), ("a", 6)]);
        let want = Cardinality {
            series: 19,
            label_pairs: 8,
            chunks: 38,
            min_time: Some(3),
            max_time: Some(15),
            series_by_metric: sums.clone(),
            values_by_label: list(&[("a", 6), ("c", 5)]),
            memory_by_label: sums.clone(),
            series_by_pair: sums,
        };
        assert_eq!(merge(parts, 2), want);
    }
}
