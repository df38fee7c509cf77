//! Collects the outcome of a backfill in bounded memory.

use std::collections::BTreeMap;

use varve_alerting::alerts::Alerts;
use varve_model::{Error, Labels, TenantId};
use varve_service::{BackfillProgress, BackfillReport, BackfilledAlert};

/// Maximum number of distinct failure messages in a report.
const MAX_FAILURES: usize = 100;
/// Maximum number of alerts in a report.
const MAX_ALERTS: usize = 10_000;

/// The report of a running backfill.
pub(super) struct Report<'a> {
    /// The final report, without its alerts.
    pub(super) totals: BackfillReport,
    /// The alerts that fired, by start time and labels.
    alerts: BTreeMap<(i64, Labels), BackfilledAlert>,
    on_progress: &'a (dyn Fn(BackfillProgress) + Send + Sync),
}

impl<'a> Report<'a> {
    pub(super) fn new(on_progress: &'a (dyn Fn(BackfillProgress) + Send + Sync)) -> Self {
        Self { totals: BackfillReport::default(), alerts: BTreeMap::new(), on_progress }
    }

    /// Reports the current counts, and that the fraction `completed` of the work is done.
    pub(super) fn publish(&mut self, completed: f64) {
        self.totals.progress.completed = completed;
        (self.on_progress)(self.totals.progress.clone());
    }

    pub(super) fn add_failure(&mut self, message: String) {
        let failures = &mut self.totals.failures;
        if failures.len() < MAX_FAILURES && !failures.contains(&message) {
            failures.push(message);
        }
    }

    /// Counts `samples` samples that the limit `setting` has refused.
    pub(super) fn add_refused(&mut self, setting: &'static str, samples: usize) {
        if samples > 0 {
            self.totals.progress.refused_samples += samples as u64;
            *self.totals.refusals.entry(setting).or_default() += samples as u64;
        }
    }

    /// Records the alerts that the evaluation at `at` has fired or resolved.
    pub(super) fn add_alerts(&mut self, alerts: &Alerts, at: i64) {
        let changed = alerts.values().filter(|a| [a.fired_ms, a.resolved_ms].contains(&Some(at)));
        for alert in changed {
            let Some(starts_ms) = alert.fired_ms else { continue };
            let (key, ends_ms) = ((starts_ms, alert.labels.clone()), alert.resolved_ms);
            if let Some(listed) = self.alerts.get_mut(&key) {
                listed.ends_ms = ends_ms;
            } else if self.alerts.len() < MAX_ALERTS {
                let (labels, annotations) = (alert.labels.clone(), alert.annotations.clone());
                self.alerts
                    .insert(key, BackfilledAlert { labels, annotations, starts_ms, ends_ms });
            } else {
                self.totals.omitted_alerts += u64::from(starts_ms == at);
            }
        }
    }

    /// Logs the outcome, because the client may have disconnected, and returns the final report.
    ///
    /// # Errors
    /// Fails if `result` is an error, or if no rule was evaluated.
    pub(super) fn finish(
        self,
        tenant: &TenantId,
        result: Result<(), Error>,
    ) -> Result<BackfillReport, Error> {
        let BackfillReport { progress, failures, .. } = &self.totals;
        let (stored, refused) = (progress.stored_samples, progress.refused_samples);
        if let Err(error) = result {
            tracing::warn!(%tenant, stored, %error, "failed to backfill rules");
            let message = format!(
                "failed to backfill rules: {error}; {stored} samples were stored, repeat the \
                 request to store the others"
            );
            return Err(Error::new(error.kind, message));
        }
        if progress.evaluations == 0 {
            return Err(Error::invalid(
                "no rule was evaluated: the time range contains no evaluation time of the groups, \
                 or no series with their for_each label",
            ));
        }
        tracing::info!(%tenant, stored, refused, failures = failures.len(), "backfilled rules");
        let progress = BackfillProgress { completed: 1.0, ..progress.clone() };
        Ok(BackfillReport { progress, alerts: self.alerts.into_values().collect(), ..self.totals })
    }
}
