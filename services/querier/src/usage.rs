//! Storage usage grouped by the values of a label, compared with an earlier time range.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use tokio::sync::mpsc;
use varve_model::{Error, METRIC_NAME, MatchOp, Matcher, TenantId, TimeRange};
use varve_promql::source::Reservation;
use varve_query::{Session, Usage};
use varve_runtime::TimeSlice;
use varve_service::{QueryResponse, StorageUsage, UsageQuery, ValueUsage};

use crate::Service;
use crate::last_queried::SelectorLog;
use crate::sources::with_coverage;

/// Maximum number of selectors without a metric name whose metrics are looked up in the index. Any
/// further such selector counts for all metrics.
const MAX_INDEX_LOOKUPS: usize = 20;

impl Service {
    pub(crate) async fn storage_usage(
        &self,
        tenant: TenantId,
        query: UsageQuery,
    ) -> Result<QueryResponse<StorageUsage>, Error> {
        let session = self.reader.session(tenant.clone());
        let now = session.usage(&query.matchers, query.range, &query.by).await?;
        let before = session.usage(&query.matchers, query.before, &query.by).await?;
        let mut usage = summarize(&now, &before, query.limit);
        let mut warning = None;
        if query.by == METRIC_NAME {
            match self.last_queried.read(&tenant).await {
                Ok(log) => {
                    set_last_queried(&mut usage.values, &log, &session, query.range).await?;
                    usage.queries_tracked_since = Some(log.complete_since());
                }
                Err(error) => warning = Some(format!("failed to read query times: {error}")),
            }
        }
        let mut response = with_coverage(&session, usage);
        response.warnings.extend(warning);
        Ok(response)
    }
}

/// Returns the totals and the `limit` label values with the most series, without query times.
pub(crate) fn summarize(now: &Usage, before: &Usage, limit: usize) -> StorageUsage {
    let mut total = ValueUsage::default();
    for estimate in now.by_value.values() {
        total.series += estimate.series;
        total.samples += estimate.samples;
        total.bytes += estimate.bytes;
    }
    total.series_before = before.by_value.values().map(|estimate| estimate.series).sum();
    let mut values = top_values(now, limit);
    for entry in &mut values {
        entry.series_before = before.by_value.get(&entry.value).map_or(0, |earlier| earlier.series);
    }
    StorageUsage { total, count: now.by_value.len(), values, queries_tracked_since: None }
}

/// Sets the time of each metric's last query from the selectors in `log`.
async fn set_last_queried(
    metrics: &mut [ValueUsage],
    log: &SelectorLog,
    session: &Arc<Session>,
    range: TimeRange,
) -> Result<(), Error> {
    let mut remaining: HashMap<&str, &mut Option<i64>> =
        metrics.iter_mut().map(|metric| (&*metric.value, &mut metric.last_queried)).collect();
    let mut lookups = 0;
    for (matchers, time) in log.selectors() {
        let selected: Vec<String> = match &matchers[..] {
            _ if remaining.is_empty() => break,
            [m] if m.name() == METRIC_NAME && m.op() == MatchOp::Equal => vec![m.value().into()],
            _ if needs_index(&matchers) && lookups < MAX_INDEX_LOOKUPS => {
                lookups += 1;
                label_values(session, METRIC_NAME, matchers, range, 0).await?.0
            }
            _ => {
                let names: Vec<&str> = remaining.keys().copied().collect();
                matching_names(matchers, names).await.into_iter().map(Into::into).collect()
            }
        };
        for last_queried in selected.iter().filter_map(|name| remaining.remove(name.as_str())) {
            *last_queried = Some(time);
        }
    }
    Ok(())
}

/// Returns the `names` that satisfy the matchers on the metric name, without blocking other tasks.
pub(crate) async fn matching_names(mut matchers: Vec<Matcher>, names: Vec<&str>) -> Vec<&str> {
    matchers.retain(|matcher| matcher.name() == METRIC_NAME);
    // The caller may check many selectors in a row.
    tokio::task::yield_now().await;
    let (mut matching, mut slice) = (Vec::new(), TimeSlice::default());
    for name in names {
        if slice.run(Matcher::all_in_steps(&matchers, |_| name)).await {
            matching.push(name);
        }
    }
    matching
}

/// Returns whether the metrics of a selector depend on other labels than the metric name.
pub(crate) fn needs_index(matchers: &[Matcher]) -> bool {
    matchers.iter().any(|matcher| matcher.name() != METRIC_NAME)
}

/// Returns the sorted values of `label` in the matching series, and the reservations for their
/// memory. A `limit` of 0 returns all values.
pub(crate) async fn label_values(
    session: &Arc<Session>,
    label: &str,
    matchers: Vec<Matcher>,
    range: TimeRange,
    limit: usize,
) -> Result<(Vec<String>, Vec<Reservation>), Error> {
    let (sender, mut receiver) = mpsc::channel(1);
    let read = async move { session.label_values(label, &[matchers], range, limit, &sender).await };
    let collect = async {
        let (mut values, mut reservations) = (Vec::new(), Vec::new());
        while let Some((page, reservation)) = receiver.recv().await {
            values.extend(page);
            reservations.push(reservation);
        }
        (values, reservations)
    };
    let (result, values) = tokio::join!(read, collect);
    result.map(|()| values)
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
