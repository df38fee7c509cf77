//! Evaluates standard queries through `/api/v1/query` and `/api/v1/query_range`.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde::Deserialize;
use serde::de::IgnoredAny;
use varve_model::{Labels, METRIC_NAME, Series, TimeRange};
use varve_promql::engine::{Query, ReadLimits};
use varve_promql::source::{Reservation, unlimited_budget};
use varve_promql::value::QueryStats;

use super::{Coverage, HttpClient, seconds};
use crate::Origin;
use crate::client::{Failure, is_promql_annotation, unavailable};
use crate::lists::ListQuery;
use crate::selector::has_label;
use crate::standard::{
    Assumptions, Dialect, QueryCall, RemoteEngine, RemoteOutput, declined, result_value,
};

/// Memory of a response body and its parsed series, as a multiple of the size of the body.
const BODY_MEMORY_FACTOR: usize = 4;
/// The feature flags that change the results of queries, but not the result of a canary query.
const HIDDEN_FEATURES: [&str; 2] = ["promql-native-histograms-as-classic", "use-start-timestamps"];

#[derive(Deserialize)]
struct Flags {
    #[serde(default, rename = "enable-feature")]
    features: String,
}

#[derive(Deserialize)]
struct QueryResponse {
    data: QueryData,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(default)]
    infos: Vec<String>,
}

#[derive(Deserialize)]
struct QueryData {
    result: Vec<FloatSeries>,
    stats: Option<Stats>,
}

#[derive(Deserialize)]
struct Stats {
    samples: SampleStats,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SampleStats {
    total_queryable_samples: u64,
    samples_read: Option<u64>,
    series_touched: Option<u64>,
}

/// A series that is converted as soon as it is parsed, which keeps the parsed response small.
#[derive(Deserialize)]
#[serde(try_from = "JsonSeries")]
struct FloatSeries(Series);

#[derive(Deserialize)]
struct JsonSeries {
    metric: BTreeMap<String, String>,
    value: Option<(f64, String)>,
    #[serde(default)]
    values: Vec<(f64, String)>,
    #[serde(alias = "histogram")]
    histograms: Option<IgnoredAny>,
}

impl TryFrom<JsonSeries> for FloatSeries {
    type Error = String;

    fn try_from(json: JsonSeries) -> Result<Self, String> {
        if json.histograms.is_some() {
            return Err("JSON omits the schema and the reset hint of native histograms".to_owned());
        }
        let labels = Labels::from_pairs(json.metric).map_err(|e| e.to_string())?;
        let mut series = Series { labels, ..Series::default() };
        for (seconds, text) in json.value.into_iter().chain(json.values) {
            let value = text.parse().map_err(|_| format!("invalid sample value {text:?}"))?;
            series.floats.push((seconds * 1000.0).round() as i64, value, 0);
        }
        Ok(Self(series))
    }
}

impl SampleStats {
    fn complete(self) -> Option<QueryStats> {
        Some(QueryStats {
            samples: self.total_queryable_samples,
            samples_read: self.samples_read?,
            series: self.series_touched?,
            ..QueryStats::default()
        })
    }
}

/// Returns the path and the parameters of a request. Prometheus ignores the parameters that only
/// Varve supports.
fn parameters(call: QueryCall<'_>) -> (&'static str, Vec<(&'static str, String)>) {
    let Query { text, start_ms, end_ms, step_ms, lookback_ms, limits, .. } = call.query;
    let duration = |ms: i64| format!("{ms}ms");
    let timeout = format!("{}ms", call.timeout.as_millis());
    let mut form = vec![("query", text.to_string()), ("timeout", timeout)];
    form.extend(lookback_ms.map(|ms| ("lookback_delta", duration(ms))));
    let resolution = call.query.max_source_resolution;
    form.extend(resolution.map(|one| ("max_source_resolution", seconds(one.ms()))));
    if *limits != ReadLimits::default() {
        // Statistics bypass the results cache of a Varve cluster, so only limits justify them.
        form.push(("stats", "true".to_owned()));
        form.push(("max_series", limits.series.to_string()));
        form.push(("max_samples_read", limits.samples.to_string()));
    }
    if *step_ms == 0 {
        form.push(("time", seconds(*start_ms)));
        return ("query", form);
    }
    form.extend([("start", seconds(*start_ms)), ("end", seconds(*end_ms))]);
    form.push(("step", duration(*step_ms)));
    ("query_range", form)
}

#[async_trait]
impl RemoteEngine for HttpClient {
    async fn describe(&self, origin: &Origin) -> Result<Dialect, Failure> {
        let budget = unlimited_budget();
        let flags = self.get(origin, "status/flags", Vec::new(), TimeRange::ALL, &budget).await;
        let (Flags { features }, _) =
            flags.map_err(|_| declined("failed to read /api/v1/status/flags"))?.list;
        match HIDDEN_FEATURES.iter().find(|feature| features.contains(*feature)) {
            Some(feature) => Err(declined(format!("the feature {feature} is enabled"))),
            None => Ok(Dialect::default()),
        }
    }

    async fn query(&self, call: QueryCall<'_>) -> Result<RemoteOutput, Failure> {
        let (path, form) = parameters(call);
        let request = self.client().post(format!("{}/api/v1/{path}", self.base)).form(&form);
        let mut response = self.send_unchecked(request, call.origin).await?;
        if !response.status().is_success() {
            return Err(declined(format!("server returned {}", response.status())));
        }
        let coverage = Coverage::of(&response);
        let is_varve = coverage.is_some();
        if let Some(coverage) = coverage.and_then(Coverage::into_warning) {
            return Err(declined(format!("the result is incomplete: {coverage}")));
        }
        let (mut body, mut body_memory) = (Vec::new(), Reservation::new(call.budget, 0)?);
        while let Some(fragment) = response.chunk().await.map_err(unavailable)? {
            body_memory.grow(BODY_MEMORY_FACTOR * fragment.len())?;
            body.extend_from_slice(&fragment);
        }
        let QueryResponse { data: QueryData { result, stats }, warnings, infos } =
            serde_json::from_slice(&body).map_err(declined)?;
        // These messages do not report missing data. A read of the samples returns their severity.
        let mut notes = infos.iter().chain(warnings.iter().filter(|_| is_varve));
        if let Some(note) = notes.find(|text| !is_promql_annotation(text)) {
            return Err(declined(note));
        }
        let value = result_value(call.query, result.into_iter().map(|one| one.0).collect())?;
        Ok(RemoteOutput {
            reserved: Reservation::new(call.budget, value.memory())?,
            value,
            annotations: [warnings, infos].concat(),
            stats: stats.and_then(|stats| stats.samples.complete()),
        })
    }

    async fn check(
        &self,
        call: QueryCall<'_>,
        assumptions: &Assumptions<'_>,
    ) -> Result<(), Failure> {
        let mut selectors = Vec::new();
        for (matchers, _) in &assumptions.reads {
            // The other matchers could make the URL too long.
            let names = matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME);
            for label in &assumptions.absent_labels {
                let selector: Vec<_> = names.clone().cloned().chain([has_label(label)]).collect();
                if !selectors.contains(&selector) {
                    selectors.push(selector);
                }
            }
        }
        if selectors.is_empty() {
            return Ok(());
        }
        let query = ListQuery { selectors, range: assumptions.range(), limit: 1 };
        match self.list_series(call.origin, &query, call.budget).await {
            // If series are missing from the list, the query reports that they are missing from its result.
            Ok(found) if found.list.items.is_empty() => Ok(()),
            _ => Err(declined("a selected series may store an external label or a replica label")),
        }
    }
}
