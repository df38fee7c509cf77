//! Writes staleness markers for the series of an earlier owner or definition of a group.
//!
//! These series are not known in memory. They are the stored series of the group's metrics that have
//! a sample at the exact time of its last evaluation.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::time::Duration;

use varve_model::{Error, LabelSet, Labels, METRIC_NAME, MatchOp, Matcher, literal_pattern};
use varve_service::OutputSample;

use super::evaluation::Evaluation;
use super::outcome::Outcome;
use super::{GroupRunner, RuleState, Shared};
use crate::rules::{Group, GroupKey, Strategy};
use crate::state::{Output, SavedState};
use crate::storage::{Scope, Storage};

/// Time after the last sample at which a marker no longer matters, because queries look back less.
const MAX_MARKER_DELAY_MS: i64 = 10 * 60_000;
/// Timeout for finding and marking the series.
const TIMEOUT: Duration = Duration::from_secs(10);

impl GroupRunner {
    /// Marks the earlier series of the evaluated `rules` stale, unless a rule has continued them.
    pub(super) async fn end_previous_series(
        &self,
        evaluation: Evaluation<'_>,
        rules: &[usize],
        outcomes: &[Outcome],
    ) {
        let (Evaluation { group, is_live, .. }, timestamp) = (evaluation, evaluation.timestamp());
        let mut by_time = BTreeMap::<i64, Vec<usize>>::new();
        for (i, _) in rules.iter().zip(outcomes).filter(|(_, at)| at.replaced_series.is_some()) {
            if let Some(time_ms) = self.with_rule(*i, is_live, |state| state.previous_ms) {
                by_time.entry(time_ms).or_default().push(*i);
            }
        }
        for (time_ms, rules) in by_time {
            let metrics = rules.iter().flat_map(|i| group.rules[*i].metrics()).map(str::to_owned);
            let previous = Output { metrics: metrics.collect(), time_ms };
            // A rule that has not been evaluated yet ends its series later.
            let continues = |series: &Labels| {
                (0..group.rules.len()).any(|i| {
                    let is_pending =
                        |at: &RuleState| at.previous_ms.is_some() && !rules.contains(&i);
                    self.with_rule(i, is_live, |at| {
                        at.written.contains(series)
                            || (is_pending(at) && group.may_write(i, series))
                    })
                })
            };
            if self.shared.end_series(&group.key, &previous, timestamp, continues).await {
                rules.iter().for_each(|i| self.with_rule(*i, is_live, |at| at.previous_ms = None));
            }
        }
    }

    /// Marks the series of the metrics stale that the group no longer writes.
    pub(super) async fn end_removed_metrics(&self, group: &Group, slot: i64) {
        let Some(removed) = self.state.lock().removed_output.clone() else { return };
        if self.shared.end_series(&group.key, &removed, slot - group.offset, |_| false).await {
            self.state.lock().removed_output = None;
        }
    }
}

impl Shared {
    /// Marks the series of a deleted group stale. Returns `false` if that must be repeated.
    pub(crate) async fn end_series_of(&self, key: &GroupKey, saved: &SavedState) -> bool {
        let Some(output) = &saved.output else { return true };
        let time_ms = output.time_ms + (self.clock.now_ms() - saved.evaluated_ms);
        self.end_series(key, output, time_ms, |_| false).await
    }

    /// Writes markers at `time_ms`, except for the series that this or another group continues.
    /// Returns `false` after a retryable error, or while another group may yet continue a series.
    async fn end_series(
        &self,
        key: &GroupKey,
        previous: &Output,
        time_ms: i64,
        continues: impl Fn(&Labels) -> bool,
    ) -> bool {
        let age_ms = time_ms - previous.time_ms;
        if !(1..=MAX_MARKER_DELAY_MS).contains(&age_ms) {
            return true;
        }
        let end = async {
            let mut series =
                self.stored_series(key, &previous.metrics, (previous.time_ms, 1)).await?;
            series.retain(|series| !continues(series));
            let undecided =
                series.extract_if(|at| self.may_continue(key, at, previous, age_ms)).count();
            if !series.is_empty() {
                let now = self.clock.now_ms();
                let later = (now, (now - previous.time_ms).max(1));
                let continued = self.stored_series(key, &previous.metrics, later).await?;
                let markers =
                    series.difference(&continued).map(|at| OutputSample::new(at.clone(), None));
                self.storage.write(&key.tenant, markers, time_ms).await?;
            }
            Ok::<_, Error>(undecided == 0)
        };
        match tokio::time::timeout(TIMEOUT, end).await {
            Ok(Ok(is_finished)) => is_finished,
            Ok(Err(error)) => {
                tracing::warn!(group = key.name, %error, "failed to write staleness markers");
                !error.kind.is_retryable()
            }
            Err(_) => false,
        }
    }

    /// Returns whether a rule of another group may write the series, and has not been evaluated since
    /// `previous`, which is `age_ms` old. A rule that is on time gets two default intervals. There is
    /// no limit if the rule is new, or if the last sample may be its own.
    fn may_continue(
        &self,
        key: &GroupKey,
        series: &Labels,
        previous: &Output,
        age_ms: i64,
    ) -> bool {
        let (graph, default_interval) = (self.graph(), self.config.evaluation_interval.as_ms());
        let mut writers = graph.writers(&key.tenant, series.metric_name()).iter();
        writers.any(|(group, index)| {
            if group.key == *key || !group.may_write(*index, series) {
                return false;
            }
            let position = self.checkpoints.latest(&group.key.id()).unwrap_or_default();
            let output = position.output.filter(|at| at.metrics.contains(series.metric_name()));
            let Some(Output { time_ms, .. }) = output else { return true };
            let is_behind = position.backlogs.iter().any(|at| at.index == *index);
            match group.has_timestamp(previous.time_ms) {
                true => is_behind || time_ms <= previous.time_ms,
                false => !is_behind && time_ms <= previous.time_ms && age_ms < 2 * default_interval,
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
        let each = each.map(|matcher| format!(",{matcher}")).unwrap_or_default();
        // Rule results are never stored in federated clusters.
        let querier = varve_service::builtin_querier(&self.storage.querier);
        let querier = querier.local_querier().unwrap_or(querier);
        let storage = Storage { querier, ..self.storage.clone() };
        let sources = slice::from_ref(&key.tenant);
        let scope = Scope { tenant: &key.tenant, sources, strategy: Strategy::Warn, each: None };
        let expr = format!("last_over_time({{{names}{each}}}[{range_ms}ms])");
        let result = storage.query(scope, &expr, end_ms).await?;
        Ok(result.samples.into_iter().map(|sample| sample.labels).collect())
    }
}
