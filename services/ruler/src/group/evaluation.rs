//! Evaluates a batch of rules for one slot.
//!
//! Rules are evaluated in order, and each sees the output of the rules before it. Output is written
//! in batches: before a rule that may read it, before a slow rule, and at the end.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use tokio::time::Instant;
use varve_model::{Error, ErrorKind, LabelSet};
use varve_runtime::block_in_place;
use varve_runtime::cpu::CpuShare;
use varve_service::OutputSample;

use super::outcome::{Outcome, RuleError};
use super::results::reserve_buffers;
use super::rule_state::Failure;
use super::{GroupRunner, GroupState};
use crate::late::{LateClusters, LateInput};
use crate::rules::Group;

/// Maximum number of rules in one batch. The output of a batch is held in memory until it is
/// written.
const MAX_BATCH_RULES: usize = 64;
/// Memory of a batch's output at which the output is written, in bytes.
const MAX_BATCH_BYTES: usize = 4 << 20;
/// Maximum number of samples in a result that is processed on a serving thread.
const MAX_INLINE_RESULT: usize = 100;

/// The parameters of one evaluation.
#[derive(Clone, Copy)]
pub(super) struct Evaluation<'a> {
    pub(super) group: &'a Group,
    pub(super) slot: i64,
    /// Whether alerts are sent. They are not sent for a repeated slot.
    pub(super) is_live: bool,
    pub(super) late_clusters: &'a LateClusters,
}

impl Evaluation<'_> {
    /// Returns the time of the queries and of the samples.
    pub(super) fn timestamp(&self) -> i64 {
        self.slot - self.group.offset
    }
}

/// Divides the rules into batches, within which no rule reads the output of an earlier one.
pub(super) fn batches(state: &GroupState) -> Vec<Range<usize>> {
    let mut batches: Vec<Range<usize>> = Vec::new();
    for (i, (rule, rule_state)) in state.group.rules.iter().zip(&state.rules).enumerate() {
        let fits = |batch: &&mut Range<usize>| {
            batch.len() < MAX_BATCH_RULES
                && rule.depends_on_first <= batch.start
                && !rule_state.is_slow()
        };
        match batches.last_mut().filter(fits) {
            Some(batch) => batch.end += 1,
            None => batches.push(i..i + 1),
        }
    }
    batches
}

impl GroupRunner {
    /// Evaluates the rules with the given indexes, which belong to one batch, and writes their output.
    /// Returns the time that their queries have taken.
    pub(super) async fn evaluate(
        &self,
        evaluation: Evaluation<'_>,
        rules: &[usize],
        input: &LateInput<'_>,
    ) -> Duration {
        let mut rules = rules.to_vec();
        rules.retain(|i| {
            let Some(error) = input.unreachable_source(*i) else { return true };
            let (started_ms, error) = (self.shared.clock.now_ms(), Some(error.clone().into()));
            let outcome = Outcome { started_ms, error, replaced_series: None };
            self.record_outcome(evaluation, *i, outcome);
            false
        });
        let (mut rules, mut query_time) = (&rules[..], Duration::ZERO);
        while !rules.is_empty() {
            let outcomes = self.query_and_write(evaluation, rules, &mut query_time).await;
            let evaluated;
            (evaluated, rules) = rules.split_at(outcomes.len());
            let is_stored = |(i, at): (&usize, &Outcome)| at.is_stored().then_some(*i);
            let stored: Vec<_> = evaluated.iter().zip(&outcomes).filter_map(is_stored).collect();
            let mut marker_errors = self.end_unknown_series(evaluation, &stored).await;
            for (i, mut outcome) in evaluated.iter().zip(outcomes) {
                if let Some(error) = marker_errors.remove(i) {
                    outcome.error.get_or_insert_with(|| error.into());
                }
                if let Some(name) = input.refused_input(*i).filter(|_| evaluation.is_live) {
                    outcome.error.get_or_insert_with(|| RuleError::refused_input(name));
                }
                self.record_outcome(evaluation, *i, outcome);
            }
        }
        query_time
    }

    /// Evaluates `rules` until their output reaches [`MAX_BATCH_BYTES`], and writes that output.
    /// Returns one outcome per evaluated rule.
    async fn query_and_write(
        &self,
        evaluation: Evaluation<'_>,
        rules: &[usize],
        query_time: &mut Duration,
    ) -> Vec<Outcome> {
        let Evaluation { group, is_live, .. } = evaluation;
        let exprs = rules.iter().map(|i| group.rules[*i].expr.as_str());
        let mut results =
            self.shared.storage.query_all(group.scope(), exprs, evaluation.timestamp());
        let (mut outcomes, mut output) = (Vec::with_capacity(rules.len()), Vec::new());
        let (share, mut bytes) = (CpuShare::of(group.key.tenant.as_str()), 0);
        let mut reserved = Vec::new();
        for (position, &i) in rules.iter().enumerate() {
            if bytes >= MAX_BATCH_BYTES {
                break;
            }
            let (rule, started, started_ms) =
                (&group.rules[i], Instant::now(), self.shared.clock.now_ms());
            let result = results.next().await;
            let result =
                result.unwrap_or_else(|| Err(Error::execution("the querier returned no result")));
            let mut memory = None;
            let result = result.and_then(|result| {
                let buffers =
                    if rule.is_recording() { reserve_buffers(rule, &result)? } else { None };
                memory = Some((result.memory, buffers));
                Ok(result.samples)
            });
            let is_large = result.as_ref().is_ok_and(|samples| samples.len() > MAX_INLINE_RESULT);
            share.turn().await;
            let before: Arc<LabelSet> =
                self.with_rule(i, is_live, |state| Arc::clone(&state.written));
            let apply = || share.run(|| self.apply_result(evaluation, i, result?));
            let applied = if is_large { block_in_place(apply) } else { apply() };
            *query_time += started.elapsed();
            outcomes.push(match applied {
                Ok((samples, refusal)) => {
                    bytes += samples.iter().map(|s| s.labels.memory()).sum::<usize>();
                    bytes += size_of_val(samples.as_slice());
                    output.push((position, samples));
                    // The output of an alerting rule is bounded by `ruler.max_alert_memory`.
                    reserved.extend(memory.filter(|_| rule.is_recording()));
                    let failure = (!rule.is_recording()).then_some(Failure::AlertLimit);
                    let error = refusal.map(|error| RuleError { error, failure });
                    Outcome { started_ms, error, replaced_series: Some(before) }
                }
                // As in Prometheus, a query that has timed out is not repeated.
                Err(error) if error.kind == ErrorKind::Timeout => Outcome {
                    started_ms,
                    error: Some(RuleError { error, failure: None }),
                    replaced_series: None,
                },
                Err(error) => {
                    Outcome { started_ms, error: Some(error.into()), replaced_series: None }
                }
            });
            self.with_rule(i, is_live, |at| at.duration = started.elapsed());
        }
        share.measure(self.write(evaluation, output, &mut outcomes)).await;
        drop(reserved);
        outcomes
    }

    /// Writes the output of a batch. If samples are refused, writes each rule's output separately
    /// so that only the offending rules fail.
    async fn write(
        &self,
        evaluation: Evaluation<'_>,
        output: Vec<(usize, Vec<OutputSample>)>,
        outcomes: &mut [Outcome],
    ) {
        let write = async |samples: Vec<OutputSample>| {
            let tenant = &evaluation.group.key.tenant;
            let refused =
                self.shared.storage.write(tenant, samples, evaluation.timestamp()).await?;
            // The samples of a repeated slot may already exist.
            if refused.samples == if evaluation.is_live { 0 } else { refused.duplicates } {
                return Ok(());
            }
            let failure = (refused.samples > refused.duplicates).then_some(Failure::Refused);
            Err(RuleError { error: Error::execution(refused.message), failure })
        };
        let all = output.iter().flat_map(|(_, samples)| samples.iter().cloned()).collect();
        let Err(error) = write(all).await else { return };
        let is_single_rule = output.len() == 1;
        for (rule, samples) in output {
            let written = match is_single_rule || error.is_retryable() {
                true => Err(error.clone()),
                false => write(samples).await,
            };
            if let Err(error) = written {
                outcomes[rule].error = Some(error);
            }
        }
    }
}
