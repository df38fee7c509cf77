//! Reports the tenants and metrics that have reached their series limit in the cluster status.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use varve_model::TenantId;
use varve_wire::v1::ClusterProblem;

use crate::refusal::Refusals;
use crate::{Distributor, Reason};

/// Time for which a limit is reported after its last refusal. It exceeds common scrape intervals.
const RETENTION: Duration = Duration::from_secs(5 * 60);
/// Maximum number of reported limits.
const MAX_REPORTED: usize = 50;
/// Maximum number of reported metrics of one tenant.
const MAX_METRICS_PER_TENANT: usize = 5;

/// The time of the last refusal, by tenant and by the description of the metric and its limit. The
/// limit of the whole tenant has no description.
#[derive(Default)]
pub(crate) struct ReachedLimits(BTreeMap<(TenantId, Option<String>), Instant>);

impl ReachedLimits {
    fn record(&mut self, tenant: &TenantId, metric: Option<&str>, now: Instant) {
        self.expire(now);
        let key = (tenant.clone(), metric.map(str::to_owned));
        let of_tenant = self.0.keys().filter(|(other, _)| other == tenant).count();
        let has_space =
            self.0.len() < MAX_REPORTED && (metric.is_none() || of_tenant < MAX_METRICS_PER_TENANT);
        if has_space || self.0.contains_key(&key) {
            self.0.insert(key, now);
        }
    }

    fn expire(&mut self, now: Instant) {
        self.0.retain(|_, last| now.saturating_duration_since(*last) < RETENTION);
    }
}

impl Distributor {
    /// Records the series limits that `refusals` names.
    pub(crate) fn note_series_limits(&self, tenant: &TenantId, refusals: &Refusals) {
        let record =
            |metric| self.reached_limits.lock().record(tenant, metric, self.clock.monotonic());
        if refusals.counts.contains_key(&Reason::SeriesLimit) {
            record(None);
        }
        if let Some(example) =
            refusals.examples.iter().find(|r| r.reason == Reason::MetricSeriesLimit)
        {
            record(Some(&example.detail));
        }
    }

    /// Returns a problem for each tenant and metric whose new series were refused in the last five
    /// minutes.
    pub fn series_limit_problems(&self) -> Vec<ClusterProblem> {
        let mut limits = self.reached_limits.lock();
        limits.expire(self.clock.monotonic());
        let problem = |(tenant, metric): &(TenantId, Option<String>)| {
            let (summary, impact, remedy, group) = match metric {
                Some(detail) => (
                    format!("tenant {tenant}: {detail}"),
                    "samples of the metric's new series are refused",
                    "remove the label that causes the growth, drop the metric",
                    "metrics have reached their series limit",
                ),
                None => (
                    format!("tenant {tenant} has reached its series limit (max_series)"),
                    "samples of new series are refused for all of the tenant's senders",
                    "find the largest metrics on the Series page, drop them",
                    "tenants have reached their series limit",
                ),
            };
            ClusterProblem {
                summary,
                impact: impact.to_owned(),
                remedy: format!(
                    "{remedy} with write_relabel_configs, or raise the limit; see the runbook for \
                     VarveSamplesRefused"
                ),
                group: group.to_owned(),
                ..ClusterProblem::default()
            }
        };
        limits.0.keys().map(problem).collect()
    }
}
