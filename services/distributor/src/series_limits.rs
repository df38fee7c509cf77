//! Reports the tenants, metrics and groups that have reached their series limit, in the cluster
//! status and as a metric.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use prometheus::IntCounterVec;
use varve_model::TenantId;
use varve_runtime::Clock;
use varve_wire::v1::{ClusterProblem, Refusal};

use crate::{Distributor, Reason};

/// Time for which a limit is reported after its last refusal. It exceeds common scrape intervals.
const RETENTION: Duration = Duration::from_secs(5 * 60);
/// Maximum number of reported tenants.
const MAX_TENANTS: usize = 50;
/// Maximum number of a tenant's metrics, and separately of its groups, that are reported by name.
const MAX_NAMED_GROUPS: usize = 5;
/// The name under which all further metrics or groups are reported.
const OTHER_GROUPS: &str = "__other__";

/// The limits that have refused samples recently.
pub(crate) struct ReachedLimits {
    tenants: Mutex<BTreeMap<TenantId, TenantLimits>>,
    clock: Arc<dyn Clock>,
    /// The refused samples by tenant, reason and group. It has one counter per reported limit.
    refused: IntCounterVec,
}

/// The last refusal by reason and by group. The limit of the whole tenant has an empty group.
type TenantLimits = BTreeMap<(Reason, String), LastRefusal>;

struct LastRefusal {
    time: Instant,
    detail: String,
}

impl ReachedLimits {
    pub(crate) fn new(clock: Arc<dyn Clock>, refused: IntCounterVec) -> Self {
        Self { tenants: Mutex::default(), clock, refused }
    }

    /// Records the refusals of one append that are caused by a series limit.
    pub(crate) fn record(&self, tenant: &TenantId, refusals: &[Refusal]) {
        let mut tenants = None;
        for run in refusals.chunk_by(|a, b| (a.reason, &a.group) == (b.reason, &b.group)) {
            if let reason @ (Reason::SeriesLimit
            | Reason::MetricSeriesLimit
            | Reason::GroupSeriesLimit) = Reason::from_proto(run[0].reason)
            {
                let tenants = tenants.get_or_insert_with(|| self.recent_limits());
                self.record_limit(tenants, tenant, reason, run);
            }
        }
    }

    /// Records refusals that have the same reason and group.
    fn record_limit(
        &self,
        tenants: &mut BTreeMap<TenantId, TenantLimits>,
        tenant: &TenantId,
        reason: Reason,
        refusals: &[Refusal],
    ) {
        if tenants.len() >= MAX_TENANTS && !tenants.contains_key(tenant) {
            return;
        }
        let limits = tenants.entry(tenant.clone()).or_default();
        let mut key = (reason, refusals[0].group.clone());
        let named =
            limits.keys().filter(|(other, group)| *other == reason && group != OTHER_GROUPS);
        if !limits.contains_key(&key) && named.count() >= MAX_NAMED_GROUPS {
            key.1 = OTHER_GROUPS.to_owned();
        }
        let samples = refusals.iter().map(|refusal| u64::from(refusal.count)).sum();
        self.refused.with_label_values(&[tenant.as_str(), reason.as_str(), &key.1]).inc_by(samples);
        let (time, detail) = (self.clock.monotonic(), refusals[0].detail.clone());
        limits.insert(key, LastRefusal { time, detail });
    }

    /// Drops the limits without recent refusals, and returns the remaining limits.
    fn recent_limits(&self) -> MutexGuard<'_, BTreeMap<TenantId, TenantLimits>> {
        let (now, mut tenants) = (self.clock.monotonic(), self.tenants.lock());
        tenants.retain(|tenant, limits| {
            limits.retain(|(reason, group), last| {
                let is_recent = now.saturating_duration_since(last.time) < RETENTION;
                if !is_recent {
                    // The counter exists, so removing it cannot fail.
                    let _ = self.refused.remove_label_values(&[
                        tenant.as_str(),
                        reason.as_str(),
                        group,
                    ]);
                }
                is_recent
            });
            !limits.is_empty()
        });
        tenants
    }

    /// Returns a problem for each limit with recent refusals.
    fn problems(&self) -> Vec<ClusterProblem> {
        let (tenants, mut problems) = (self.recent_limits(), Vec::new());
        for (tenant, limits) in &*tenants {
            for ((reason, group), last) in limits {
                problems.push(problem(tenant, *reason, group, &last.detail));
            }
        }
        problems
    }
}

impl Distributor {
    /// Returns a problem for each tenant, metric and group whose new series were refused in the last
    /// five minutes.
    pub fn series_limit_problems(&self) -> Vec<ClusterProblem> {
        self.reached_limits.problems()
    }
}

fn problem(tenant: &TenantId, reason: Reason, group: &str, detail: &str) -> ClusterProblem {
    let summary = match (reason, group) {
        (Reason::SeriesLimit, _) => {
            format!("tenant {tenant} has reached its series limit (max_series)")
        }
        (Reason::MetricSeriesLimit, OTHER_GROUPS) => {
            format!(
                "tenant {tenant}: further metrics have reached their series limit (max_series_per_metric)"
            )
        }
        (_, OTHER_GROUPS) => {
            format!(
                "tenant {tenant}: further groups have reached their series limit (series_groups)"
            )
        }
        _ => format!("tenant {tenant}: {detail}"),
    };
    let (impact, remedy, kind) = match reason {
        Reason::SeriesLimit => (
            "samples of new series are refused for all of the tenant's senders",
            "find the largest metrics on the Series page, drop them",
            "tenants have reached their series limit",
        ),
        Reason::MetricSeriesLimit => (
            "samples of the metric's new series are refused",
            "remove the label that causes the growth, drop the metric",
            "metrics have reached their series limit",
        ),
        _ => (
            "samples of the group's new series are refused",
            "find the group's largest metrics on the Series page, drop them",
            "groups have reached their series limit",
        ),
    };
    ClusterProblem {
        summary,
        impact: impact.to_owned(),
        remedy: format!("{remedy} with write_relabel_configs, or raise the limit"),
        runbook: "VarveSeriesLimitReached".to_owned(),
        group: kind.to_owned(),
        ..ClusterProblem::default()
    }
}

#[cfg(test)]
mod tests {
    use prometheus::Opts;
    use varve_runtime::ManualClock;
    use varve_wire::v1::refusal;

    use super::*;

    #[test]
    fn old_refusals_do_not_hide_new_ones_if_the_status_is_never_requested() {
        let labels = ["tenant", "reason", "group"];
        let refused = IntCounterVec::new(Opts::new("refused", "Refusals."), &labels).unwrap();
        let clock = Arc::new(ManualClock::new(0));
        let limits = ReachedLimits::new(clock.clone(), refused.clone());
        let reason = refusal::Reason::SeriesLimit.into();
        let refusals = [Refusal { reason, count: 3, ..Refusal::default() }];
        for number in 0..MAX_TENANTS {
            limits.record(&TenantId::new(&format!("old-{number}")).unwrap(), &refusals);
        }
        clock.advance(RETENTION);
        limits.record(&TenantId::new("new").unwrap(), &refusals);
        assert_eq!(refused.with_label_values(&["new", "series_limit", ""]).get(), 3);
    }
}
