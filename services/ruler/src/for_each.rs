//! Determines the label values for which `for_each` groups are evaluated.
//!
//! A value is active if it has recent samples that the groups did not write themselves. A value of
//! the `cluster` label must also belong to a sender rather than an exporter.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, stream};
use varve_model::promql::selector;
use varve_model::{
    Error, METRIC_NAME, MatchOp, Matcher, Omissions, TenantId, TimeRange, literal_pattern,
};
use varve_promql::value::QueryValue;
use varve_service::{
    Caller, ClusterOptions, LabelOrigin, QueryResponse, SeriesQuery, internal_query, label_origin,
};

use crate::group::Shared;
use crate::rules::{ALERTS_FOR_STATE, GroupKey, Sources};
use crate::storage::{SourceReader, Storage};

/// The label that identifies the cluster of a sender.
pub(crate) const CLUSTER_LABEL: &str = "cluster";
/// Time for which a value stays active without samples.
pub(crate) const LOOKBACK_MS: i64 = 3_600_000;
/// Time in which a value that is in use normally has samples.
const RECENT_MS: i64 = 120_000;
/// Maximum interval between checks of an active value.
const ACTIVE_CHECK_INTERVAL_MS: i64 = 5 * 60_000;
/// Maximum interval between checks of an inactive value.
const INACTIVE_CHECK_INTERVAL_MS: i64 = 30_000;
/// Maximum number of values that are checked concurrently.
const CHECK_CONCURRENCY: usize = 8;

/// A `for_each` label with the tenants of its groups. Groups with the same key have the same values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LabelKey {
    /// The tenant that owns the groups.
    pub(crate) tenant: TenantId,
    /// The tenants whose series provide the values.
    pub(crate) sources: Sources,
    pub(crate) label: String,
}

impl LabelKey {
    /// Returns the querier for the values, to which `blocked_queries` does not apply.
    ///
    /// # Errors
    /// Fails if the groups may not read their source tenants.
    pub(crate) fn reader(&self, storage: &Storage) -> Result<SourceReader, Error> {
        let caller = Caller { is_builtin: true, ..Caller::default() };
        storage.reader(&self.tenant, &self.sources, caller)
    }
}

/// The values of one [`LabelKey`]. Times are in milliseconds since the epoch.
#[derive(Default)]
pub(crate) struct LabelValues {
    /// The last check of each value with recent samples, or `None` before the first refresh.
    checks: Option<BTreeMap<String, Check>>,
    /// The values that stay active without samples: the clusters that have stopped sending, and
    /// until the first refresh, the values that had groups before this process started.
    kept: BTreeSet<String>,
    /// Whether the last refresh has skipped new values because of `max_rules`.
    pub(crate) is_truncated: bool,
}

#[derive(Clone, Copy)]
struct Check {
    is_active: bool,
    /// The time at which the value first appeared. New values are checked more often.
    first_ms: i64,
    checked_ms: i64,
    /// The time at which the cluster's last sender was forgotten, as of this check.
    forgotten_ms: Option<i64>,
}

impl Check {
    fn is_due(&self, forgotten_ms: Option<i64>, now: i64) -> bool {
        let longest = match self.is_active {
            true => ACTIVE_CHECK_INTERVAL_MS,
            false => INACTIVE_CHECK_INTERVAL_MS,
        };
        forgotten_ms != self.forgotten_ms
            || now - self.checked_ms >= longest.min(self.checked_ms - self.first_ms)
    }
}

/// The parameters of one refresh.
pub(crate) struct LabelQuery<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) key: &'a LabelKey,
    /// The file and name of the tenant's groups that have the same label, but other source tenants.
    pub(crate) other_groups: BTreeSet<(&'a str, &'a str)>,
    /// The names of the recorded metrics that do not keep a value active.
    pub(crate) recorded: BTreeSet<String>,
}

impl LabelValues {
    /// Returns the active values, sorted.
    pub(crate) fn active(&self) -> BTreeSet<&String> {
        let active = self.checks.iter().flatten().filter(|(_, check)| check.is_active);
        active.map(|(value, _)| value).chain(&self.kept).collect()
    }

    /// Activates the values that had groups before this process started, unless the current values
    /// are known.
    pub(crate) fn restore(&mut self, query: &LabelQuery<'_>) {
        if self.checks.is_none() {
            self.kept.extend(query.previous_values());
        }
    }

    /// Updates the values.
    ///
    /// # Errors
    /// Fails if a query fails. The values that it concerns keep their status.
    pub(crate) async fn refresh(&mut self, query: &LabelQuery<'_>) -> Result<(), Error> {
        let LabelQuery { shared, key: LabelKey { tenant, sources, label }, .. } = *query;
        let now = shared.clock.now_ms();
        let progress = shared.progress();
        let of_sources = sources.iter().filter_map(|source| progress.tenants.get(source));
        let clusters: Vec<_> = of_sources.filter(|_| label == CLUSTER_LABEL).collect();
        let stale: BTreeSet<String> = clusters.iter().flat_map(|of| &of.stale).cloned().collect();
        self.kept.clone_from(&stale);
        self.restore(query);

        let known =
            self.checks.iter().flat_map(BTreeMap::keys).chain(&self.kept).cloned().collect();
        let (values, is_truncated) = query.recent_values(now, known).await?;
        let restored = std::mem::replace(&mut self.kept, stale);
        self.is_truncated = is_truncated;
        let is_first_refresh = self.checks.is_none();
        let checks = self.checks.get_or_insert_default();
        checks.retain(|value, _| values.contains(value));
        let mut due = Vec::new();
        for value in values {
            let forgotten_ms =
                clusters.iter().filter_map(|of| of.forgotten.get(&value)).max().copied();
            if checks.get(&value).is_none_or(|check| check.is_due(forgotten_ms, now)) {
                due.push((value, forgotten_ms));
            }
        }
        let check = |(value, forgotten_ms): (String, Option<i64>)| async move {
            (query.origin(&value, forgotten_ms, now).await, value, forgotten_ms)
        };
        let mut results = stream::iter(due).map(check).buffer_unordered(CHECK_CONCURRENCY);
        let mut outcome = Ok(());
        while let Some((origin, value, forgotten_ms)) = results.next().await {
            let previous = checks.get(&value);
            // Unlike the series of an exporter, these series arrive in requests of their own.
            let is_independent = clusters.iter().any(|of| of.independent.contains(&value));
            let is_active = match origin {
                Ok(None) => false,
                Ok(Some(_)) if label != CLUSTER_LABEL => true,
                Ok(Some(LabelOrigin::Scraper)) => true,
                Ok(Some(LabelOrigin::Exporter)) if is_independent => true,
                Ok(Some(LabelOrigin::Exporter)) => {
                    if previous.is_none_or(|check| check.is_active) {
                        tracing::info!(%tenant, label, value, "skipping for_each groups for a label value that an exporter has set");
                    }
                    false
                }
                // An exporter's series can arrive before the `up` series of its target, so a new
                // value needs a second check.
                Ok(Some(LabelOrigin::Unscraped)) => is_first_refresh || previous.is_some(),
                Err(error) => {
                    outcome = Err(error);
                    if previous.is_some() || !restored.contains(&value) {
                        continue;
                    }
                    true
                }
            };
            let first_ms = previous.map_or(now, |check| check.first_ms);
            checks.insert(value, Check { is_active, first_ms, checked_ms: now, forgotten_ms });
        }
        outcome
    }
}

impl LabelQuery<'_> {
    /// Returns the values of the groups that any ruler has evaluated recently.
    fn previous_values(&self) -> Vec<String> {
        let ids = self.shared.checkpoints.ids();
        let keys = ids.iter().filter_map(|id| GroupKey::from_id(id));
        let is_own = |key: &GroupKey| {
            key.tenant == self.key.tenant
                && !self.other_groups.contains(&(key.file.as_str(), key.name.as_str()))
        };
        let values = keys.filter(is_own).filter_map(|key| key.each);
        values.filter(|each| each.label == self.key.label).map(|each| each.value).collect()
    }

    /// Returns the values of the label in all recent series, including rule output. Also returns
    /// whether `max_rules` has excluded some values. A value in `known` is never excluded, and
    /// stays while the list is incomplete.
    async fn recent_values(
        &self,
        now: i64,
        known: BTreeSet<String>,
    ) -> Result<(BTreeSet<String>, bool), Error> {
        let range = Some(TimeRange { start: now - LOOKBACK_MS, end: now });
        let clusters = ClusterOptions { partial_response: Some(true), ..ClusterOptions::default() };
        let query = SeriesQuery { range, clusters, ..SeriesQuery::default() };
        let SourceReader { querier, tenant } = self.key.reader(&self.shared.storage)?;
        let response = querier.label_values(tenant, self.key.label.clone(), query);
        let QueryResponse { value: mut batches, omissions, .. } = response.await?;
        let limit = (self.shared.limits)(&self.key.tenant).max_for_each_values();
        let (mut values, mut new, mut count) = (BTreeSet::new(), Vec::new(), 0);
        while let Some(batch) = batches.next().await {
            for value in batch?.0 {
                count += 1;
                if known.contains(&value) {
                    values.insert(value);
                } else if new.len() < limit {
                    new.push(value);
                }
            }
        }
        new.truncate(limit.saturating_sub(values.len()));
        values.extend(new);
        let is_truncated = values.len() < count;
        if !omissions.is_complete() {
            values.extend(known);
        }
        Ok((values, is_truncated))
    }

    /// Returns the origin of a value, or `None` if it has no recent samples except rule output. For a
    /// forgotten cluster, only samples after `forgotten_ms` count.
    async fn origin(
        &self,
        value: &str,
        forgotten_ms: Option<i64>,
        now: i64,
    ) -> Result<Option<LabelOrigin>, Error> {
        let SourceReader { querier, tenant } = self.key.reader(&self.shared.storage)?;
        let is_input = input_matcher(&self.recorded)?;
        let range_ms = forgotten_ms.map_or(LOOKBACK_MS, |at| (now - at).clamp(1, LOOKBACK_MS));
        let (has_value, is_up) =
            (Matcher::equal(&self.key.label, value), Matcher::equal(METRIC_NAME, "up"));
        let (recent_ms, mut omissions) = (range_ms.min(RECENT_MS), Omissions::default());
        // Series lists match time ranges only approximately, so this check reads samples. The
        // cheapest selection comes first.
        for (name, ms) in [(&is_up, range_ms), (&is_input, recent_ms), (&is_input, range_ms)] {
            let series = selector([&has_value, &is_input, name]);
            let expr = format!("group(last_over_time({series}[{ms}ms]))");
            let mut query = internal_query(&*querier, &tenant, &expr, now, true)?;
            // The tenant's read limits must not remove its groups.
            (query.query.limits.series, query.query.limits.samples) = (0, 0);
            let response = querier.instant(tenant.clone(), query).await?;
            omissions.merge(response.omissions);
            if !matches!(response.value, QueryValue::Vector(samples) if samples.is_empty()) {
                let (pair, filter) = ((self.key.label.as_str(), value), [is_input.clone()]);
                let range = TimeRange { start: now - LOOKBACK_MS, end: now };
                return label_origin(&*querier, &tenant, pair, &filter, range).await;
            }
        }
        omissions.require_complete().map(|()| None)
    }
}

/// Returns a matcher that excludes alert series and the `recorded` metrics.
pub(crate) fn input_matcher(recorded: &BTreeSet<String>) -> Result<Matcher, Error> {
    let recorded = recorded.iter().map(String::as_str);
    let pattern = literal_pattern(["ALERTS", ALERTS_FOR_STATE].into_iter().chain(recorded));
    Matcher::new(MatchOp::NotRegex, METRIC_NAME, &pattern)
        .map_err(|e| Error::invalid(e.to_string()))
}
