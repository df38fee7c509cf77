//! Reports the metrics that have reached their series limit in the cluster status.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use varve_model::TenantId;
use varve_wire::v1::ClusterProblem;

use crate::refusal::Refusals;
use crate::{Distributor, Reason};

/// Time for which a metric is reported after its last refusal. It exceeds common scrape intervals.
const RETENTION: Duration = Duration::from_secs(5 * 60);
/// Maximum number of reported metrics.
const MAX_METRICS: usize = 50;
/// Maximum number of reported metrics of one tenant.
const MAX_METRICS_PER_TENANT: usize = 5;

/// The time of the last refusal, by tenant and by the description of the metric and its limit.
#[derive(Default)]
pub(crate) struct LimitedMetrics(BTreeMap<(TenantId, String), Instant>);

impl LimitedMetrics {
    fn record(&mut self, tenant: &TenantId, detail: &str, now: Instant) {
        self.expire(now);
        let key = (tenant.clone(), detail.to_owned());
        let of_tenant = self.0.keys().filter(|(other, _)| other == tenant).count();
        let has_space = self.0.len() < MAX_METRICS && of_tenant < MAX_METRICS_PER_TENANT;
        if has_space || self.0.contains_key(&key) {
            self.0.insert(key, now);
        }
    }

    fn expire(&mut self, now: Instant) {
        self.0.retain(|_, last| now.saturating_duration_since(*last) < RETENTION);
    }
}

impl Distributor {
    /// Records the metric, if any, that `refusals` names for exceeding its series limit.
    pub(crate) fn note_limited_metric(&self, tenant: &TenantId, refusals: &Refusals) {
        let example = refusals.examples.iter().find(|r| r.reason == Reason::MetricSeriesLimit);
        if let Some(example) = example {
            self.limited_metrics.lock().record(tenant, &example.detail, self.clock.monotonic());
        }
    }

    /// Returns a problem for each metric whose new series were refused in the last five minutes.
    pub fn limited_metric_problems(&self) -> Vec<ClusterProblem> {
        let mut metrics = self.limited_metrics.lock();
        metrics.expire(self.clock.monotonic());
        let problem = |(tenant, detail): &(TenantId, String)| ClusterProblem {
            summary: format!("tenant {tenant}: {detail}"),
            impact: "samples of the metric's new series are refused".to_owned(),
            remedy: "remove the label that causes the growth, drop the metric with \
                     write_relabel_configs, or raise the limit; see the runbook for \
                     VarveSamplesRefused"
                .to_owned(),
            group: "metrics have reached their series limit".to_owned(),
            ..ClusterProblem::default()
        };
        metrics.0.keys().map(problem).collect()
    }
}
