//! Converts the query result of a rule to samples or alert conditions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use varve_model::{
    Error, ErrorKind, LabelSet, Labels, METRIC_NAME, Matcher, MetricType, RequestMemory,
    is_metadata_label,
};
use varve_promql::parse::parse_expr_within;
use varve_promql::source::Reservation;
use varve_promql::value::{InstantSample, Value};
use varve_runtime::block_in_place;
use varve_template::{Data, Template};

use super::Shared;
use crate::rules::{Rule, RuleMetadata, Templates};
use crate::storage::{RuleResult, Scope};
use varve_alerting::alerts::{Alerts, Condition, Conditions, resolve_all};
use varve_service::OutputSample;

/// Maximum memory for parsing a query that a template builds, in bytes.
const MAX_TEMPLATE_QUERY_MEMORY: usize = 4 << 20;
const TIMED_OUT: &str = "the rule's templates have timed out (querier.timeout or \
    query_max_duration); simplify them or select fewer series";

/// Maximum total size of the labels and annotations that one evaluation of a rule adds to its result.
const MAX_ADDED_BYTES: usize = 64 << 20;
/// Size of a recording rule's name and labels that does not count toward [`MAX_ADDED_BYTES`].
const FREE_BYTES_PER_SERIES: usize = 256;
/// Memory of an output series apart from its labels, in bytes: its entries in the batch, in the write
/// and in the sets of written series.
const BUFFER_BYTES_PER_SERIES: usize = 2 * size_of::<OutputSample>() + 4 * size_of::<Labels>();

/// Adds `bytes` to `total`.
///
/// # Errors
/// Fails if the total exceeds [`MAX_ADDED_BYTES`].
fn count_added(total: &mut usize, bytes: usize) -> Result<(), Error> {
    *total = total.saturating_add(bytes);
    if *total > MAX_ADDED_BYTES {
        return Err(Error::execution(format!(
            "the rule's labels and annotations exceed the limit of {MAX_ADDED_BYTES} bytes for all \
             of its results; shorten them or select fewer series"
        )));
    }
    Ok(())
}

/// Returns the size of the name and labels that a recording rule adds to `series` series.
///
/// # Errors
/// Fails if the size exceeds [`MAX_ADDED_BYTES`].
fn added_bytes(rule: &Rule, series: usize) -> Result<usize, Error> {
    let labels: usize = rule.labels.iter().map(|(name, value)| name.len() + value.len()).sum();
    let added = rule.name.len() + labels;
    count_added(&mut 0, added.saturating_sub(FREE_BYTES_PER_SERIES).saturating_mul(series))?;
    Ok(added * series)
}

/// Reserves query memory for converting the result of a recording rule to samples, and for encoding
/// these samples. The samples replace the result, so keep both reservations until they are written.
///
/// # Errors
/// Fails if the output exceeds [`MAX_ADDED_BYTES`] or the query memory.
pub(super) fn reserve_buffers(
    rule: &Rule,
    result: &RuleResult,
) -> Result<Option<Reservation>, Error> {
    let Some(memory) = &result.memory else { return Ok(None) };
    let series = result.samples.len();
    let bytes = memory.bytes() + 2 * added_bytes(rule, series)? + series * BUFFER_BYTES_PER_SERIES;
    Ok(Some(Reservation::new(memory.budget(), bytes)?))
}

impl Shared {
    /// Returns one alert condition per sample, with label and annotation templates expanded. Skips the
    /// conditions for which `accept` returns `false`.
    ///
    /// A template can run for a long time, so the expansion does not occupy an async worker. All
    /// templates together have the tenant's query timeout, and each of their queries has its own.
    /// After half of that time, annotations get an error text, so that their alerts still fire.
    pub(crate) fn conditions(
        &self,
        scope: Scope<'_>,
        rule: &Rule,
        templates: (&Templates, &Templates),
        samples: Vec<InstantSample>,
        at: i64,
        accept: impl FnMut(&Labels, &mut Condition) -> bool,
    ) -> Result<Conditions, Error> {
        if samples.is_empty() {
            return Ok(Conditions::new());
        }
        block_in_place(|| self.expand_conditions(scope, rule, templates, samples, at, accept))
    }

    fn expand_conditions(
        &self,
        scope: Scope<'_>,
        rule: &Rule,
        (labels, annotations): (&Templates, &Templates),
        samples: Vec<InstantSample>,
        at: i64,
        mut accept: impl FnMut(&Labels, &mut Condition) -> bool,
    ) -> Result<Conditions, Error> {
        let timeout = self.storage.querier.query_limits(scope.tenant).duration;
        let (started, query_time) = (Instant::now(), Cell::new(Duration::ZERO));
        let check_time = |limit| match started.elapsed().saturating_sub(query_time.get()) > limit {
            true => Err(Error::new(ErrorKind::Timeout, TIMED_OUT)),
            false => Ok(()),
        };
        // A template can keep its query results in variables until its expansion ends.
        let reserved = RefCell::new(Vec::new());
        let run_query = |text: &str| -> Result<Vec<InstantSample>, String> {
            let memory = RequestMemory::with_limit(
                MAX_TEMPLATE_QUERY_MEMORY,
                "fixed limit for queries in templates",
            );
            let expr = parse_expr_within(text, &self.storage.parse_options(), &memory);
            let mut expr = expr.map_err(|e| e.to_string())?;
            if let Some(each) = scope.each {
                expr.add_matcher(&Matcher::equal(&each.label, &each.value));
            }
            let text = expr.to_string();
            let (result, sent) = (self.storage.query(scope, &text, at), Instant::now());
            let result = tokio::task::block_in_place(|| Handle::current().block_on(result));
            query_time.update(|total| total + sent.elapsed());
            let result = result.map_err(|e| e.to_string())?;
            reserved.borrow_mut().push(result.memory);
            Ok(result.samples)
        };
        let (mut conditions, mut added) = (BTreeMap::new(), 0);
        for sample in samples {
            let mut expand = |name: &str, template: &Template, is_label: bool| {
                let check = || check_time(if is_label { timeout } else { timeout / 2 });
                let text = template.expand(&Data {
                    labels: &sample.labels,
                    external_labels: &self.external_labels,
                    external_url: &self.external_url,
                    value: &sample.value,
                    now_ms: at,
                    query: &run_query,
                    check: &check,
                });
                reserved.borrow_mut().clear();
                if is_label && text.is_err() {
                    // A timeout must not become a label value, which would replace the alert.
                    check()?;
                }
                let text = text.unwrap_or_else(|e| format!("<error expanding template: {e}>"));
                count_added(&mut added, name.len() + text.len()).map(|()| text)
            };
            let mut alert_labels = sample.labels.builder();
            for (name, template) in labels {
                alert_labels.set(name, &expand(name, template, true)?);
            }
            alert_labels.set("alertname", &rule.name);
            let annotations = annotations
                .iter()
                .map(|(name, text)| Ok((name.clone(), expand(name, text, false)?)));
            let annotations = annotations.collect::<Result<_, Error>>()?;
            count_added(&mut added, rule.name.len())?;
            let value = match sample.value {
                Value::Float(value) => scientific(value),
                Value::Histogram(_) => scientific(0.0),
            };
            let mut condition = Condition { annotations, value };
            let alert_labels = alert_labels.build().filter(|name| !is_metadata_label(name));
            if accept(&alert_labels, &mut condition)
                && conditions.insert(alert_labels, condition).is_some()
            {
                let text =
                    "vector contains metrics with the same labelset after applying alert labels";
                return Err(Error::execution(text));
            }
        }
        Ok(conditions)
    }

    /// Returns the samples that a recording rule writes.
    pub(crate) fn recording_samples(
        &self,
        rule: &Rule,
        metadata: &RuleMetadata,
        samples: Vec<InstantSample>,
        limit: usize,
    ) -> Result<Vec<OutputSample>, Error> {
        added_bytes(rule, samples.len())?;
        let features = self.metadata_features;
        let mut seen = LabelSet::default();
        let mut output = Vec::with_capacity(samples.len());
        for sample in samples {
            let mut labels = sample.labels.builder();
            labels.set(METRIC_NAME, &rule.name);
            for (name, value) in &rule.labels {
                labels.set(name, value);
            }
            labels.remove("__type__").remove("__unit__");
            let metadata = metadata.of(&sample, features);
            if let Some(metadata) = metadata.as_ref().filter(|_| features.labels) {
                labels.set("__unit__", &metadata.unit);
                if metadata.kind != MetricType::Unknown {
                    labels.set("__type__", metadata.kind.as_str());
                }
            }
            let labels = labels.build();
            if !seen.insert(labels.clone()) {
                let text =
                    "vector contains metrics with the same labelset after applying rule labels";
                return Err(Error::execution(text));
            }
            output.push(OutputSample { labels, value: Some(sample.value), metadata });
        }
        if limit > 0 && output.len() > limit {
            let text = format!("exceeded limit of {limit} with {} series", output.len());
            return Err(Error::execution(text));
        }
        Ok(output)
    }
}

/// Enforces a group's `limit` on the active alerts of one rule. 0 means no limit.
///
/// # Errors
/// Fails if the limit is exceeded. All alerts are then resolved at `at`.
pub(crate) fn limit_alerts(alerts: &mut Alerts, limit: usize, at: i64) -> Result<(), Error> {
    let active = alerts.values().filter(|alert| alert.is_active()).count();
    if limit > 0 && active > limit {
        resolve_all(alerts, at);
        return Err(Error::execution(format!("exceeded limit of {limit} with {active} alerts")));
    }
    Ok(())
}

/// Returns the `ALERTS` and `ALERTS_FOR_STATE` samples of the active alerts.
pub(crate) fn alert_samples(rule: &Rule, alerts: &Alerts) -> Vec<OutputSample> {
    let mut samples = Vec::new();
    for alert in alerts.values().filter(|alert| alert.is_active()) {
        // Start with the rule's unexpanded labels, as Prometheus does. A label whose template
        // expands to an empty string therefore keeps the template text.
        let mut labels = Labels::empty().builder();
        for (name, value) in rule.labels.iter().map(|(n, v)| (&**n, &**v)).chain(&alert.labels) {
            labels.set(name, value);
        }
        labels.remove("__type__").remove("__unit__").set(METRIC_NAME, "ALERTS_FOR_STATE");
        let since = alert.active_ms.div_euclid(1_000) as f64;
        samples.push(OutputSample::new(labels.build(), Some(Value::Float(since))));
        let state = if alert.is_firing() { "firing" } else { "pending" };
        labels.set(METRIC_NAME, "ALERTS").set("alertstate", state);
        samples.push(OutputSample::new(labels.build(), Some(Value::Float(1.0))));
    }
    samples
}

/// Formats a value like Go's `%e` with the shortest exact precision, such as `1e+00`.
fn scientific(value: f64) -> String {
    if !value.is_finite() {
        return varve_promql::number::general(value);
    }
    let text = format!("{value:e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    format!("{digits}e{}{:02}", if exponent < 0 { '-' } else { '+' }, exponent.abs())
}
