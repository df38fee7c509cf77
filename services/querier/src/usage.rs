//! Storage usage grouped by the values of a label, compared with an earlier time range.

use std::cmp::Reverse;

use varve_model::{Error, METRIC_NAME, TenantId};
use varve_query::Usage;
use varve_service::{QueryResponse, StorageUsage, UsageQuery, ValueUsage};

use crate::Service;
use crate::sources::with_coverage;

impl Service {
    pub(crate) async fn storage_usage(
        &self,
        tenant: TenantId,
        query: UsageQuery,
    ) -> Result<QueryResponse<StorageUsage>, Error> {
        let UsageQuery { matchers, by, range, before, limit } = query;
        let session = self.reader.session(tenant.clone());
        let now = session.usage(&matchers, range, &by).await?;
        let before = session.usage(&matchers, before, &by).await?;
        let (count, mut total) = (now.by_value.len(), ValueUsage::default());
        for estimate in now.by_value.values() {
            total.series += estimate.series;
            total.samples += estimate.samples;
            total.bytes += estimate.bytes;
        }
        total.series_before = before.by_value.values().map(|estimate| estimate.series).sum();
        let mut values = top_values(&now, limit);
        for entry in &mut values {
            entry.series_before =
                before.by_value.get(&entry.value).map_or(0, |earlier| earlier.series);
            if by == METRIC_NAME {
                entry.last_queried = self.last_queried.get(&tenant, &entry.value);
            }
        }
        let queries_tracked_since = self.last_queried.since();
        Ok(with_coverage(&session, StorageUsage { total, count, values, queries_tracked_since }))
    }
}

/// Returns the `limit` label values with the most series.
fn top_values(usage: &Usage, limit: usize) -> Vec<ValueUsage> {
    let mut all: Vec<_> = usage.by_value.iter().collect();
    all.sort_unstable_by_key(|(value, entry)| (Reverse(entry.series), *value));
    all.truncate(limit);
    let to_usage = |(value, entry): (&String, &varve_query::Estimate)| ValueUsage {
        value: value.clone(),
        series: entry.series,
        samples: entry.samples,
        bytes: entry.bytes,
        ..ValueUsage::default()
    };
    all.into_iter().map(to_usage).collect()
}
