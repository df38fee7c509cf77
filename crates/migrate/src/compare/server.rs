//! A client for the Prometheus query API.

use std::collections::BTreeMap;

use reqwest::RequestBuilder;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use varve_model::{METRIC_NAME, Matcher, with_causes};

use crate::Endpoint;
use crate::endpoint::{seconds, selector};

/// The time range and step of the queries, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) step: i64,
}

impl Range {
    /// Returns the number of evaluation times.
    pub(super) fn points(self) -> usize {
        ((self.end - self.start) / self.step + 1) as usize
    }

    /// Returns the evaluation times.
    pub(super) fn times(self) -> impl Iterator<Item = i64> {
        (self.start..=self.end).step_by(self.step as usize)
    }
}

/// A series in a query response. Times are in seconds.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Series {
    pub(super) metric: BTreeMap<String, String>,
    pub(super) values: Vec<(f64, String)>,
    pub(super) histograms: Vec<(f64, serde_json::Value)>,
}

/// One of the two compared servers. Its errors name the server and the cause.
#[derive(Debug)]
pub(super) struct Server {
    /// The name of the server in error messages: `old` or `new`.
    name: &'static str,
    endpoint: Endpoint,
    /// The parameters of every request.
    params: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct ApiResponse<T> {
    data: Option<T>,
    #[serde(default)]
    error: String,
}

#[derive(Deserialize)]
struct QueryData {
    result: Vec<Series>,
}

impl Server {
    /// Creates a client whose `params` override the `defaults`.
    pub(super) fn new(
        name: &'static str,
        endpoint: &Endpoint,
        defaults: &[(&str, &str)],
        params: &[(String, String)],
    ) -> Self {
        let defaults = defaults.iter().map(|(name, value)| (name.to_string(), value.to_string()));
        let params = defaults.chain(params.iter().cloned()).collect();
        Self { name, endpoint: endpoint.clone(), params }
    }

    /// Runs a range query.
    pub(super) async fn query_range(
        &self,
        query: &str,
        range: Range,
    ) -> Result<Vec<Series>, String> {
        let [start, end, step] = [range.start, range.end, range.step].map(seconds);
        self.evaluate("query_range", query, &[("start", start), ("end", end), ("step", step)]).await
    }

    /// Runs an instant query at `time`, in milliseconds.
    pub(super) async fn query(&self, query: &str, time: i64) -> Result<Vec<Series>, String> {
        self.evaluate("query", query, &[("time", seconds(time))]).await
    }

    /// Returns the values of `label` among the series that match `selector`, which may be empty.
    pub(super) async fn label_values(
        &self,
        label: &str,
        selector: &str,
        range: Range,
    ) -> Result<Vec<String>, String> {
        let mut query = vec![("start", seconds(range.start)), ("end", seconds(range.end))];
        query.extend((!selector.is_empty()).then(|| ("match[]", selector.to_owned())));
        let url = self.endpoint.api(&format!("label/{label}/values"));
        self.send(self.endpoint.client.get(url).query(&query)).await
    }

    /// Returns whether any of `selectors` has series in `range`. A failed request finds none.
    pub(super) async fn has_series(&self, selectors: &[Vec<Matcher>], range: Range) -> bool {
        for matchers in selectors {
            let names = self.label_values(METRIC_NAME, &selector(matchers), range).await;
            if names.is_ok_and(|names| !names.is_empty()) {
                return true;
            }
        }
        false
    }

    async fn evaluate(
        &self,
        route: &str,
        query: &str,
        times: &[(&str, String)],
    ) -> Result<Vec<Series>, String> {
        let query = [("query", query.to_owned())];
        let request = self.endpoint.client.post(self.endpoint.api(route));
        Ok(self.send::<QueryData>(request.form(&[&query, times].concat())).await?.result)
    }

    async fn send<T: DeserializeOwned>(&self, request: RequestBuilder) -> Result<T, String> {
        let failed = |cause: &dyn std::fmt::Display| {
            format!("query failed on the {} server: {cause}", self.name)
        };
        let response = request.query(&self.params).send().await;
        let response = response.map_err(|e| failed(&with_causes(&e.without_url())))?;
        let status = response.status();
        let body: ApiResponse<T> = response.json().await.map_err(|_| failed(&status))?;
        body.data.ok_or_else(|| failed(&body.error))
    }
}
