//! Compares Varve's graphs with Thanos Query and with the original samples.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use serde_json::{Value, json};
use varve_tests::compare::{compare_data, count_samples};
use varve_tests::http;

use super::history::{DAY, HOUR};

/// The panels. `$range` is the range of a function.
const PANELS: [&str; 7] = [
    "connection_count{cluster=~'$cluster'}",
    "max_over_time(connection_count{cluster=~'$cluster'}[$range])",
    "avg_over_time(connection_count{cluster=~'$cluster'}[$range])",
    "increase(requests{cluster=~'$cluster'}[$range])",
    "sum(rate(requests{cluster=~'$cluster'}[$range]))",
    "sum(node:cpus:sum{cluster=~'$cluster'})",
    "count(requests{cluster=~'$cluster'})",
];

/// The panels whose results depend on the server of an HA pair.
const NOISY_PANELS: [&str; 5] = [
    "pod_memory{cluster=~'$cluster'}",
    "sum(pod_memory{cluster=~'$cluster'})",
    "avg_over_time(pod_memory{cluster=~'$cluster'}[$range])",
    "rate(pod_cpu{cluster=~'$cluster'}[5m])",
    "sum(rate(pod_cpu{cluster=~'$cluster'}[$range]))",
];

/// Returns a Grafana dashboard with all panels.
pub(super) fn dashboard() -> Value {
    let variable = json!({"name": "cluster", "type": "query", "query": "label_values(cluster)"});
    let panel = |expr: &str| json!({"title": expr, "targets": [{"expr": expr.replace("$range", "$__rate_interval")}]});
    let panels = Vec::from_iter(PANELS.into_iter().chain(NOISY_PANELS).map(panel));
    json!({"title": "Cluster", "templating": {"list": [variable]}, "panels": panels})
}

/// Returns the queries of the panels for all clusters.
pub(super) fn queries(range_minutes: i64) -> [String; 7] {
    PANELS
        .map(|expr| expr.replace("$cluster", ".+").replace("$range", &format!("{range_minutes}m")))
}

/// A range query. The start, the end and the step are in seconds.
pub(super) struct Graph<'a>(pub(super) &'a str, pub(super) [i64; 3]);

impl Graph<'_> {
    fn data(&self, url: &str, resolution: &str) -> Value {
        let [start, end, step] = self.1.map(|seconds| seconds.to_string());
        let params = [("query", self.0), ("start", &start), ("end", &end), ("step", &step)];
        let params = [&params[..], &[("max_source_resolution", resolution)]].concat();
        let response = http::get(&format!("{url}/api/v1/query_range"), &params);
        assert_eq!(response.status, 200, "{}: {}", self.0, response.body);
        response.json()["data"].take()
    }

    /// Returns the values of each series by time.
    fn series(&self, url: &str, resolution: &str) -> BTreeMap<String, BTreeMap<i64, f64>> {
        let point = |p: &Value| Some((p[0].as_i64()?, p[1].as_str()?.parse().ok()?));
        let series = |one: &Value| {
            let points = one["values"].as_array().into_iter().flatten().filter_map(point);
            (one["metric"].to_string(), points.collect())
        };
        self.data(url, resolution)["result"].as_array().into_iter().flatten().map(series).collect()
    }

    /// Asserts that both servers return the same result, which is not empty.
    #[track_caller]
    pub(super) fn assert_equal(&self, varve: &str, thanos: &str) {
        let (ours, theirs) = (self.data(varve, ""), self.data(thanos, ""));
        assert_eq!(compare_data(&ours, &theirs), Ok(()), "{} at {:?}", self.0, self.1);
        assert!(count_samples(&ours) > 0, "{} is empty", self.0);
    }
}

/// The acceptable graph of a query over a downsampled period. It has every point, and is as close to
/// the original samples as the graph of Thanos. A value may be early or late by up to one window.
pub(super) struct Bounds {
    query: String,
    steps: [i64; 3],
    /// The acceptable values of each series by time.
    values: BTreeMap<String, BTreeMap<i64, RangeInclusive<f64>>>,
}

impl Bounds {
    /// Returns the bounds of each panel for a period and for its transition to the next period.
    pub(super) fn new(
        thanos: &str,
        original: &str,
        minutes: &Range<i64>,
        window: i64,
    ) -> [Self; 7] {
        // The step is not a multiple of a window.
        let steps = [minutes.start + 7 * HOUR, minutes.end + 7 * HOUR, 37].map(|m| 60 * m);
        // Thanos needs about five windows in a range.
        queries(5 * window).map(|query| {
            let mut exact: BTreeMap<String, BTreeMap<i64, f64>> = BTreeMap::new();
            // Prometheus returns at most 11,000 steps.
            for start in minutes.clone().step_by(5 * DAY as usize) {
                let part = Graph(&query, [60 * start, 60 * (start + 5 * DAY), 60]);
                for (labels, mut points) in part.series(original, "") {
                    exact.entry(labels).or_default().append(&mut points);
                }
            }
            let theirs = Graph(&query, steps).series(thanos, &format!("{window}m"));
            let of_series = |(labels, exact): (String, BTreeMap<i64, f64>)| {
                let errors =
                    theirs[&labels].iter().map(|(time, value)| (value - exact[time]).abs());
                let error = errors.fold(1e-9, f64::max);
                let at = |time: i64| {
                    let near = exact.range(time - 60 * window..=time + 60 * window).map(|p| *p.1);
                    let (low, high) =
                        (near.clone().fold(f64::MAX, f64::min), near.fold(f64::MIN, f64::max));
                    (time, low - error..=high + error)
                };
                (labels, (steps[0]..=steps[1]).step_by(steps[2] as usize).map(at).collect())
            };
            Self { values: exact.into_iter().map(of_series).collect(), query, steps }
        })
    }

    /// Asserts that the graph of a server is acceptable.
    pub(super) fn assert_contain(&self, url: &str) {
        let Self { query, steps, values } = self;
        let ours = Graph(query, *steps).series(url, "");
        assert!(!ours.is_empty() && ours.keys().eq(values.keys()), "{query}: {:?}", ours.keys());
        for (labels, bounds) in values {
            for (time, bounds) in bounds {
                let value = ours[labels].get(time);
                let is_close = value.is_some_and(|value| bounds.contains(value));
                assert!(is_close, "{query}: {labels} at {time}: {value:?} is outside {bounds:?}");
            }
        }
    }
}
