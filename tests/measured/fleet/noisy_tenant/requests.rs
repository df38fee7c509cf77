//! The requests of the noisy tenant. Each request is valid, and only their sum is too much.

use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};
use varve_tests::cardinality_spike::Shape;
use varve_tests::client::V1;
use varve_tests::remote_write::{body, series};

use crate::fleet::schedule::NODES;

/// Number of series in each write of further samples.
const SERIES_PER_WRITER: usize = 200;
/// Number of samples per series in each write. They are one millisecond apart.
const SAMPLES_PER_WRITE: i64 = 100;

/// Queries that read many series or return large results.
const HEAVY_QUERIES: [&str; 4] = [
    r#"{__name__=~".+"}"#,
    "count by (id) (spike)",
    r#"count(label_join(spike, "copy", "-", "id", "url", "url"))"#,
    "sum by (id) (rate(busy[15m]))",
];
/// Queries that need much CPU time but little memory.
const SLOW_QUERIES: [&str; 2] = [
    r#"max_over_time(quantile_over_time(0.9, busy{id="0"}[1m])[5m:10ms])"#,
    "max_over_time(quantile_over_time(0.9, vector(time())[1h:1s])[1d:10s])",
];
const LABEL_PATHS: [&str; 4] =
    ["labels", "label/id/values", "label/url/values", "series?match[]=spike"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Writes that contain only new series of the metric `spike`.
    NewSeries,
    /// Writes of further samples of the metric `busy`.
    Samples,
    HeavyQueries,
    SlowQueries,
    /// Requests for all label names, label values or series.
    LabelQueries,
    /// Uploads of further groups with recording rules.
    Rules,
    /// Uploads of further groups with alerting rules.
    Alerts,
}

/// The kinds of requests, and the number of concurrent clients for each kind. A node gets more
/// queries than it has slots.
pub(super) const CLIENTS: [(Kind, usize); 7] = [
    (Kind::NewSeries, 2 * Shape::ALL.len()),
    (Kind::Samples, 2 * NODES),
    (Kind::HeavyQueries, 4 * NODES),
    (Kind::SlowQueries, 4 * NODES),
    (Kind::LabelQueries, 2 * NODES),
    (Kind::Rules, 1),
    (Kind::Alerts, 1),
];

/// The position of a request in the overload.
pub(super) struct Position {
    /// The number of the client within its kind.
    pub(super) client: usize,
    /// A number that is unique within the kind.
    pub(super) number: usize,
    pub(super) time_ms: i64,
}

impl Kind {
    /// Builds a request to the tenant's API at `base`.
    pub(super) fn request(self, http: &Client, base: &str, position: &Position) -> RequestBuilder {
        let Position { client, number, time_ms } = *position;
        let write = |body: Vec<u8>| {
            let request = http.post(format!("{base}/api/v1/write")).header("Content-Type", V1);
            request.header("Content-Encoding", "snappy").body(body)
        };
        let query = |queries: &[&str]| {
            let params = [("query", queries[client % queries.len()])];
            http.get(format!("{base}/api/v1/query")).query(&params)
        };
        let upload = |namespace: &str, rules: Value| {
            let group = json!({
                "name": format!("group-{number}"), "interval": "1s", "query_offset": "0s",
                "rules": rules,
            });
            let request = http.post(format!("{base}/config/v1/rules/{namespace}"));
            request.header("Content-Type", "application/yaml").body(group.to_string())
        };
        match self {
            Self::NewSeries => {
                write(Shape::ALL[client % Shape::ALL.len()].request(number, time_ms))
            }
            Self::Samples => write(samples(client, time_ms)),
            Self::HeavyQueries => query(&HEAVY_QUERIES),
            Self::SlowQueries => query(&SLOW_QUERIES),
            Self::LabelQueries => {
                http.get(format!("{base}/api/v1/{}", LABEL_PATHS[client % LABEL_PATHS.len()]))
            }
            Self::Rules => upload("recording", recording_rules(number)),
            Self::Alerts => upload("alerting", alerting_rules(number)),
        }
    }
}

fn samples(writer: usize, newest_ms: i64) -> Vec<u8> {
    let times = newest_ms - SAMPLES_PER_WRITE + 1..=newest_ms;
    let samples: Vec<_> = times.map(|time_ms| (time_ms, (time_ms % 1_000_000) as f64)).collect();
    let one = |index: usize| {
        let id = (writer * SERIES_PER_WRITER + index).to_string();
        series(&[("__name__", "busy"), ("id", &id)], &samples)
    };
    body((0..SERIES_PER_WRITER).map(one).collect())
}

/// Returns rules that create many series, and rules that are expensive to evaluate.
fn recording_rules(number: usize) -> Value {
    json!([
        {"record": format!("busy:copy{number}"), "expr": "busy"},
        {"record": format!("spike:count{number}"), "expr": "count by (request) (spike)"},
        {"record": format!("busy:rate{number}"), "expr": "sum(rate(busy[1m]))"},
    ])
}

/// Returns a rule with many lasting alerts, and a rule whose alerts change in every evaluation.
fn alerting_rules(number: usize) -> Value {
    let annotations = json!({"description": "Series {{ $labels.id }} has the value {{ $value }}."});
    json!([
        {"alert": format!("Lasting{number}"), "expr": "busy", "annotations": annotations},
        {"alert": format!("Changing{number}"), "expr": "busy", "labels": {"value": "{{ $value }}"}},
    ])
}
