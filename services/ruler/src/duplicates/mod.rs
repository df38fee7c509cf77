//! Reports the metrics that both a sender and a recording rule write.
//!
//! Each ruler checks its own groups in the background, with one query per group. `comparison` finds
//! the samples that no current rule has written. They can also come from an import or from an edited
//! rule, so a metric is reported only after it has received further samples of this kind.

mod comparison;

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use varve_model::promql::selector;
use varve_model::{Error, METRIC_NAME, MatchOp, Matcher, TenantId, literal_pattern};
use varve_promql::value::QueryValue;
use varve_runtime::block_in_place;
use varve_service::{Caller, QueryResponse, internal_query};
use varve_wire::v1::ClusterProblem;

use self::comparison::{Comparison, Findings};
use crate::Ruler;
use crate::group::{GroupRunner, LastOutput};
use crate::problems::printable;
use crate::rules::Group;
use crate::storage::SourceReader;

/// Interval between searches for the groups whose check is due. It is not a whole second, so that
/// the search does not always coincide with the evaluation of a group.
const POLL_INTERVAL: Duration = Duration::from_millis(700);
/// Number of evaluations between the checks of a group.
const CHECK_EVALUATIONS: i64 = 5;
/// Maximum time range of a check. The range must contain two samples of the sender.
const MAX_RANGE_MS: i64 = 10 * 60_000;
/// Maximum number of evaluations in the time range of a check.
const MAX_RANGE_EVALUATIONS: i64 = 120;
/// Length of the pause after a check, as a multiple of the check's duration.
const PAUSE_FACTOR: u32 = 19;
/// Maximum pause after a check, so that a slow query does not delay the other tenants for long.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The result of the last check of a group.
#[derive(Default)]
pub(crate) struct DuplicateCheck {
    /// The slot whose output was checked, in milliseconds since the epoch.
    slot_ms: i64,
    /// The value of [`Findings::groups_hash`].
    groups_hash: u64,
    by_metric: BTreeMap<String, Duplicate>,
}

/// A recorded metric that has another writer. Times are in milliseconds since the epoch.
struct Duplicate {
    /// One series of the other writer, as printable text.
    example: String,
    /// The time of the first check that found the other writer.
    found_ms: i64,
    /// The timestamp of the other writer's newest sample.
    newest_ms: i64,
}

impl Duplicate {
    fn is_confirmed(&self) -> bool {
        self.newest_ms > self.found_ms
    }
}

impl DuplicateCheck {
    fn next_slot(&self, interval: i64) -> i64 {
        let is_settled = self.by_metric.values().all(Duplicate::is_confirmed);
        let delay = interval.saturating_mul(if is_settled { CHECK_EVALUATIONS } else { 1 });
        self.slot_ms + delay.min(MAX_RANGE_MS)
    }

    fn update(&mut self, found: Findings, now_ms: i64) {
        // The samples of a group's previous definition must not confirm an earlier finding.
        if std::mem::replace(&mut self.groups_hash, found.groups_hash) != found.groups_hash {
            self.by_metric.retain(|_, duplicate| duplicate.is_confirmed());
        }
        let previous = std::mem::take(&mut self.by_metric);
        for (series, newest_ms) in found.series {
            let (metric, example) = (series.metric_name(), printable(&series.to_string()));
            let found_ms = previous.get(metric).map_or(now_ms, |known| known.found_ms);
            self.by_metric.insert(metric.to_owned(), Duplicate { example, found_ms, newest_ms });
        }
    }
}

impl Ruler {
    /// Checks the groups of this node, one at a time. Never returns.
    pub(crate) async fn check_duplicates(&self) {
        loop {
            for runner in self.supervisor.runners() {
                let interval = runner.group().interval;
                let next_slot = runner.duplicates.lock().next_slot(interval);
                if let Some(output) = runner.output_since(next_slot) {
                    let started = Instant::now();
                    self.check_group(&runner, output).await;
                    sleep(MAX_PAUSE.min(started.elapsed() * PAUSE_FACTOR)).await;
                }
            }
            self.shared.metrics.duplicate_metrics.set(self.duplicate_problems().len() as i64);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns one problem for each tenant and metric that a sender also writes.
    pub(crate) fn duplicate_problems(&self) -> Vec<ClusterProblem> {
        let mut problems = BTreeMap::new();
        for runner in self.supervisor.runners() {
            let group = runner.group();
            let tenant = &group.key.tenant;
            for (metric, duplicate) in &runner.duplicates.lock().by_metric {
                if duplicate.is_confirmed() && group.outputs.contains(metric) {
                    let entry = problems.entry((metric.clone(), tenant.clone()));
                    entry.or_insert_with(|| problem(tenant, metric, &duplicate.example));
                }
            }
        }
        problems.into_values().collect()
    }

    /// Updates the result of a group. A failed check keeps the previous result.
    async fn check_group(&self, runner: &GroupRunner, output: LastOutput) {
        runner.duplicates.lock().slot_ms = output.slot_ms;
        match self.find_duplicates(&output).await {
            Ok(found) => runner.duplicates.lock().update(found, self.shared.clock.now_ms()),
            // An outage has its own reports.
            Err(error) if error.kind.is_retryable() => {}
            Err(error) => {
                let (tenant, group) = (&output.group.key.tenant, &output.group.key.name);
                tracing::warn!(%tenant, group, %error, "failed to check recorded metrics for other writers");
            }
        }
    }

    async fn find_duplicates(&self, output: &LastOutput) -> Result<Findings, Error> {
        if output.series.iter().all(|series| series.is_empty()) {
            return Ok(Findings::default());
        }
        let response = self.read_recorded(&output.group, output.time_ms()).await?;
        let QueryValue::Matrix(stored) = &response.value else {
            return Err(Error::execution("query result is not a matrix"));
        };
        let limits = self.deps.backfiller.host.limits(&output.group.key.tenant);
        let (groups, options) = (self.shared.groups(), self.shared.storage.parse_options());
        Ok(block_in_place(|| {
            let groups = groups.values().map(|group| &**group);
            Comparison::new(output, groups, |labels| limits.stored_labels(labels).ok())
                .find(stored, &options)
        }))
    }

    /// Returns the recent samples of the metrics that `group` records, without federated clusters.
    async fn read_recorded(
        &self,
        group: &Group,
        time_ms: i64,
    ) -> Result<QueryResponse<QueryValue>, Error> {
        let any_of = |label: &str, values: Vec<&str>| {
            let matcher = Matcher::new(MatchOp::Regex, label, &literal_pattern(values));
            matcher.map_err(|e| Error::invalid(e.to_string()))
        };
        let mut matchers = vec![any_of(METRIC_NAME, recorded_metrics(group).collect())?];
        if let Some(each) = &group.key.each {
            // A ruler with a global view can record the metric without the label.
            matchers.push(any_of(&each.label, vec![each.value.as_str(), ""])?);
        }
        let range_ms = MAX_RANGE_MS.min(group.interval.saturating_mul(MAX_RANGE_EVALUATIONS));
        let expr = format!("{}[{range_ms}ms]", selector(matchers));

        let caller = Caller { is_builtin: true, no_store: true, ..Caller::default() };
        let owner = &group.key.tenant;
        let SourceReader { querier, tenant } =
            self.shared.storage.reader(owner, slice::from_ref(owner), caller)?;
        let querier = querier.local_querier().unwrap_or(querier);
        let mut query = internal_query(&*querier, &tenant, &expr, time_ms, true)?;
        // Only the memory limit applies, because the query covers the output of many rules.
        (query.query.limits.series, query.query.limits.samples) = (0, 0);
        querier.instant(tenant, query).await
    }
}

fn recorded_metrics(group: &Group) -> impl Iterator<Item = &str> {
    group.rules.iter().filter(|rule| rule.is_recording()).map(|rule| rule.name.as_str())
}

fn problem(tenant: &TenantId, metric: &str, example: &str) -> ClusterProblem {
    ClusterProblem {
        // All rulers use the same summary, so that the cluster status lists the metric once.
        summary: format!(
            "metric {metric:?} of tenant {tenant} is recorded by both a sender and a rule"
        ),
        impact: format!("queries count the metric twice; the sender writes {example}"),
        remedy: "remove the rule from Varve, or stop sending the metric".to_owned(),
        runbook: "VarveMetricRecordedTwice".to_owned(),
        group: "metrics are recorded twice".to_owned(),
        ..Default::default()
    }
}
