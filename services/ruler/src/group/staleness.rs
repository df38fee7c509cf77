//! Writes stale markers for the series of an earlier owner, an earlier definition or a repeated
//! evaluation of a group.
//!
//! These series are not known in memory. They are the stored series of the group's metrics that have
//! a sample at the exact time of that evaluation.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use varve_model::promql::selector;
use varve_model::{Error, LabelSet, Labels, METRIC_NAME, MatchOp, Matcher, literal_pattern};
use varve_service::OutputSample;

use super::evaluation::Evaluation;
use super::{GroupRunner, RuleState, Shared};
use crate::rules::{Group, GroupKey, RuleGraph, Strategy};
use crate::state::Output;
use crate::storage::{Scope, Storage};

/// Time after the last sample at which a marker no longer matters, because queries look back less.
pub(super) const MAX_MARKER_DELAY_MS: i64 = 10 * 60_000;
/// Timeout for finding and marking the series.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of consecutive evaluations that are repeated only because their markers have failed.
/// Each repetition delays the later missed slots, and the rules that read them, by one interval.
const MAX_RETRIES: u8 = 2;

impl GroupRunner {
    /// Writes markers for the series that the evaluated `rules` have ended, but do not have in memory.
    ///
    /// Returns a retryable error for each rule that must repeat the evaluation. An alerting rule never
    /// does, because the repetition would delay its pages.
    pub(super) async fn end_unknown_series(
        &self,
        evaluation: Evaluation<'_>,
        rules: &[usize],
    ) -> BTreeMap<usize, Error> {
        let mut result = self.end_previous_series(evaluation, rules).await;
        if result.is_ok() && !evaluation.is_live {
            result = self.end_repeated_series(evaluation, rules).await;
        }
        let mut errors = BTreeMap::new();
        for &i in rules.iter().filter(|i| evaluation.group.rules[**i].is_recording()) {
            self.with_rule(i, evaluation.is_live, |state| match &result {
                Ok(()) => state.marker_retries = 0,
                Err(error) if state.marker_retries < MAX_RETRIES => {
                    state.marker_retries += 1;
                    errors.insert(i, error.clone());
                }
                Err(_) => {}
            });
        }
        errors
    }

    /// Marks the earlier series of `rules` stale, unless a rule has continued them.
    async fn end_previous_series(
        &self,
        evaluation: Evaluation<'_>,
        rules: &[usize],
    ) -> Result<(), Error> {
        let (Evaluation { group, slot, is_live, .. }, marker_ms) =
            (evaluation, evaluation.timestamp());
        let mut by_time = BTreeMap::<i64, Vec<usize>>::new();
        for i in rules {
            if let Some(time_ms) = self.with_rule(*i, is_live, |state| state.previous_ms) {
                by_time.entry(time_ms).or_default().push(*i);
            }
        }
        for (time_ms, rules) in by_time {
            // A rule that has not been evaluated yet ends its series later.
            let continues = |series: &Labels| {
                (0..group.rules.len()).any(|i| {
                    let will_repeat = self.state.lock().rules[i].will_repeat(slot);
                    let is_pending = |at: &RuleState| {
                        let has_previous = at.previous_ms.is_some_and(|ms| ms < marker_ms);
                        (has_previous || will_repeat) && !rules.contains(&i)
                    };
                    self.with_rule(i, is_live, |at| {
                        at.written.contains(series)
                            || (is_pending(at) && group.may_write(i, series))
                    })
                })
            };
            let previous = output_of(group, &rules, time_ms);
            if self.shared.end_series(&group.key, &previous, marker_ms, continues).await? {
                rules.iter().for_each(|i| self.with_rule(*i, is_live, |at| at.previous_ms = None));
            }
        }
        for i in rules {
            self.with_rule(*i, is_live, |at| {
                at.rewritten_ms.retain(|ms| *ms >= marker_ms);
                if at.rewritten_ms.contains(&marker_ms) {
                    at.previous_ms.get_or_insert(marker_ms);
                }
            });
        }
        Ok(())
    }

    /// Ends the series of the last repeated slot that the live evaluations do not continue. The live
    /// evaluation of that slot may have had fewer series, because samples have arrived since.
    async fn end_repeated_series(
        &self,
        evaluation: Evaluation<'_>,
        rules: &[usize],
    ) -> Result<(), Error> {
        let (Evaluation { group, slot, .. }, time_ms) = (evaluation, evaluation.timestamp());
        let following = group.schedule.after(slot);
        let mut overtaken_rules = Vec::new();
        for i in rules {
            let live = &mut self.state.lock().rules[*i];
            if live.repeat.as_ref().is_some_and(|repeat| repeat.slots.end <= following) {
                match live.written_ms > Some(time_ms) {
                    true => overtaken_rules.push(*i),
                    false => live.previous_ms = Some(time_ms),
                }
            }
        }
        if overtaken_rules.is_empty() {
            return Ok(());
        }
        let marker_ms = following - group.offset;
        // The samples of a live evaluation may be in flight, and a rule may have yet to evaluate the slot.
        let continues = |series: &Labels| {
            self.state.lock().rules.iter().enumerate().any(|(i, at)| {
                let is_behind = at.will_repeat(following) || at.written_ms < Some(marker_ms);
                at.written.contains(series) || (is_behind && group.may_write(i, series))
            })
        };
        let previous = output_of(group, &overtaken_rules, time_ms);
        self.shared.end_series(&group.key, &previous, marker_ms, continues).await?;
        Ok(())
    }
}

/// Returns the rules that may write `series` in the tenant of `key`, as groups and rule indexes.
fn writers<'a>(
    graph: &'a RuleGraph,
    key: &'a GroupKey,
    series: &'a Labels,
) -> impl Iterator<Item = &'a (Arc<Group>, usize)> {
    let writers = graph.writers(&key.tenant, series.metric_name()).iter();
    writers.filter(move |(group, index)| group.may_write(*index, series))
}

/// Like [`writers`], but without the rules of the group `key`.
fn other_writers<'a>(
    graph: &'a RuleGraph,
    key: &'a GroupKey,
    series: &'a Labels,
) -> impl Iterator<Item = &'a (Arc<Group>, usize)> {
    writers(graph, key, series).filter(move |(group, _)| group.key != *key)
}

fn output_of(group: &Group, rules: &[usize], time_ms: i64) -> Output {
    let metrics = rules.iter().flat_map(|i| group.rules[*i].metrics()).map(str::to_owned);
    Output::new(group, metrics.collect(), time_ms)
}

impl Shared {
    /// Writes markers for the series of `previous`, unless this or another group continues them.
    /// Returns `false` after a timeout, or while another group may yet continue a series.
    ///
    /// # Errors
    /// Returns only retryable errors.
    pub(super) async fn end_series(
        &self,
        key: &GroupKey,
        previous: &Output,
        marker_ms: i64,
        continues: impl Fn(&Labels) -> bool,
    ) -> Result<bool, Error> {
        if !(1..=MAX_MARKER_DELAY_MS).contains(&(marker_ms - previous.time_ms)) {
            return Ok(true);
        }
        let end = async {
            let mut series =
                self.stored_series(key, &previous.metrics, (previous.time_ms, 1)).await?;
            series.retain(|series| !continues(series));
            let graph = self.graph();
            let undecided = series
                .extract_if(|at| self.may_continue(key, at, previous.time_ms, marker_ms))
                .count();
            // A series that only this group writes can return after its marker. Any later sample
            // continues the other series, because their writers have other timestamps.
            let is_own = |at: &Labels| {
                writers(&graph, key, at).next().is_some()
                    && other_writers(&graph, key, at).next().is_none()
            };
            let (own, others): (LabelSet, LabelSet) = series.into_iter().partition(is_own);
            let mut markers = BTreeMap::<i64, Vec<OutputSample>>::new();
            for (series, until_ms) in [(own, marker_ms), (others, self.clock.now_ms())] {
                if series.is_empty() {
                    continue;
                }
                let later = (until_ms, (until_ms - previous.time_ms).max(1));
                let continued = self.stored_series(key, &previous.metrics, later).await?;
                for at in series.difference(&continued) {
                    // The sample may be from an aligned group. It is then valid until that group's next slot.
                    let groups = other_writers(&graph, key, at).map(|(group, _)| group);
                    let aligned = groups.filter(|group| group.has_timestamp(previous.time_ms));
                    let ends = aligned.map(|group| previous.time_ms + group.interval);
                    let marker = OutputSample::new(at.clone(), None);
                    markers.entry(ends.fold(marker_ms, i64::max)).or_default().push(marker);
                }
            }
            for (time_ms, markers) in markers {
                self.storage.write(&key.tenant, markers, time_ms).await?;
            }
            Ok::<_, Error>(undecided == 0)
        };
        let result = tokio::time::timeout(TIMEOUT, end).await.unwrap_or(Ok(false));
        result.or_else(|error| {
            tracing::warn!(group = key.name, %error, "failed to write stale markers");
            if error.kind.is_retryable() { Err(error) } else { Ok(true) }
        })
    }

    /// Returns whether a rule of another group may write the series, and has not been evaluated since
    /// the last sample at `last_ms`. A rule that is on time gets two default intervals. There is no
    /// limit if the rule is new or interrupted, or if the last sample may be its own.
    fn may_continue(&self, key: &GroupKey, series: &Labels, last_ms: i64, marker_ms: i64) -> bool {
        let (graph, default_interval) = (self.graph(), self.config.evaluation_interval.as_ms());
        // If this group's rule has moved, the other group has evaluated it only after the removal.
        let is_removed = writers(&graph, key, series).all(|(group, _)| group.key != *key);
        let removed_ms = if is_removed { marker_ms } else { last_ms };
        other_writers(&graph, key, series).any(|(group, index)| {
            let position = self.checkpoints.latest(&group.key.id()).unwrap_or_default();
            let output =
                position.output.as_ref().filter(|at| at.metrics.contains(series.metric_name()));
            let Some(output) = output else { return true };
            // During a pass, only some rules have written the output.
            let written_ms = output.time_ms.min(position.evaluated_ms - group.offset);
            let has_time = self.clock.now_ms() - group.offset - last_ms < 2 * default_interval;
            match (group.has_timestamp(last_ms), position.backlog(*index)) {
                (true, backlog) => backlog.is_some() || written_ms <= last_ms,
                (false, Some(backlog)) => backlog.next_ms.is_some() && !backlog.is_following,
                (false, None) => written_ms <= removed_ms && has_time,
            }
        })
    }

    /// Returns the series of `metrics` that have a sample in the `range_ms` up to `end_ms`.
    async fn stored_series(
        &self,
        key: &GroupKey,
        metrics: &BTreeSet<String>,
        (end_ms, range_ms): (i64, i64),
    ) -> Result<LabelSet, Error> {
        let pattern = literal_pattern(metrics.iter().map(String::as_str));
        let names = Matcher::new(MatchOp::Regex, METRIC_NAME, &pattern);
        let names = names.map_err(|e| Error::invalid(e.to_string()))?;
        let each = key.each.as_ref().map(|each| Matcher::equal(&each.label, &each.value));
        let series = selector([names].into_iter().chain(each));
        // Rule results are never stored in federated clusters.
        let querier = varve_service::builtin_querier(&self.storage.querier);
        let querier = querier.local_querier().unwrap_or(querier);
        let storage = Storage { querier, ..self.storage.clone() };
        let sources = slice::from_ref(&key.tenant);
        let scope = Scope { tenant: &key.tenant, sources, strategy: Strategy::Warn, each: None };
        let expr = format!("last_over_time({series}[{range_ms}ms])");
        let result = storage.query(scope, &expr, end_ms).await?;
        Ok(result.samples.into_iter().map(|sample| sample.labels).collect())
    }
}
