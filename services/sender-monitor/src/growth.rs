//! Detects Prometheus servers whose series count has grown sharply within an hour
//! (`SenderCardinalitySpike`), for example because a new label has one value per request.

use std::collections::BTreeMap;

use futures::future::try_join;
use varve_alerting::alerts::Conditions;
use varve_model::{Error, TenantId};
use varve_promql::value::{InstantSample, Value};
use varve_service::Querier;

use crate::builtin;

pub(crate) const ALERT: &str = "SenderCardinalitySpike";
/// The metric that counts a target's series. It has one series per target, so it is cheap to sum.
const SERIES_METRIC: &str = "scrape_samples_post_metric_relabeling";
/// Minimum ratio of the current series count to the count an hour ago. This ratio prevents alerts
/// for the normal growth of large servers.
const MIN_RATIO: f64 = 1.5;

/// Returns the expression that is displayed for the alert.
pub(crate) fn display_expr(threshold: u64) -> String {
    let sum = format!("sum by (cluster, prometheus) ({SERIES_METRIC}");
    format!("{sum}) - {sum} offset 1h) >= {threshold} and {sum}) >= {MIN_RATIO} * {sum} offset 1h)")
}

/// Returns an alert for each of the tenant's servers whose series count has grown by at least
/// `threshold` and [`MIN_RATIO`] in the last hour.
pub(crate) async fn find(
    querier: &dyn Querier,
    tenant: &TenantId,
    now: i64,
    threshold: u64,
) -> Result<Conditions, Error> {
    let sum = format!("sum by (cluster, prometheus, job) ({SERIES_METRIC}");
    let (current, before) = (format!("{sum})"), format!("{sum} offset 1h)"));
    let current = builtin::query(querier, tenant, &current, now);
    let before = builtin::query(querier, tenant, &before, now);
    let (current, before) = try_join(current, before).await?;
    Ok(compare(&current, &before, threshold as f64))
}

/// The series counts of one server, now and an hour ago.
#[derive(Default)]
struct SeriesCounts<'a> {
    now: f64,
    before: f64,
    growth_by_job: BTreeMap<&'a str, f64>,
}

fn compare(now: &[InstantSample], before: &[InstantSample], threshold: f64) -> Conditions {
    let mut servers: BTreeMap<(&str, &str), SeriesCounts<'_>> = BTreeMap::new();
    for (samples, sign) in [(now, 1.0), (before, -1.0)] {
        for InstantSample { labels, value, .. } in samples {
            let Value::Float(count) = value else { continue };
            let name = (labels.get("cluster"), labels.get("prometheus"));
            let server = servers.entry(name).or_default();
            *(if sign > 0.0 { &mut server.now } else { &mut server.before }) += count;
            *server.growth_by_job.entry(labels.get("job")).or_default() += sign * count;
        }
    }
    let alert = |((cluster, prometheus), counts): ((&str, &str), SeriesCounts<'_>)| {
        let SeriesCounts { now, before, growth_by_job } = counts;
        let growth = now - before;
        // A server that did not exist an hour ago is new rather than growing.
        let is_spike = before > 0.0 && growth >= threshold && now >= MIN_RATIO * before;
        if !is_spike {
            return None;
        }
        let (job, job_growth) = growth_by_job.into_iter().max_by(|a, b| a.1.total_cmp(&b.1))?;
        let summary = format!(
            "The series count of cluster {cluster:?}, prometheus {prometheus:?} grew from {before} \
             to {now} in the last hour. Job {job:?} added {job_growth} series."
        );
        builtin::alert((ALERT, "warning"), (cluster, prometheus), summary, growth.to_string())
    };
    servers.into_iter().filter_map(alert).collect()
}

#[cfg(test)]
mod tests {
    use varve_model::Labels;

    use super::*;

    #[test]
    fn spike_requires_both_absolute_and_relative_growth() {
        let counts = |rows: &[(&str, &str, f64)]| -> Vec<InstantSample> {
            let sample = |(cluster, job, count): &(&str, &str, f64)| {
                let labels = Labels::from_pairs([("cluster", *cluster), ("job", *job)]).unwrap();
                InstantSample { labels, time_ms: 0, value: Value::Float(*count) }
            };
            rows.iter().map(sample).collect()
        };
        let before =
            counts(&[("a", "x", 100.0), ("a", "y", 100.0), ("b", "x", 9e3), ("c", "x", 9.0)]);
        let now = counts(&[
            ("a", "x", 150.0),
            ("a", "y", 3_000.0),
            // These servers must not alert: one is below the ratio, one is below the threshold, and
            // one is new.
            ("b", "x", 13e3),
            ("c", "x", 900.0),
            ("d", "x", 1e6),
        ]);
        let spikes = compare(&now, &before, 1_000.0);
        assert_eq!(spikes.len(), 1, "{spikes:?}");
        let (labels, spike) = spikes.first_key_value().unwrap();
        assert_eq!((labels.get("cluster"), &*spike.value), ("a", "2950"));
        let text = &spike.annotations["summary"];
        assert!(text.contains("from 200 to 3150") && text.contains("Job \"y\" added 2900"));
    }
}
