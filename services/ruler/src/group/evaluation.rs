//! One evaluation of a group.
//!
//! Rules are evaluated in order, and each sees the output of the rules before it. Output is written
//! in batches: before a rule that may read it, and at the end.

use std::sync::Arc;

use futures::StreamExt;
use parking_lot::Mutex;
use varve_model::{Error, LabelSet};
use varve_promql::value::InstantSample;
use varve_runtime::block_in_place;
use varve_runtime::cpu::CpuShare;

use super::alert_quota::{Growth, Usage};
use super::failure::{Failure, RuleError};
use super::results::{alert_samples, reserve_buffers};
use super::state::Gap;
use super::{GroupRunner, GroupState, LastOutput, RuleState};
use crate::rules::{Group, Kind, Rule};
use varve_alerting::alerts::{self, Durations};
use varve_service::OutputSample;

/// Maximum number of rules in one batch. The output of a batch is held in memory until it is
/// written.
const MAX_BATCH_RULES: usize = 64;
/// Memory of a batch's output at which no further rule joins the batch, in bytes.
const MAX_BATCH_BYTES: usize = 4 << 20;
/// Maximum number of samples in a result that is processed on a serving thread.
const MAX_INLINE_RESULT: usize = 100;

impl GroupRunner {
    /// Evaluates all rules for the slot `at`, after waiting for a concurrency permit.
    ///
    /// Returns `false` if a rule failed with a retryable error. Alerts are sent only if `is_live`,
    /// which is false for catch-up.
    pub(super) async fn evaluate(&self, state: &Mutex<GroupState>, at: i64, is_live: bool) -> bool {
        let tenant = self.group().key.tenant.clone();
        let Ok(_permit) = self.shared.permits.acquire(tenant.as_str()).await else { return false };
        let (group, started) = (Arc::clone(&state.lock().group), self.shared.clock.monotonic());
        let started_ms = self.shared.clock.now_ms();
        if is_live {
            let lag_ms = started_ms.saturating_sub(at);
            self.shared.metrics.lag.observe(lag_ms.max(0) as f64 / 1_000.0);
        }
        // Rules may have been added, moved or removed since the last evaluation.
        {
            let state = state.lock();
            self.alert_share.lock().measure(&state, is_live);
        }
        let (mut failed, mut next) = (0, 0);
        while next < group.rules.len() {
            for outcome in self.evaluate_batch(&group, next, state, at, is_live).await {
                failed += usize::from(outcome.as_ref().is_err_and(RuleError::is_retryable));
                self.record_outcome(&group, next, state, at, outcome);
                next += 1;
            }
        }
        let has_result = failed == 0 || failed < group.rules.len();
        if has_result {
            self.end_previous_series(state, at).await;
        }
        let duration = self.shared.clock.monotonic().saturating_duration_since(started);
        self.shared.metrics.group_duration.observe(duration.as_secs_f64());
        let mut state = state.lock();
        (state.started_ms, state.duration) = (started_ms, duration);
        // If every rule failed, the next owner must catch up on this slot.
        if has_result {
            state.evaluated_ms = at;
            state.recorded = Some(LastOutput::of(&state));
        }
        failed == 0
    }

    /// Evaluates one batch of rules and writes their output. The batch starts at index `first` and
    /// ends before the next rule that may read its output, or at [`MAX_BATCH_BYTES`]. Returns one
    /// outcome per rule.
    async fn evaluate_batch(
        &self,
        group: &Group,
        first: usize,
        state: &Mutex<GroupState>,
        at: i64,
        is_live: bool,
    ) -> Vec<Result<(), RuleError>> {
        let rules = group.rules[first..].iter().take(MAX_BATCH_RULES);
        let rules: Vec<&Rule> = rules.take_while(|rule| rule.depends_on_first <= first).collect();
        let failed_inputs = self.failed_inputs(group, first, state, at);
        let exprs = rules.iter().map(|rule| rule.expr.as_str());
        let mut results = self.shared.storage.query_all(group.scope(), exprs, at - group.offset);
        let (mut outcomes, mut output) = (Vec::with_capacity(rules.len()), Vec::new());
        let (share, mut bytes) = (CpuShare::of(group.key.tenant.as_str()), 0);
        let mut reserved = Vec::new();
        for (i, rule) in rules.into_iter().enumerate() {
            if bytes >= MAX_BATCH_BYTES {
                break;
            }
            let (started, started_ms) = (self.shared.clock.monotonic(), self.shared.clock.now_ms());
            let result = results.next().await;
            let result =
                result.unwrap_or_else(|| Err(Error::execution("the querier returned no result")));
            // A result that is computed from missing input could not be replaced later.
            let later = is_live.then(|| self.missing_later_input(group, first + i, at)).flatten();
            let lacking = later.or_else(|| failed_inputs.error_of(rule));
            let blocking = lacking.clone().filter(RuleError::is_retryable);
            let result = blocking.as_ref().map_or(result, |lacking| Err(lacking.error.clone()));
            let (is_recording, mut memory) = (matches!(rule.kind, Kind::Record(_)), None);
            let result = result.and_then(|result| {
                let buffers = if is_recording { reserve_buffers(rule, &result)? } else { None };
                memory = Some((result.memory, buffers));
                Ok(result.samples)
            });
            let is_large = result.as_ref().is_ok_and(|samples| samples.len() > MAX_INLINE_RESULT);
            share.turn().await;
            let apply = || {
                share
                    .run(|| self.apply_result(group, (first + i, rule), result, state, at, is_live))
            };
            let applied = if is_large { block_in_place(apply) } else { apply() };
            outcomes.push(match applied {
                Ok((samples, refusal)) => {
                    bytes += samples.iter().map(|s| s.labels.memory()).sum::<usize>();
                    bytes += size_of_val(samples.as_slice());
                    output.push((i, samples));
                    // The output of an alerting rule is bounded by `ruler.max_alert_memory`.
                    reserved.extend(memory.filter(|_| is_recording));
                    let is_limited = !is_recording;
                    match (refusal, lacking) {
                        (Some(error), Some(lacking)) => {
                            Err(RuleError { error, is_limited, ..lacking })
                        }
                        (Some(error), None) => Err(RuleError { is_limited, ..error.into() }),
                        (None, lacking) => lacking.map_or(Ok(()), Err),
                    }
                }
                Err(error) => Err(blocking.unwrap_or_else(|| error.into())),
            });
            let duration = self.shared.clock.monotonic().saturating_duration_since(started);
            if let Some(state) = state.lock().rules.get_mut(first + i) {
                (state.started_ms, state.duration) = (started_ms, duration);
            }
        }
        share.measure(self.write(group, output, &mut outcomes, at, is_live)).await;
        drop(reserved);
        outcomes
    }

    /// Writes the output of a batch. If samples are refused, writes each rule's output separately
    /// so that only the offending rules fail.
    async fn write(
        &self,
        group: &Group,
        output: Vec<(usize, Vec<OutputSample>)>,
        outcomes: &mut [Result<(), RuleError>],
        at: i64,
        is_live: bool,
    ) {
        let write = async |samples: Vec<OutputSample>| {
            let tenant = &group.key.tenant;
            let refused = self.shared.storage.write(tenant, samples, at - group.offset).await?;
            // Ignore refused samples during catch-up, because the samples of a past slot may already
            // exist.
            if refused.samples == 0 || !is_live {
                return Ok(());
            }
            let failure = (refused.samples > refused.duplicates).then_some(Failure::Refused);
            Err(RuleError { failure, ..Error::execution(refused.message).into() })
        };
        let all = output.iter().flat_map(|(_, samples)| samples.iter().cloned()).collect();
        let Err(error) = write(all).await else { return };
        let is_single_rule = output.len() == 1;
        for (rule, samples) in output {
            let written = match is_single_rule || error.is_retryable() {
                true => Err(error.clone()),
                false => write(samples).await,
            };
            if written.is_err() {
                outcomes[rule] = written;
            }
        }
    }

    /// Records the outcome of rule `i` in the metrics, the log and the rule's state.
    fn record_outcome(
        &self,
        group: &Group,
        i: usize,
        state: &Mutex<GroupState>,
        at: i64,
        outcome: Result<(), RuleError>,
    ) {
        let label = if outcome.is_ok() { "ok" } else { "failed" };
        self.shared.metrics.evaluations.with_label_values(&[label]).inc();
        self.shared.tenants.usage.record_evaluation(&group.key.tenant, outcome.is_err());
        if let Err(RuleError { error, .. }) = &outcome
            && let Some(suppressed) = self.shared.failure_log.pass(self.shared.clock.monotonic())
        {
            let (group, rule) = (&group.key.name, &group.rules[i].name);
            tracing::warn!(group, rule, at, suppressed, %error, "failed to evaluate rule");
        }
        if let Some(state) = state.lock().rules.get_mut(i) {
            let failed = outcome.err();
            let since_ms = state.failing_since_ms.unwrap_or(state.started_ms);
            state.failing_since_ms = failed.is_some().then_some(since_ms);
            state.failure = failed.as_ref().and_then(|failed| failed.failure);
            state.lacks_input = failed.as_ref().is_some_and(|failed| failed.lacks_input);
            state.is_limited = failed.as_ref().is_some_and(|failed| failed.is_limited);
            state.error = failed.map(|failed| failed.error.message);
        }
    }

    /// Applies a query result to the rule's state and returns the samples to write, including
    /// staleness markers for series that have disappeared. Also returns an error if a limit has
    /// refused new alerts, or the tracking of new series.
    fn apply_result(
        &self,
        group: &Group,
        (i, rule): (usize, &Rule),
        result: Result<Vec<InstantSample>, Error>,
        state: &Mutex<GroupState>,
        at: i64,
        is_live: bool,
    ) -> Result<(Vec<OutputSample>, Option<Error>), Error> {
        let mut refusal = None;
        let with_state = |work: &mut dyn FnMut(&mut RuleState)| {
            state.lock().rules.get_mut(i).into_iter().for_each(work);
        };
        let samples: Vec<OutputSample> = match &rule.kind {
            Kind::Record(metadata) => {
                self.shared.recording_samples(rule, metadata, result?, group.limit)?
            }
            Kind::Alert { durations, labels, annotations, .. } => {
                let (shared, tenant) = (&self.shared, &group.key.tenant);
                let max_alerts = (shared.limits)(tenant).max_alerts;
                let mut growth = Growth::new(&shared.alert_quota, tenant, rule, max_alerts);
                let conditions = result.and_then(|samples| {
                    let templates = (labels, annotations);
                    shared.conditions(group.scope(), rule, templates, samples, at, |labels, new| {
                        growth.accept(&state.lock().rules[i].alerts, labels, new)
                    })
                });
                let mut conditions = match conditions {
                    Ok(conditions) => conditions,
                    Err(error) => {
                        // The alerts keep their state. Only a successful evaluation resolves them.
                        if is_live && error.kind.is_retryable() {
                            state.lock().rules[i].gap.get_or_insert(Gap::Open);
                        }
                        return Err(error);
                    }
                };
                let mut output = Ok(Vec::new());
                with_state(&mut |state| {
                    let durations = match state.resume(at, durations.for_ms) {
                        true => *durations,
                        false => Durations { for_ms: i64::MAX, ..*durations },
                    };
                    let keeps_firing = durations.keep_firing_for_ms > 0;
                    refusal = growth.finish(&state.alerts, &mut conditions, keeps_firing).err();
                    let before = Usage::of_rule(Some(rule), &state.alerts);
                    alerts::update(&mut state.alerts, &conditions, at, durations);
                    let active = state.alerts.values().filter(|alert| alert.is_active()).count();
                    if group.limit > 0 && active > group.limit {
                        alerts::resolve_all(&mut state.alerts, at);
                        let limit = group.limit;
                        let text = format!("exceeded limit of {limit} with {active} alerts");
                        output = Err(Error::execution(text));
                    } else {
                        output = Ok(alert_samples(rule, &state.alerts));
                    }
                    let after = Usage::of_rule(Some(rule), &state.alerts);
                    self.alert_share.lock().replace(before, after, is_live);
                });
                drop(growth);
                if is_live && self.may_notify(at) {
                    self.send_alerts(&mut state.lock(), i);
                }
                output?
            }
        };
        let mut current: LabelSet = samples.iter().map(|sample| sample.labels.clone()).collect();
        let mut stale = Vec::new();
        with_state(&mut |state| {
            if matches!(rule.kind, Kind::Record(_)) {
                let pool = &self.shared.output_memory;
                refusal = state.reserve_output(&mut current, pool, &group.key.tenant).err();
            }
            stale.extend(state.written.difference(&current).cloned());
            state.written = Arc::new(std::mem::take(&mut current));
        });
        let markers = stale.into_iter().map(|labels| OutputSample::new(labels, None));
        Ok((samples.into_iter().chain(markers).collect(), refusal))
    }
}
