//! A backend that drives the Varve binary through remote write 2.0 and the HTTP query API. It
//! clears the storage by switching to a new tenant.
//!
//! The API returns neither the schema nor the reset hint of a histogram, so these fields are not
//! compared.

use std::collections::VecDeque;
use std::time::Duration;

use serde_json::Value;
use varve_model::{Labels, Series};
use varve_promql::engine::Query;
use varve_wire::prompb::{RequestV2, compress};

use super::api_histogram::{ApiHistogram, number};
use super::{Backend, Point, QueryResult, ResultValue};
use crate::client::{Client, V2};
use crate::http::Response;
use crate::varve::Varve;

/// A backend that uses a running Varve process.
pub struct Http {
    url: String,
    /// The processes that receive the queries, in round-robin order.
    query_urls: VecDeque<String>,
    client: Client,
    tenants: usize,
}

impl Http {
    /// Creates a backend that starts with the tenant `script-0`.
    pub fn new(varve: &Varve) -> Self {
        let query_urls = [varve.url("")].into();
        Self { url: varve.url(""), query_urls, client: tenant_client(0), tenants: 0 }
    }

    /// Adds a process of the same cluster that receives a share of the queries.
    pub fn with_querier(mut self, varve: &Varve) -> Self {
        self.query_urls.push_back(varve.url(""));
        self
    }
}

fn tenant_client(number: usize) -> Client {
    Client::new(&format!("script-{number}"), Duration::from_secs(60))
}

impl Backend for Http {
    fn clear(&mut self) {
        self.tenants += 1;
        self.client = tenant_client(self.tenants);
    }

    fn load(&mut self, series: Vec<Series>) {
        let mut request = RequestV2::new();
        series.iter().for_each(|s| request.push(s, &[], None));
        let body = compress(&request.finish());
        let response = self.client.write(&format!("{}/api/v1/write", self.url), V2, body);
        assert_eq!(response.status, 204, "failed to write samples: {}", response.body);
    }

    fn evaluate(&mut self, query: &Query) -> Result<QueryResult, String> {
        let seconds = |ms: i64| (ms as f64 / 1000.0).to_string();
        let (start, end) = (seconds(query.start_ms), seconds(query.end_ms));
        let step = seconds(query.step_ms);
        self.query_urls.rotate_left(1);
        let url = &self.query_urls[0];
        let response = match query.step_ms {
            0 => {
                let params = [("query", &*query.text), ("time", &start)];
                self.client.get(&format!("{url}/api/v1/query"), &params)
            }
            _ => {
                let params =
                    [("query", &*query.text), ("start", &start), ("end", &end), ("step", &step)];
                self.client.get(&format!("{url}/api/v1/query_range"), &params)
            }
        };
        parse_response(&response)
    }
}

fn parse_response(response: &Response) -> Result<QueryResult, String> {
    let json = response.json();
    if json["status"] != "success" {
        let error = json["error"].as_str();
        let error = error.ok_or_else(|| format!("{}: {}", response.status, response.body))?;
        // The API prefixes the engine's error with the parameter name.
        return Err(error.trim_start_matches("invalid parameter \"query\": ").to_owned());
    }
    let data = &json["data"];
    let value = parse_value(data["resultType"].as_str().unwrap_or_default(), &data["result"]);
    let texts = |key: &str| {
        let list = json[key].as_array().into_iter().flatten();
        list.filter_map(|t| t.as_str().map(str::to_owned)).collect()
    };
    Ok(QueryResult {
        value: value.ok_or_else(|| format!("malformed result: {data}"))?,
        warnings: texts("warnings"),
        infos: texts("infos"),
    })
}

fn parse_value(kind: &str, result: &Value) -> Option<ResultValue> {
    Some(match kind {
        "scalar" => ResultValue::Scalar(number(&result[1])?),
        "string" => ResultValue::String(result[1].as_str()?.to_owned()),
        "vector" => {
            let one = |s: &Value| Some((labels(&s["metric"])?, points(s)?.pop()?.1));
            ResultValue::Vector(result.as_array()?.iter().map(one).collect::<Option<_>>()?)
        }
        "matrix" => {
            let one = |s: &Value| Some((labels(&s["metric"])?, points(s)?));
            ResultValue::Matrix(result.as_array()?.iter().map(one).collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

fn labels(json: &Value) -> Option<Labels> {
    let pairs = json.as_object()?.iter().map(|(n, v)| Some((n.as_str(), v.as_str()?)));
    Labels::from_pairs(pairs.collect::<Option<Vec<_>>>()?).ok()
}

/// Returns the points of a series, sorted by timestamp.
fn points(series: &Value) -> Option<Vec<(i64, Point)>> {
    let float = |v: &Value| number(v).map(Point::Float);
    let histogram = |v: &Value| ApiHistogram::from_json(v).map(Point::ApiHistogram);
    let mut all = Vec::new();
    let mut add = |point: &Value, read: &dyn Fn(&Value) -> Option<Point>| -> Option<()> {
        all.push(((point[0].as_f64()? * 1000.0).round() as i64, read(&point[1])?));
        Some(())
    };
    for (key, read) in [("value", &float as &dyn Fn(&Value) -> _), ("histogram", &histogram)] {
        if !series[key].is_null() {
            add(&series[key], read)?;
        }
    }
    for (key, read) in [("values", &float as &dyn Fn(&Value) -> _), ("histograms", &histogram)] {
        for point in series[key].as_array().into_iter().flatten() {
            add(point, read)?;
        }
    }
    all.sort_by_key(|(t, _)| *t);
    Some(all)
}
