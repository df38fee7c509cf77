//! A client for the Prometheus query API.

use std::collections::BTreeMap;

use reqwest::Client;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use varve_model::with_causes;

use crate::commands::CommandError;

/// The time range and step of the queries, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) step: i64,
}

/// A series in a range query response. Histograms are compared as text.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Series {
    #[serde(default)]
    pub(super) metric: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) values: Vec<(f64, String)>,
    #[serde(default)]
    pub(super) histograms: Vec<(f64, serde_json::Value)>,
}

/// One of the two compared servers.
#[derive(Debug)]
pub(super) struct Server {
    /// The name of the server in error messages: `old` or `new`.
    name: &'static str,
    url: String,
    client: Client,
}

#[derive(Deserialize)]
struct ApiResponse<T> {
    data: Option<T>,
    #[serde(default)]
    error: String,
}

impl Server {
    /// Creates a client that sends `headers`, each `NAME: VALUE`, with every request.
    pub(super) fn new(
        name: &'static str,
        url: &str,
        headers: &[String],
    ) -> Result<Self, CommandError> {
        let mut all = HeaderMap::new();
        for header in headers {
            let (name, value) = header
                .split_once(':')
                .ok_or_else(|| format!("invalid header {header:?}: expected NAME: VALUE"))?;
            all.insert(HeaderName::try_from(name.trim())?, HeaderValue::from_str(value.trim())?);
        }
        let client = varve_tls::http_client().default_headers(all).build()?;
        Ok(Self { name, url: url.trim_end_matches('/').to_owned(), client })
    }

    /// Runs a range query.
    ///
    /// # Errors
    /// Returns a message that names the server and the cause.
    pub(super) async fn query_range(
        &self,
        query: &str,
        range: Range,
    ) -> Result<Vec<Series>, String> {
        #[derive(Deserialize)]
        struct Data {
            result: Vec<Series>,
        }
        let seconds = |ms: i64| (ms / 1000).to_string();
        let form = [
            ("query", query.to_owned()),
            ("start", seconds(range.start)),
            ("end", seconds(range.end)),
            ("step", seconds(range.step)),
        ];
        let data: Data = self.call("query_range", &form).await?;
        Ok(data.result)
    }

    /// Returns the values of `label` among the series that match `selector`, or none if the request
    /// fails.
    pub(super) async fn label_values(
        &self,
        label: &str,
        selector: &str,
        range: Range,
    ) -> Vec<String> {
        let mut query = vec![("start", (range.start / 1000).to_string())];
        query.extend((!selector.is_empty()).then(|| ("match[]", selector.to_owned())));
        let url = format!("{}/api/v1/label/{label}/values", self.url);
        let response = self.client.get(url).query(&query).send().await;
        let Ok(response) = response else { return Vec::new() };
        response
            .json::<ApiResponse<Vec<String>>>()
            .await
            .ok()
            .and_then(|r| r.data)
            .unwrap_or_default()
    }

    async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        form: &[(&str, String)],
    ) -> Result<T, String> {
        let failed = |cause: &dyn std::fmt::Display| {
            format!("query failed on the {} server: {cause}", self.name)
        };
        let request = self.client.post(format!("{}/api/v1/{path}", self.url)).form(form);
        let response = request.send().await.map_err(|e| failed(&with_causes(&e)))?;
        let status = response.status();
        let body: ApiResponse<T> = response.json().await.map_err(|_| failed(&status))?;
        body.data.ok_or_else(|| failed(&body.error))
    }
}
