//! Applies the query result of a rule to the rule's alerts and series.

use std::sync::Arc;

use varve_alerting::alerts::{self, Alert, Alerts, Conditions, Durations};
use varve_model::{Error, LabelSet, Labels};
use varve_promql::value::InstantSample;
use varve_service::OutputSample;

use super::GroupRunner;
use super::alert_quota::{Growth, Usage};
use super::evaluation::Evaluation;
use super::results::{alert_samples, limit_alerts};
use crate::for_each::CLUSTER_LABEL;
use crate::rules::{Kind, Templates};

/// The samples to write, and an error if a limit has refused new alerts or the tracking of new series.
type Update = (Vec<OutputSample>, Option<Error>);

impl GroupRunner {
    /// Applies a query result to the state of rule `i`. The returned samples include stale markers for
    /// the series that have disappeared.
    pub(super) fn apply_result(
        &self,
        evaluation: Evaluation<'_>,
        i: usize,
        result: Vec<InstantSample>,
    ) -> Result<Update, Error> {
        let (group, rule) = (evaluation.group, &evaluation.group.rules[i]);
        let (mut samples, mut refusal) = match &rule.kind {
            Kind::Record(metadata) => {
                (self.shared.recording_samples(rule, metadata, result, group.limit)?, None)
            }
            Kind::Alert { durations, labels, annotations } => {
                self.update_alerts(evaluation, i, (*durations, (labels, annotations)), result)?
            }
        };
        let mut current: LabelSet = samples.iter().map(|sample| sample.labels.clone()).collect();
        self.with_rule(i, evaluation.is_live, |state| {
            if rule.is_recording() {
                let pool = &self.shared.output_memory;
                refusal = state.reserve_output(&mut current, pool, &group.key.tenant).err();
            }
            let stale = state.written.difference(&current);
            samples.extend(stale.map(|labels| OutputSample::new(labels.clone(), None)));
            (state.written, state.written_ms) = (Arc::new(current), Some(evaluation.timestamp()));
        });
        Ok((samples, refusal))
    }

    /// Updates and sends the alerts of rule `i`. After an error in a template, they keep their state.
    fn update_alerts(
        &self,
        evaluation: Evaluation<'_>,
        i: usize,
        (durations, templates): (Durations, (&Templates, &Templates)),
        result: Vec<InstantSample>,
    ) -> Result<Update, Error> {
        let Evaluation { group, slot, is_live, .. } = evaluation;
        let (shared, tenant, rule) = (&self.shared, &group.key.tenant, &group.rules[i]);
        let mut growth = Growth::new(shared, tenant, rule);
        let mut conditions =
            shared.conditions(group.scope(), rule, templates, result, slot, |labels, new| {
                self.with_rule(i, is_live, |state| growth.accept(&state.alerts, labels, new))
            })?;
        let mut may_be_outdated = false;
        let update = self.with_rule(i, is_live, |state| {
            let may_fire = state.resume(slot, durations.for_ms);
            let for_ms = if may_fire { durations.for_ms } else { i64::MAX };
            let keeps_firing = durations.keep_firing_for_ms > 0;
            let refusal = growth.finish(&state.alerts, &mut conditions, keeps_firing).err();
            let before = Usage::of_rule(Some(rule), &state.alerts);
            let held = self.take_held_alerts(evaluation, &mut state.alerts, &conditions);
            let previous_ms = evaluation.timestamp() - group.interval;
            may_be_outdated =
                !held.is_empty() || state.written_ms.is_some_and(|ms| ms < previous_ms);
            alerts::update(&mut state.alerts, &conditions, slot, Durations { for_ms, ..durations });
            state.alerts.extend(held);
            if !is_live {
                let ended = state.alerts.values().filter(|alert| alert.resolved_ms == Some(slot));
                let unsent = ended.filter(|alert| alert.has_tenant_label.is_none());
                shared.metrics.unsent_alerts.inc_by(unsent.count() as u64);
            }
            let allowed = limit_alerts(&mut state.alerts, group.limit, slot);
            let after = Usage::of_rule(Some(rule), &state.alerts);
            self.alert_share.lock().replace(before, after, is_live);
            allowed.map(|()| (alert_samples(rule, &state.alerts), refusal))
        });
        drop(growth);
        if is_live && self.may_notify(slot, may_be_outdated) {
            self.send_alerts(&mut self.state.lock(), i);
        }
        update
    }

    /// Removes and returns the firing alerts whose condition may be missing only because their cluster
    /// is behind. They keep firing for at most `ruler.max_sender_wait`.
    fn take_held_alerts(
        &self,
        Evaluation { slot, late_clusters, .. }: Evaluation<'_>,
        alerts: &mut Alerts,
        conditions: &Conditions,
    ) -> Alerts {
        let is_held = |labels: &Labels, alert: &mut Alert| {
            late_clusters.contains_key(labels.get(CLUSTER_LABEL))
                && alert.is_firing()
                && !conditions.contains_key(labels)
                && slot - *alert.keep_firing_since_ms.get_or_insert(slot) < self.shared.max_wait
        };
        alerts.extract_if(.., is_held).collect()
    }
}
