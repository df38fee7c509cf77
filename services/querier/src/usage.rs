//! Storage usage grouped by the values of a label, compared with an earlier time range.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use futures::{StreamExt, stream};
use tokio::sync::mpsc;
use varve_model::{Error, METRIC_NAME, MatchOp, Matcher, TenantId, TimeRange};
use varve_query::{Session, Usage};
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
        }
        let mut warning = None;
        let mut queries_tracked_since = None;
        if by == METRIC_NAME {
            match self.last_queried.read(&tenant).await {
                Ok(log) => {
                    set_last_queried(&mut values, &log, &session, range).await?;
                    queries_tracked_since = Some(log.complete_since());
                }
                Err(error) => warning = Some(format!("failed to read query times: {error}")),
            }
        }
        let usage = StorageUsage { total, count, values, queries_tracked_since };
        let mut response = with_coverage(&session, usage);
        response.warnings.extend(warning);
        Ok(response)
    }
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
            [m, ..] if m.name() != METRIC_NAME && lookups < MAX_INDEX_LOOKUPS => {
                lookups += 1;
                metric_names(session, matchers, range).await?
            }
            _ => {
                let matches = |name: &str| {
                    matchers.iter().all(|m| m.name() != METRIC_NAME || m.matches(name))
                };
                // Many regular expressions over many names must not block other tasks.
                tokio::task::yield_now().await;
                remaining.keys().filter(|name| matches(name)).map(|&name| name.into()).collect()
            }
        };
        for last_queried in selected.iter().filter_map(|name| remaining.remove(name.as_str())) {
            *last_queried = Some(time);
        }
    }
    Ok(())
}

/// Returns the metric names of the matching series.
async fn metric_names(
    session: &Arc<Session>,
    matchers: Vec<Matcher>,
    range: TimeRange,
) -> Result<Vec<String>, Error> {
    let (sender, mut receiver) = mpsc::channel(1);
    let read =
        async move { session.label_values(METRIC_NAME, &[matchers], range, 0, &sender).await };
    let names = stream::poll_fn(|context| receiver.poll_recv(context));
    let names = names.map(|(page, _reservation)| page).concat();
    let (result, names) = tokio::join!(read, names);
    result.map(|()| names)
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
