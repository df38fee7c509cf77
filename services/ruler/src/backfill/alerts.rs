//! The alerts of one rule during a backfill.

use std::slice;

use varve_alerting::alerts::{self, Alerts, Conditions, Durations};
use varve_model::promql::selector;
use varve_model::{Error, LabelMap, METRIC_NAME, Matcher};
use varve_promql::value::{InstantSample, Value};
use varve_service::OutputSample;

use super::report::Report;
use crate::group::{Shared, alert_samples, limit_alerts};
use crate::rules::{ALERTS_FOR_STATE, Group};
use crate::storage::{RuleResult, Scope};

/// The pending, firing and recently resolved alerts of a rule.
#[derive(Default)]
pub(super) struct AlertState {
    alerts: Alerts,
    /// The times since which the alerts before the first slot were active, in milliseconds since
    /// the epoch. The first evaluation consumes them.
    restored: LabelMap<i64>,
}

impl AlertState {
    /// Reads the alerts that were active before `first_slot` from the stored series. Without them,
    /// a firing alert would become pending again at the start of the backfill.
    ///
    /// # Errors
    /// Fails if the query fails with a retryable error.
    pub(super) async fn restore(
        shared: &Shared,
        group: &Group,
        first_slot: i64,
    ) -> Result<Self, Error> {
        let rule = &group.rules[0];
        if rule.metrics().all(|metric| metric != ALERTS_FOR_STATE) {
            return Ok(Self::default());
        }
        let each = group.key.each.iter().map(|each| Matcher::equal(&each.label, &each.value));
        let expr = selector(rule.selector(ALERTS_FOR_STATE).into_iter().chain(each));
        let scope = Scope { sources: slice::from_ref(&group.key.tenant), ..group.scope() };
        let stored = shared.storage.query(scope, &expr, first_slot - group.offset - 1).await;
        let stored = stored
            .or_else(|e| if e.kind.is_retryable() { Err(e) } else { Ok(RuleResult::default()) })?;
        let active_since = |InstantSample { labels, value, .. }| match value {
            Value::Float(seconds) if (0.0..=first_slot as f64).contains(&(seconds * 1e3)) => {
                Some((labels.filter(|name| name != METRIC_NAME), (seconds * 1e3) as i64))
            }
            _ => None,
        };
        let restored = stored.samples.into_iter().filter_map(active_since).collect();
        Ok(Self { alerts: Alerts::new(), restored })
    }

    /// Applies the `conditions` that hold at `at`, and returns the samples of the active alerts.
    ///
    /// # Errors
    /// Fails if the alerts exceed the group's limit. They are then resolved.
    pub(super) fn update(
        &mut self,
        group: &Group,
        conditions: &Conditions,
        (at, durations): (i64, Durations),
        report: &mut Report<'_>,
    ) -> Result<Vec<OutputSample>, Error> {
        if !self.restored.is_empty() {
            let pending = Durations { for_ms: i64::MAX, ..durations };
            alerts::update(&mut self.alerts, conditions, at, pending);
            for (labels, active_ms) in self.restored.drain() {
                self.alerts.entry(labels).and_modify(|alert| alert.active_ms = active_ms);
            }
        }
        alerts::update(&mut self.alerts, conditions, at, durations);
        let allowed = limit_alerts(&mut self.alerts, group.limit, at);
        report.add_alerts(&self.alerts, at);
        allowed.map(|()| alert_samples(&group.rules[0], &self.alerts))
    }
}
