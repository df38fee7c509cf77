//! Writes staleness markers for the series of an earlier owner or definition of a group.
//!
//! These series are not known in memory. They are the stored series of the group's metrics that have
//! a sample at the exact time of its last evaluation.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use varve_model::{Error, Labels, METRIC_NAME, MatchOp, Matcher, literal_pattern};
use varve_service::OutputSample;

use super::{GroupRunner, GroupState, Shared};
use crate::rules::{GroupKey, Strategy};
use crate::state::{Output, SavedState};
use crate::storage::{RuleResult, Scope, Storage};

/// Time after the last sample at which a marker no longer matters, because queries look back less.
const MAX_MARKER_DELAY_MS: i64 = 10 * 60_000;
/// Timeout for finding and marking the series.
const TIMEOUT: Duration = Duration::from_secs(10);

impl GroupRunner {
    /// Marks the earlier series stale that the evaluation of the slot `at` has not continued.
    pub(super) async fn end_previous_series(&self, state: &Mutex<GroupState>, at: i64) {
        let Some(previous) = state.lock().previous_output.clone() else { return };
        let group = Arc::clone(&state.lock().group);
        let continues = |series: &Labels| {
            group.rules.iter().zip(&state.lock().rules).any(|(rule, state)| {
                state.written.contains(series) || (state.error.is_some() && rule.may_write(series))
            })
        };
        if self.shared.end_series(&group.key, &previous, at - group.offset, continues).await {
            state.lock().previous_output = None;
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
    /// Returns `false` after a retryable error.
    async fn end_series(
        &self,
        key: &GroupKey,
        previous: &Output,
        time_ms: i64,
        continues: impl Fn(&Labels) -> bool,
    ) -> bool {
        if !(1..=MAX_MARKER_DELAY_MS).contains(&(time_ms - previous.time_ms)) {
            return true;
        }
        let end = async {
            let stored = self.stored_series(key, previous).await?;
            let mut series: Vec<Labels> = stored.samples.into_iter().map(|s| s.labels).collect();
            series.retain(|series| !continues(series));
            series.retain(|series| !self.other_group_has_rule(key, |rule| rule.may_write(series)));
            let markers = series.into_iter().map(|labels| OutputSample::new(labels, None));
            self.storage.write(&key.tenant, markers, time_ms).await
        };
        match tokio::time::timeout(TIMEOUT, end).await {
            Ok(Ok(_)) => true,
            Ok(Err(error)) => {
                tracing::warn!(group = key.name, %error, "failed to write staleness markers");
                !error.kind.is_retryable()
            }
            Err(_) => false,
        }
    }

    async fn stored_series(&self, key: &GroupKey, output: &Output) -> Result<RuleResult, Error> {
        let pattern = literal_pattern(output.metrics.iter().map(String::as_str));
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
        let expr = format!("last_over_time({{{names}{each}}}[1ms])");
        storage.query(scope, &expr, output.time_ms).await
    }
}
