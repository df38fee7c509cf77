//! Lists series, labels, exemplars and metadata through the JSON endpoints of the Prometheus API.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use varve_model::promql::selector;
use varve_model::{Exemplar, Labels, Matcher, Metadata, MetricType, TimeRange};
use varve_promql::source::{MemoryBudget, Reservation, unlimited_budget};

use super::HttpClient;
use crate::Origin;
use crate::client::{Failure, ListResponse};
use crate::lists::{ListQuery, ListResult};

/// The bounds that replace an omitted `start` or `end`, so that a cluster does not apply its default
/// time range. The range covers the years 1684 to 2255, which fit into 64-bit nanoseconds.
const WIDEST_RANGE: TimeRange = TimeRange { start: -9_000_000_000_000, end: 9_000_000_000_000 };

type JsonLabels = BTreeMap<String, String>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JsonExemplars {
    series_labels: JsonLabels,
    exemplars: Vec<JsonExemplar>,
}

#[derive(Deserialize)]
struct JsonExemplar {
    labels: JsonLabels,
    value: String,
    /// Seconds since the Unix epoch.
    timestamp: f64,
}

#[derive(Deserialize)]
struct JsonMetadata {
    r#type: String,
    help: String,
    unit: String,
}

fn labels(json: JsonLabels) -> Labels {
    Labels::from_pairs(json).unwrap_or_default()
}

impl HttpClient {
    pub(super) async fn list_series(
        &self,
        origin: &Origin,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<Labels>>, Failure> {
        let list = self.list::<Vec<JsonLabels>>(origin, "series", query, budget);
        Ok(list.await?.map(|(series, charge)| ListResult {
            items: series.into_iter().map(labels).collect(),
            charges: vec![charge],
        }))
    }

    pub(super) async fn list_strings(
        &self,
        origin: &Origin,
        of: Option<&str>,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<String>>, Failure> {
        let path = of.map_or("labels".to_owned(), |name| format!("label/{}/values", escaped(name)));
        let response = self.list(origin, &path, query, budget).await?;
        Ok(response.map(|(items, charge)| ListResult { items, charges: vec![charge] }))
    }

    pub(super) async fn list_exemplars(
        &self,
        origin: &Origin,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<ListResponse<Vec<(Labels, Vec<Exemplar>)>>, Failure> {
        let selectors: Vec<String> = selectors.iter().map(selector).collect();
        let params = vec![("query", selectors.join(" or "))];
        let response = self
            .get::<Vec<JsonExemplars>>(
                origin,
                "query_exemplars",
                params,
                range,
                &unlimited_budget(),
            )
            .await?;
        let exemplar = |one: JsonExemplar| {
            let timestamp = (one.timestamp * 1000.0).round() as i64;
            let value = one.value.parse().unwrap_or(f64::NAN);
            Exemplar { labels: labels(one.labels), value, timestamp }
        };
        let series = |one: JsonExemplars| {
            (labels(one.series_labels), one.exemplars.into_iter().map(exemplar).collect())
        };
        Ok(response.map(|(data, _)| data.into_iter().map(series).collect()))
    }

    pub(super) async fn list_metadata(
        &self,
        origin: &Origin,
        metric: Option<&str>,
    ) -> Result<ListResponse<BTreeMap<String, BTreeSet<Metadata>>>, Failure> {
        type Families = BTreeMap<String, Vec<JsonMetadata>>;
        let params = metric.map(|metric| ("metric", metric.to_owned())).into_iter().collect();
        let response = self
            .get::<Families>(origin, "metadata", params, TimeRange::ALL, &unlimited_budget())
            .await?;
        let convert = |one: JsonMetadata| {
            let kind = MetricType::from_name(&one.r#type);
            Metadata { kind, help: one.help.into(), unit: one.unit.into() }
        };
        let family = |(name, all): (String, Vec<JsonMetadata>)| {
            (name, all.into_iter().map(convert).collect::<BTreeSet<_>>())
        };
        Ok(response.map(|(data, _)| data.into_iter().map(family).collect()))
    }

    async fn list<T: DeserializeOwned>(
        &self,
        origin: &Origin,
        path: &str,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<(T, Reservation)>, Failure> {
        let ListQuery { selectors, range, limit } = query;
        let mut params: Vec<_> = selectors.iter().map(|one| ("match[]", selector(one))).collect();
        if *limit > 0 {
            params.push(("limit", limit.to_string()));
        }
        let TimeRange { start, end } = range.unwrap_or(TimeRange::ALL);
        let start = if start == i64::MIN { WIDEST_RANGE.start } else { start };
        let end = if end == i64::MAX { WIDEST_RANGE.end } else { end };
        self.get(origin, path, params, TimeRange { start, end }, budget).await
    }
}

/// Escapes a label name for use in a URL path. Names with characters other than ASCII letters,
/// digits and underscores use Prometheus' `U__` value encoding.
fn escaped(name: &str) -> String {
    if name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_') {
        return name.to_owned();
    }
    let one = |c: char| match c {
        '_' => "__".to_owned(),
        c if c.is_ascii_alphanumeric() => c.to_string(),
        c => format!("_{:x}_", u32::from(c)),
    };
    format!("U__{}", name.chars().map(one).collect::<String>())
}
