//! A server that answers PromQL.

use std::collections::BTreeMap;

use reqwest::Client;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use varve_model::with_causes;

use crate::cli::Failure;

/// The times that are asked for, in milliseconds since the epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) step: i64,
}

/// A series as it is answered: histograms are compared as text.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Series {
    #[serde(default)]
    pub(super) metric: BTreeMap<String, String>,
    #[serde(default)]
    pub(super) values: Vec<(f64, String)>,
    #[serde(default)]
    pub(super) histograms: Vec<(f64, serde_json::Value)>,
}

/// A server that answers PromQL.
#[derive(Debug)]
pub(super) struct Server {
    /// `old` or `new`.
    name: &'static str,
    url: String,
    client: Client,
}

#[derive(Deserialize)]
struct Reply<T> {
    data: Option<T>,
    #[serde(default)]
    error: String,
}

impl Server {
    /// The one at a URL, which gets these headers with each request.
    pub(super) fn new(name: &'static str, url: &str, headers: &[String]) -> Result<Self, Failure> {
        let mut all = HeaderMap::new();
        for header in headers {
            let (name, value) =
                header.split_once(':').ok_or_else(|| format!("{header:?} is not NAME: VALUE"))?;
            all.insert(HeaderName::try_from(name.trim())?, HeaderValue::from_str(value.trim())?);
        }
        let client = Client::builder().default_headers(all).build()?;
        Ok(Self { name, url: url.trim_end_matches('/').to_owned(), client })
    }

    /// The series that an expression has.
    ///
    /// # Errors
    /// Why there is no answer; names the server.
    pub(super) async fn ask(&self, query: &str, range: Range) -> Result<Vec<Series>, String> {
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

    /// The values of a label, of series that fit a selector; none when it does not answer.
    pub(super) async fn label_values(
        &self,
        label: &str,
        selector: &str,
        range: Range,
    ) -> Vec<String> {
        let mut query = vec![("start", (range.start / 1000).to_string())];
        query.extend((!selector.is_empty()).then(|| ("match[]", selector.to_owned())));
        let url = format!("{}/api/v1/label/{label}/values", self.url);
        let answer = self.client.get(url).query(&query).send().await;
        let Ok(answer) = answer else { return Vec::new() };
        answer.json::<Reply<Vec<String>>>().await.ok().and_then(|r| r.data).unwrap_or_default()
    }

    async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        form: &[(&str, String)],
    ) -> Result<T, String> {
        let failed = |why: &dyn std::fmt::Display| format!("the {} server: {why}", self.name);
        let request = self.client.post(format!("{}/api/v1/{path}", self.url)).form(form);
        let answer = request.send().await.map_err(|e| failed(&with_causes(&e)))?;
        let status = answer.status();
        let reply: Reply<T> = answer.json().await.map_err(|_| failed(&status))?;
        reply.data.ok_or_else(|| failed(&reply.error))
    }
}
