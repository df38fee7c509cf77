//! Detects series collisions, which occur when Prometheus servers of different clusters write to
//! the same series because no label distinguishes them. The check runs after each seal.
//!
//! Collisions are easy to cause: a default kube-prometheus-stack sets no `cluster` label and uses
//! the same server names everywhere.
//!
//! The check uses `process_start_time_seconds`. A start time is constant until the process restarts
//! and never reverts, so a value that reappears must come from a second process.

use std::sync::Arc;

use varve_head::Partition;
use varve_model::date::CivilTime;
use varve_model::{Labels, METRIC_NAME, MatchOp, Matcher, TenantId, TimeRange, is_stale};

use crate::Ingester;
use crate::error::Result;
use crate::hosted::HostedReplica;
use crate::scope::blocking;

/// The metric used to detect collisions. All Prometheus client libraries export it.
const START_TIME: &str = "process_start_time_seconds";
/// How far back samples are checked, in milliseconds.
const LOOKBACK_MS: i64 = 15 * 60_000;
/// Minimum difference in seconds for two start times to count as different processes. The start
/// time of a single process is computed from clocks and may drift slightly.
const MIN_START_GAP_SECONDS: f64 = 60.0;

/// A series and the start times of two processes that write to it.
struct Collision {
    tenant: TenantId,
    labels: Labels,
    started: [f64; 2],
}

impl Ingester {
    /// Counts the colliding series in a partition and logs one example.
    pub(crate) async fn report_collisions(&self, hosted: &HostedReplica) {
        let partition = Arc::clone(&hosted.partition);
        let collisions = match blocking("series collision check", move || find(&partition)).await {
            Ok(collisions) => collisions,
            Err(error) => {
                return tracing::warn!(partition = hosted.id, %error, "failed to check for series collisions");
            }
        };
        self.metrics.colliding_series.inc_by(collisions.len() as u64);
        if let Some(Collision { tenant, labels, started }) = collisions.first() {
            let [one, other] = started.map(|seconds| CivilTime::from_unix(seconds as i64));
            tracing::warn!(
                %tenant,
                series = collisions.len(),
                "Prometheus servers of different clusters are writing to the same series, and \
                 queries cannot separate their samples: {labels} has samples from one process \
                 started at {one}Z and another started at {other}Z. Add an external label, such \
                 as `cluster`, to the servers of each cluster"
            );
        }
    }
}

fn find(partition: &Partition) -> Result<Vec<Collision>> {
    let matcher = Matcher::new(MatchOp::Equal, METRIC_NAME, START_TIME).map(|m| [m]);
    let Ok(matchers) = matcher else { return Ok(Vec::new()) };
    let mut collisions = Vec::new();
    for (tenant, stats) in partition.stats().tenants {
        let Some(newest) = stats.max_time else { continue };
        let range = TimeRange::new(newest.saturating_sub(LOOKBACK_MS), newest);
        for series in partition.select(&tenant, &matchers, range) {
            let series = series?;
            let (floats, _) = series.decode(range)?;
            if let Some(started) = alternating_start_times(&floats.values) {
                collisions.push(Collision {
                    tenant: tenant.clone(),
                    labels: series.labels,
                    started,
                });
            }
        }
    }
    Ok(collisions)
}

/// Returns two different start times if `values` changes from the first to the second and back.
fn alternating_start_times(values: &[f64]) -> Option<[f64; 2]> {
    let (mut before, mut last) = (f64::NAN, f64::NAN);
    for value in values.iter().copied().filter(|value| !is_stale(*value)) {
        if (value - last).abs() < MIN_START_GAP_SECONDS {
            continue;
        }
        if (value - before).abs() < MIN_START_GAP_SECONDS {
            return Some([before, last]);
        }
        (before, last) = (last, value);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reappearing_start_time_indicates_a_second_process() {
        let one = 1_700_000_000.0;
        let (second, third) = (one + 500.0, one + 900.0);
        for (values, expected) in [
            (vec![], None),
            (vec![one, one, one + 1.0, one], None),
            (vec![one, second, second, third], None),
            (vec![one, second, one], Some([one, second])),
            (vec![third, one, varve_model::stale_nan(), second, one], Some([one, second])),
        ] {
            assert_eq!(alternating_start_times(&values), expected, "{values:?}");
        }
    }
}
