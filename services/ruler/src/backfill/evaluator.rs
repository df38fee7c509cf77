//! Evaluates one rule at consecutive slots, with as few queries as memory allows.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::block_in_place;
use varve_model::{Error, ErrorKind, LabelSet, Series, TimeRange};
use varve_promql::parse::parse_expr;
use varve_promql::value::{InstantSample, Value};
use varve_service::{NamedLimit, OutputSample, WriteLimits};

use super::alerts::AlertState;
use super::buffer::Buffer;
use super::report::Report;
use crate::group::Shared;
use crate::rules::{Group, Kind};
use crate::storage::RuleResult;

/// Number of slots in a rule's first query. The number doubles while the results are small.
const FIRST_STEPS: i64 = 32;
/// Maximum number of slots in one query.
const MAX_STEPS: i64 = 1_440;
/// Size of the samples in a query result, in bytes, above which the number of slots is halved.
const TARGET_RESULT_BYTES: usize = 8 << 20;
/// Maximum number of consecutive retries of a query for a single slot.
const MAX_RETRIES: u32 = 3;
/// Delay before a retry, multiplied by the number of the retry.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The state of one rule, for one `for_each` value.
pub(super) struct Evaluator {
    /// A group that has only this rule.
    group: Group,
    next_slot: i64,
    /// The time after which no slot is evaluated.
    end: i64,
    /// Number of slots in the next query.
    steps: i64,
    /// The upper bound of `steps`. It is 1 if a range query would change the rule's results.
    max_steps: i64,
    retries: u32,
    /// The series limit of each output metric that has one.
    series_limits: Vec<(String, NamedLimit)>,
    /// The series that the last successful evaluation produced.
    active_series: LabelSet,
    alerts: AlertState,
}

impl Evaluator {
    /// Creates an evaluator for the only rule of `group`, at the slots in `range`.
    pub(super) async fn new(
        shared: &Shared,
        group: Group,
        range: TimeRange,
        limits: &dyn WriteLimits,
    ) -> Result<Self, Error> {
        let rule = &group.rules[0];
        let expr = parse_expr(&rule.expr, &shared.storage.parse_options());
        let max_steps = if expr.is_ok_and(|expr| expr.is_stepwise()) { MAX_STEPS } else { 1 };
        let limit = |metric: &str| Some((metric.to_owned(), limits.series_limit(metric)?));
        let next_slot = group.schedule.after(range.start);
        Ok(Self {
            next_slot,
            end: range.end,
            steps: FIRST_STEPS.min(max_steps),
            max_steps,
            retries: 0,
            series_limits: rule.metrics().filter_map(limit).collect(),
            active_series: LabelSet::default(),
            alerts: AlertState::restore(shared, &group, next_slot).await?,
            group,
        })
    }

    /// Runs one query, and adds the results with timestamps up to `until` to `buffer`. Returns
    /// `false` if no such result remains to be evaluated.
    ///
    /// A failed query is repeated with fewer slots, so an error of the rule affects only the slots
    /// at which it occurs. Such an error is added to `report`.
    ///
    /// # Errors
    /// Fails if queries remain unavailable or are canceled.
    pub(super) async fn advance(
        &mut self,
        shared: &Shared,
        until: i64,
        buffer: &mut Buffer,
        report: &mut Report<'_>,
    ) -> Result<bool, Error> {
        let Group { interval, offset, .. } = self.group;
        let remaining_ms = self.end.min(until + offset) - self.next_slot;
        if remaining_ms < 0 {
            return Ok(false);
        }
        let steps = self.steps.min(remaining_ms / interval + 1);
        let RuleResult { samples: series, memory } = match self.query(shared, steps).await {
            Ok(result) => result,
            Err(error) => return self.handle_error(error, steps, report).await.map(|()| true),
        };
        let bytes: usize = series.iter().map(|s| s.floats.memory() + s.histograms.memory()).sum();
        let is_large = bytes > TARGET_RESULT_BYTES;
        self.steps = if is_large { steps / 2 } else { self.steps.max(steps * 2) };
        (self.steps, self.retries) = (self.steps.clamp(1, self.max_steps), 0);
        block_in_place(|| {
            for _ in 0..steps {
                let samples = series.iter().filter_map(|s| sample_at(s, self.next_slot - offset));
                let output = self.output(shared, samples.collect(), report);
                self.finish_slot(output.as_ref().err(), report);
                if let Ok(output) = output {
                    buffer.push(output, self.next_slot - interval - offset, interval);
                }
                if buffer.is_full() {
                    break;
                }
            }
        });
        drop((series, memory));
        Ok(true)
    }

    /// Returns the results of the rule's expression for the next `steps` slots.
    async fn query(&self, shared: &Shared, steps: i64) -> Result<RuleResult<Vec<Series>>, Error> {
        let Group { interval, offset, rules, .. } = &self.group;
        let (scope, expr, first) = (self.group.scope(), &rules[0].expr, self.next_slot - offset);
        if steps > 1 {
            let last = first + (steps - 1) * interval;
            return shared.storage.query_range(scope, expr, (first, last), *interval).await;
        }
        let to_series = |InstantSample { labels, value, .. }| {
            let mut series = Series { labels, ..Series::default() };
            match value {
                Value::Float(value) => series.floats.push(first, value, 0),
                Value::Histogram(value) => series.histograms.push(first, value, 0),
            }
            series
        };
        let RuleResult { samples, memory } = shared.storage.query(scope, expr, first).await?;
        Ok(RuleResult { samples: samples.into_iter().map(to_series).collect(), memory })
    }

    /// Prepares the next attempt after a query for `steps` slots has failed.
    async fn handle_error(
        &mut self,
        error: Error,
        steps: i64,
        report: &mut Report<'_>,
    ) -> Result<(), Error> {
        let is_retryable = error.kind.is_retryable();
        if error.kind == ErrorKind::Canceled || (is_retryable && self.retries == MAX_RETRIES) {
            let rule = &self.group.rules[0].name;
            return Err(Error::new(error.kind, format!("rule {rule:?}: {error}")));
        }
        self.steps = (steps / 8).max(1);
        if steps == 1 && is_retryable {
            self.retries += 1;
            tokio::time::sleep(RETRY_DELAY * self.retries).await;
        } else if steps == 1 {
            self.finish_slot(Some(&error), report);
        }
        Ok(())
    }

    fn finish_slot(&mut self, error: Option<&Error>, report: &mut Report<'_>) {
        if let Some(error) = error {
            report.add_failure(format!("{}: {error}", self.group.rules[0].name));
        }
        report.totals.progress.evaluations += 1;
        self.next_slot += self.group.interval;
    }

    /// Converts the query result of the next slot to the samples to store, including staleness
    /// markers for series that have disappeared.
    fn output(
        &mut self,
        shared: &Shared,
        samples: Vec<InstantSample>,
        report: &mut Report<'_>,
    ) -> Result<Vec<OutputSample>, Error> {
        let (group, at) = (&self.group, self.next_slot);
        let rule = &group.rules[0];
        let mut output = match &rule.kind {
            Kind::Record(metadata) => {
                shared.recording_samples(rule, metadata, samples, group.limit)?
            }
            Kind::Alert { durations, labels, annotations } => {
                let templates = (labels, annotations);
                let conditions =
                    shared.conditions(group.scope(), rule, templates, samples, at, |_, _| true)?;
                self.alerts.update(group, &conditions, (at, *durations), report)?
            }
        };
        for (metric, NamedLimit { value, setting }) in &self.series_limits {
            let (mut accepted, produced) = (0, output.len());
            if produced as u64 > *value {
                // As in an ingester, the existing series take precedence.
                output.sort_by_key(|sample| !self.active_series.contains(&sample.labels));
                output.retain(|sample| {
                    let is_limited = sample.labels.metric_name() == metric;
                    accepted += u64::from(is_limited);
                    !is_limited || accepted <= *value
                });
                report.add_refused(setting, produced - output.len());
            }
        }
        let current: LabelSet = output.iter().map(|sample| sample.labels.clone()).collect();
        let ended = self.active_series.difference(&current);
        output.extend(ended.map(|labels| OutputSample::new(labels.clone(), None)));
        self.active_series = current;
        Ok(output)
    }
}

fn sample_at(series: &Series, time_ms: i64) -> Option<InstantSample> {
    let Series { labels, floats, histograms } = series;
    let value = match floats.times.binary_search(&time_ms) {
        Ok(i) => Value::Float(floats.values[i]),
        Err(_) => {
            let i = histograms.times.binary_search(&time_ms).ok()?;
            Value::Histogram(Arc::clone(&histograms.values[i]))
        }
    };
    Some(InstantSample { labels: labels.clone(), time_ms, value })
}
