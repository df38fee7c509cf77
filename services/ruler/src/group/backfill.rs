//! On-demand evaluation of a group over a past time range.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use varve_model::TimeRange;
use varve_service::{BackfillReport, BackfilledAlert};

use super::GroupRunner;

impl GroupRunner {
    /// Evaluates the group at each slot in `range`, in order. Writes the results but sends no
    /// alerts.
    pub(crate) async fn backfill(&self, range: TimeRange) -> BackfillReport {
        let mut report = BackfillReport::default();
        let (group, state) = (self.group(), Mutex::new(self.state()));
        let mut alerts = BTreeMap::new();
        let mut slot = group.schedule.after(group.schedule.last(range.start));
        while slot <= range.end {
            self.evaluate(&state, slot, false).await;
            for (rule, state) in group.rules.iter().zip(&state.lock().rules) {
                report.evaluations += 1;
                let failure = state.error.as_ref().map(|error| format!("{}: {error}", rule.name));
                report.failures.extend(failure.filter(|text| !report.failures.contains(text)));
                for alert in state.alerts.values() {
                    let Some(starts_ms) = alert.fired_ms else { continue };
                    let past = alerts.entry((alert.labels.clone(), starts_ms));
                    let past = past.or_insert_with(|| BackfilledAlert {
                        labels: alert.labels.clone(),
                        annotations: alert.annotations.clone(),
                        starts_ms,
                        ends_ms: None,
                    });
                    past.ends_ms = alert.resolved_ms;
                }
            }
            slot = group.schedule.after(slot);
        }
        report.alerts.extend(alerts.into_values());
        report
    }
}
