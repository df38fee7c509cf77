//! Detects how a remote engine evaluates PromQL.
//!
//! Canary queries replace version numbers, which Thanos' gRPC API lacks and other systems report in
//! their own schemes. The canaries read no series.

use std::time::Duration;

use futures::future::join3;
use varve_model::{Labels, Matcher};
use varve_promql::engine::Query;
use varve_promql::source::unlimited_budget;
use varve_promql::value::{QueryValue, Value};

use super::{QueryCall, RemoteEngine, declined};
use crate::Origin;
use crate::client::Failure;

/// The evaluation time of the canaries, in milliseconds.
const CANARY_TIME: i64 = 90_000;

/// A query and its result in Prometheus 3.9 or later with default features.
///
/// - Before 3.0, ranges include their start, so the count is 61.
/// - Before 3.9, `label_replace` fails instead of merging series that do not overlap.
/// - With delayed name removal, the negated series gets the label `delayed` and matches nothing.
/// - With type and unit labels, `rate` returns an annotation.
const BASELINE_CANARY: (&str, f64) = (
    r#"label_replace(
  -label_replace(
    count_over_time(
      label_replace(
        label_replace(vector(time()) < 60, "a", "1", "", "") or vector(time()) >= 60,
        "a", "", "", ""
      )[1m:1s]
    ),
    "__name__", "canary", "", ""
  ),
  "delayed", "$1", "__name__", "(.+)"
) + rate(label_replace(vector(1), "__name__", "canary_total", "", "")[1m:1s])"#,
    -60.0,
);

/// A query with an operator of Prometheus 3.17, and its result.
const CURRENT_CANARY: (&str, f64) = ("vector(6) bitand 3", 2.0);

/// The properties of an engine that evaluates PromQL at least like Prometheus 3.9.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Dialect {
    /// Whether the engine has the version that Varve implements, or a later one.
    pub(crate) is_current: bool,
    /// Whether the storage removes counter resets before `rate` and similar functions see them.
    pub(crate) removes_counter_resets: bool,
    /// Whether the times and the step of a query must be whole seconds.
    pub(crate) needs_whole_seconds: bool,
    /// Whether series can have replica labels, which the engine treats like other labels.
    pub(crate) may_have_replicas: bool,
    /// The labels that all series have in addition to the labels that the engine sees.
    pub(crate) external_labels: Labels,
    /// The matchers that every selector needs.
    pub(crate) required_matchers: Vec<Matcher>,
}

impl Dialect {
    /// Determines the dialect of an engine in one round trip.
    pub(super) async fn probe(
        engine: &dyn RemoteEngine,
        origin: &Origin,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let budget = unlimited_budget();
        let run = async |(text, expected): (&str, f64)| {
            let query = Query::instant(text, CANARY_TIME);
            let call = QueryCall { origin, query: &query, timeout, budget: &budget };
            let output = engine.query(call).await?;
            let QueryValue::Vector(samples) = &output.value else { return Ok(false) };
            let is_expected = matches!(&samples[..], [one] if one.value == Value::Float(expected));
            Ok::<_, Failure>(is_expected && output.annotations.is_empty())
        };
        let (baseline, current, dialect) =
            join3(run(BASELINE_CANARY), run(CURRENT_CANARY), engine.describe(origin)).await;
        if !baseline? {
            return Err(declined("the engine differs from Prometheus 3.9 with default features"));
        }
        Ok(Self { is_current: current.unwrap_or(false), ..dialect? })
    }
}
