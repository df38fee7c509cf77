//! Determines whether a label value identifies a sender or comes from an exporter.
//!
//! Prometheus does not replace a label that an exporter has set, so the series of an Elasticsearch
//! exporter keep their own `cluster` label. The `up` series of the same target is created by
//! Prometheus, and has the external label instead.
//!
//! Two clusters can have targets with the same name, and one of them may drop `up`. An exporter sets
//! its label on all series of a metric. A metric that also exists with the value of the `up` series
//! therefore comes from two clusters.

use std::collections::BTreeMap;

use futures::StreamExt;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use varve_model::{Error, Labels, METRIC_NAME, MatchOp, Matcher, TenantId, TimeRange};

use crate::{ClusterOptions, Querier, SeriesQuery};

/// Maximum number of series from which targets are taken.
const SAMPLED_SERIES: usize = 32;
/// Maximum number of targets whose `up` series is looked up.
const SAMPLED_TARGETS: usize = 4;
/// Extension of the time range in which a target's `up` series is looked up. Series lists match
/// ranges only approximately, so `up` can leave a range before the target's other series do.
const TARGET_LOOKBACK_MS: i64 = 86_400_000;

/// The origin of a label value. The serialized names are stored in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LabelOrigin {
    /// An `up` series has the value, so it is an external label or a target label.
    Scraper,
    /// The series with the value come from targets whose `up` series do not have it.
    Exporter,
    /// The series with the value have no `up` series. This is normal for OTLP.
    Unscraped,
}

/// Returns the origin of `label="value"` in the series that also match `filter`, or `None` if no
/// such series exists in `range`. Reads the labels of a few series, and no samples. Skips the
/// federated clusters that are unreachable.
///
/// # Errors
/// Fails if the series cannot be listed.
pub fn label_origin<'a>(
    querier: &'a dyn Querier,
    tenant: &'a TenantId,
    (label, value): (&'a str, &'a str),
    filter: &'a [Matcher],
    range: TimeRange,
) -> BoxFuture<'a, Result<Option<LabelOrigin>, Error>> {
    Box::pin(async move {
        let is_not = |name, value| {
            Matcher::new(MatchOp::NotEqual, name, value).map_err(|e| Error::invalid(e.to_string()))
        };
        let with_value =
            |more: &[Matcher]| [&[Matcher::equal(label, value)][..], filter, more].concat();
        let up = Matcher::equal(METRIC_NAME, "up");
        let selector = with_value(std::slice::from_ref(&up));
        if !list(querier, tenant, selector, range, 1).await?.is_empty() {
            return Ok(Some(LabelOrigin::Scraper));
        }
        let mut series = Vec::new();
        // Prefer the series that identify their target most precisely.
        for more in [vec![is_not("instance", "")?], vec![is_not("job", "")?], Vec::new()] {
            if series.is_empty() {
                series = list(querier, tenant, with_value(&more), range, SAMPLED_SERIES).await?;
            }
        }
        if series.is_empty() {
            return Ok(None);
        }
        let names = ["job", "instance", "prometheus"];
        let targets: BTreeMap<_, _> =
            series.iter().map(|s| (names.map(|name| s.get(name)), s.get(METRIC_NAME))).collect();
        let range = TimeRange { start: range.start.saturating_sub(TARGET_LOOKBACK_MS), ..range };
        for (target @ [job, instance, _], metric) in targets.into_iter().take(SAMPLED_TARGETS) {
            let of_target = |more: [Matcher; 2]| {
                let target =
                    names.iter().zip(target).map(|(name, value)| Matcher::equal(name, value));
                list(querier, tenant, target.chain(more).collect(), range, 1)
            };
            let has_target = !job.is_empty() || !instance.is_empty();
            let up_series = of_target([up.clone(), is_not(label, value)?]).await?;
            let Some(up_series) = up_series.first().filter(|_| has_target) else {
                return Ok(Some(LabelOrigin::Unscraped));
            };
            let same_metric =
                [Matcher::equal(METRIC_NAME, metric), Matcher::equal(label, up_series.get(label))];
            if !of_target(same_metric).await?.is_empty() {
                return Ok(Some(LabelOrigin::Unscraped));
            }
        }
        Ok(Some(LabelOrigin::Exporter))
    })
}

/// Returns about `limit` of the series that match `selector`.
async fn list(
    querier: &dyn Querier,
    tenant: &TenantId,
    selector: Vec<Matcher>,
    range: TimeRange,
    limit: usize,
) -> Result<Vec<Labels>, Error> {
    let (selectors, range) = (vec![selector], Some(range));
    let clusters = ClusterOptions { partial_response: Some(true), ..ClusterOptions::default() };
    let query = SeriesQuery { selectors, range, limit, clusters };
    let mut batches = querier.series(tenant.clone(), query).await?.value;
    let mut series = Vec::new();
    while series.len() < limit
        && let Some(batch) = batches.next().await
    {
        series.extend(batch?.0);
    }
    Ok(series)
}
