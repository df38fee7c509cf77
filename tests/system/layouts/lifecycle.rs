//! Follows four weeks of samples through every stage of storage, with default compaction, rollup
//! and cache settings. After each stage, results must match values that the test computes from the
//! written samples.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use serde_json::{Value, json};
use varve_model::DAY_MS;
use varve_runtime::{Clock, SystemClock};
use varve_tests::http::{get, post};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{NO_RETENTION_DELAY, Varve};

use super::BlockKind::{FiveMinutes, Hour, Week};
use super::{
    Block, HOUR_MS, assert_kinds, assert_raw_expired, blocks, compact_fully, raw_retention,
    wait_for_rollups,
};
use crate::BINARY;

const MINUTE_MS: i64 = 60_000;
const DAYS: i64 = 28;
/// The pod that is never replaced.
const DATABASE: &str = "database";

/// Range functions that read different parts of a rollup, each with its definition.
const FUNCTIONS: [(&str, Definition); 5] = [
    ("count_over_time", |values| values.len() as f64),
    ("sum_over_time", |values| values.iter().sum()),
    ("last_over_time", |values| values[values.len() - 1]),
    ("resets", |values| values.windows(2).filter(|pair| pair[1] < pair[0]).count() as f64),
    ("stdvar_over_time", |values| {
        let mean = values.iter().sum::<f64>() / values.len() as f64;
        values.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / values.len() as f64
    }),
];

/// Computes the result of a function from the values in its range, which is not empty.
type Definition = fn(&[f64]) -> f64;

/// Values by pod and timestamp.
type Points = BTreeMap<(String, i64), f64>;

/// A server and the samples that it must return.
struct Scenario {
    varve: Varve,
    samples: Points,
    /// The days of the history, counted from the Unix epoch.
    days: Range<i64>,
    first_raw_day: i64,
}

fn web_pod(day: i64) -> String {
    format!("web-{day}")
}

fn seconds(ms: i64) -> String {
    (ms as f64 / 1000.0).to_string()
}

/// Returns the samples of a pod's counter in the hours before and after the start of `day`.
fn night(pod: &str, day: i64, offset_ms: i64) -> impl Iterator<Item = ((String, i64), f64)> {
    let times = (-30..30).map(move |i| day * DAY_MS + i * 2 * MINUTE_MS + offset_ms);
    times.map(move |time| ((pod.to_owned(), time), (time / 1000 % 5003) as f64))
}

impl Scenario {
    fn write(&mut self, points: Points) {
        let to_series = |((pod, time), value): (&(String, i64), &f64)| {
            series(&[("__name__", "requests_total"), ("pod", pod)], &[(*time, *value)])
        };
        let response = send(
            &self.varve.write_url(),
            "anonymous",
            body(points.iter().map(to_series).collect()),
        );
        assert_eq!(response.status, 204, "{}", response.body);
        self.samples.extend(points);
    }

    fn delete(&mut self, pod: &str, times: RangeInclusive<i64>) {
        let selector = format!("requests_total{{pod=\"{pod}\"}}");
        let (start, end) = (seconds(*times.start()), seconds(*times.end()));
        let params = [("match[]", selector.as_str()), ("start", &start), ("end", &end)];
        let response = post(&self.varve.url("/api/v1/admin/tsdb/delete_series"), &params);
        assert_eq!(response.status, 204, "{}", response.body);
        self.samples.retain(|(name, time), _| name != pod || !times.contains(time));
    }

    fn check(&self, stage: &str) {
        let (start, end) = (self.days.start * DAY_MS, self.days.end * DAY_MS);
        let raw_start = self.first_raw_day * DAY_MS;
        for function in FUNCTIONS {
            self.check_query(stage, function, None, start..=end, HOUR_MS, HOUR_MS);
            self.check_query(stage, function, None, start..=end, DAY_MS, 9 * DAY_MS);
        }
        // Steps that are not aligned to rollups need raw samples.
        let unaligned = raw_start + 25 * MINUTE_MS..=end;
        self.check_query(stage, FUNCTIONS[1], None, unaligned, 23 * MINUTE_MS, 19 * MINUTE_MS);
        for pod in [&web_pod(self.days.start + 7), "late", "missing"] {
            self.check_query(stage, FUNCTIONS[1], Some(pod), start..=end, HOUR_MS, HOUR_MS);
        }
        for day in self.first_raw_day..self.days.end {
            self.check_pods(stage, day);
        }
    }

    fn check_query(
        &self,
        stage: &str,
        (function, definition): (&str, Definition),
        pod: Option<&str>,
        times: RangeInclusive<i64>,
        step: i64,
        range: i64,
    ) {
        let mut pods: Vec<&String> = self.samples.keys().map(|(name, _)| name).collect();
        pods.dedup();
        let mut expected = Points::new();
        for name in pods.into_iter().filter(|name| pod.is_none_or(|pod| pod == *name)) {
            for time in times.clone().step_by(step as usize) {
                let window = (name.clone(), time - range + 1)..=(name.clone(), time);
                let values: Vec<f64> =
                    self.samples.range(window).map(|(_, value)| *value).collect();
                if !values.is_empty() {
                    expected.insert((name.clone(), time), definition(&values));
                }
            }
        }
        let matcher = pod.map_or(String::new(), |pod| format!("{{pod=\"{pod}\"}}"));
        let query = format!("{function}(requests_total{matcher}[{range}ms])");
        let [start, end, step] = [*times.start(), *times.end(), step].map(seconds);
        let params = [("query", query.as_str()), ("start", &start), ("end", &end), ("step", &step)];
        let response = get(&self.varve.url("/api/v1/query_range"), &params);
        let json = response.json();
        let is_exact = json["infos"].is_null() && json["warnings"].is_null();
        assert!(response.status == 200 && is_exact, "{stage}: {query}: {}", response.body);
        let actual = parse_points(&json);
        for key in expected.keys().chain(actual.keys()) {
            let (actual, expected) = (actual.get(key), expected.get(key));
            let equal = actual.zip(expected).is_some_and(|(a, b)| (a - b).abs() <= 1e-12 * b.abs());
            assert!(equal, "{stage}: {query} at {key:?}: {actual:?} instead of {expected:?}");
        }
    }

    /// Checks the list of pods that have samples on `day`.
    fn check_pods(&self, stage: &str, day: i64) {
        let times = day * DAY_MS + 1..=(day + 1) * DAY_MS;
        let present = self.samples.keys().filter(|(_, time)| times.contains(time));
        let mut expected: Vec<&String> = present.map(|(pod, _)| pod).collect();
        expected.dedup();
        let [start, end] = [*times.start(), *times.end()].map(seconds);
        let params = [("match[]", "requests_total"), ("start", &start), ("end", &end)];
        let response = get(&self.varve.url("/api/v1/label/pod/values"), &params);
        assert_eq!(response.json()["data"], json!(expected), "{stage}: pods of day {day}");
    }
}

fn parse_points(response: &Value) -> Points {
    let mut points = Points::new();
    for series in response["data"]["result"].as_array().expect("the result is an array") {
        let pod = series["metric"]["pod"].as_str().expect("the series has a pod");
        for point in series["values"].as_array().expect("the series has values") {
            let time = (point[0].as_f64().expect("the point has a time") * 1000.0).round() as i64;
            let value = point[1].as_str().and_then(|text| text.parse().ok());
            points.insert((pod.to_owned(), time), value.expect("the point has a value"));
        }
    }
    points
}

#[test]
fn weeks_of_history_stay_correct_through_every_storage_stage() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let bucket = dir.path().join("bucket");
    let configure = |name: &str, limits: &str| {
        let config = format!(
            "server: {{admin_api: true}}\n{NO_RETENTION_DELAY}\
             limits: {{inline: {{defaults: {{out_of_order_window: 60d, {limits}}}}}}}\n"
        );
        Varve::new(BINARY, name, dir.path())
            .bucket(&format!("file://{}", bucket.display()))
            .config(&config)
    };
    // The history consists of whole weeks, and ends at least one week ago.
    let first = SystemClock.now_ms() / DAY_MS / 7 * 7 - DAYS - 7;
    let (varve, days) = (configure("first", "").started(), first..first + DAYS);
    let mut scenario = Scenario { varve, samples: Points::new(), days, first_raw_day: first };
    let stored = |scenario: &Scenario| blocks(&scenario.varve, &bucket);

    for day in first + 1..first + DAYS {
        scenario.write(night(DATABASE, day, 0).chain(night(&web_pod(day), day, 7_000)).collect());
    }
    scenario.varve.ship();
    scenario.check("shipped");

    compact_fully(&scenario.varve);
    wait_for_rollups(&scenario.varve, "requests_total", &scenario.days);
    assert_kinds(&stored(&scenario), &[Hour]);
    assert_eq!(stored(&scenario).iter().map(Block::kind).filter(|kind| *kind == Week).count(), 4);
    scenario.check("compacted");

    // The first deletion covers parts of two rollup windows, in different weeks.
    let midnight = (first + 7) * DAY_MS;
    scenario.delete(DATABASE, midnight - 10 * MINUTE_MS..=midnight + 4 * MINUTE_MS);
    scenario.delete(&web_pod(first + 17), first * DAY_MS..=(first + DAYS) * DAY_MS);
    scenario.check("deleted");
    assert_eq!(post(&scenario.varve.url("/api/v1/admin/tsdb/clean_tombstones"), &[]).status, 204);
    compact_fully(&scenario.varve);
    scenario.check("erased");

    scenario.write(night(DATABASE, first + 3, 31_000).chain(night("late", first + 9, 0)).collect());
    scenario.check("late samples in the head");
    scenario.varve.ship();
    compact_fully(&scenario.varve);
    scenario.check("late samples in blocks");

    // The retention period ends inside the second week.
    scenario.first_raw_day = first + 10;
    let limits = raw_retention(scenario.first_raw_day);
    scenario.varve.terminate();
    scenario.varve = configure("first", &limits).started();
    compact_fully(&scenario.varve);
    wait_for("the catalog lists five-minute rollups", Duration::from_secs(60), || {
        stored(&scenario).iter().any(|block| block.kind() == FiveMinutes).then_some(())
    });
    scenario.check("raw samples expired");

    scenario.varve.terminate();
    scenario.varve = configure("second", &limits).started();
    scenario.check("restarted on an empty data directory");
    assert_raw_expired(&stored(&scenario), scenario.first_raw_day);
    assert_kinds(&stored(&scenario), &[Week, Hour]);
}
