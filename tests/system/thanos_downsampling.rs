//! Tests queries over blocks that Thanos has downsampled, against an oracle with the raw samples.
//!
//! Site `a` is an HA pair whose retention has left one-hour data for days 0 to 11, five-minute data
//! for days 11 to 13, and raw samples for days 13 to 15. Site `b` has raw samples for all days.

use std::collections::BTreeMap;
use std::f64::consts::TAU;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use varve_model::{Counts, Histogram, Labels, ResetHint, Series, Span};
use varve_testkit::dependency;
use varve_tests::compare::{count_samples, query_and_compare};
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::{Process, wait_for};
use varve_tests::remote_write::write_v2;
use varve_tests::thanos::{Thanos, objstore, write_block};
use varve_tests::varve::Varve;
use varve_wire::prompb::RequestV2;

use crate::BINARY;

/// Midnight of day 0, in seconds.
const T0: i64 = 1_699_920_000;
const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const MINUTES_PER_DAY: i64 = 1440;
/// The first and the last day of each block, and the finest resolution that site `a` retains.
const BLOCKS: [(i64, i64, i64); 3] = [(0, 11, 3_600_000), (11, 13, 300_000), (13, 15, 0)];

/// Returns the series of a target for the given minutes, sorted by labels. No name reveals a type.
fn scrape(site: &str, minutes: &[i64], extra: &[(&str, &str)]) -> Vec<Series> {
    let empty = |name: &str| {
        let pairs = [("__name__", name), ("site", site)].into_iter().chain(extra.iter().copied());
        Series { labels: Labels::from_pairs(pairs).expect("labels"), ..Series::default() }
    };
    let mut all = [
        "aligned",
        "early",
        "infinite",
        "latency",
        "level_total",
        "not_a_number",
        "ratio",
        "requests",
        "spike",
    ]
    .map(empty);
    let [aligned, early, infinite, latency, level, nan, ratio, requests, spike] = &mut all;
    for &minute in minutes {
        let time = (T0 + 60 * minute) * 1000;
        // The process restarts at a different minute of the hour each time.
        let uptime = ((minute + 700) % 2477) as f64;
        aligned.floats.push(time, 1.0, 0);
        let time = time + 7000;
        if minute < MINUTES_PER_DAY {
            early.floats.push(time, 1.0, 0);
        }
        let noise = (minute * 7 % 5) as f64 / 10.0;
        level.floats.push(time, 20.0 + 2.0 * (TAU * minute as f64 / 1440.0).sin() + noise, 0);
        nan.floats.push(time, f64::NAN, 0);
        infinite.floats.push(time, f64::NEG_INFINITY, 0);
        // The denominator is zero for 90 minutes of every third day.
        let is_undefined = (500..590).contains(&(minute % (3 * MINUTES_PER_DAY)));
        ratio.floats.push(time, if is_undefined { f64::INFINITY } else { 0.5 }, 0);
        requests.floats.push(time, 60.0 * uptime, 0);
        spike.floats.push(time, if minute == 90 { f64::INFINITY } else { 60.0 * minute as f64 }, 0);
        let positive = vec![45.0 * uptime, 15.0 * uptime];
        let histogram = Histogram {
            schema: 0,
            zero_threshold: 0.0,
            sum: 90.0 * uptime,
            reset_hint: ResetHint::Unknown,
            positive_spans: vec![Span { offset: 0, length: 2 }],
            negative_spans: Vec::new(),
            custom_bounds: Vec::new(),
            counts: Counts::Float { count: 60.0 * uptime, zero: 0.0, positive, negative: vec![] },
        };
        latency.histograms.push(time, histogram.into(), 0);
    }
    all.into_iter().filter(|series| !series.is_empty()).collect()
}

/// Writes the raw blocks of one Prometheus server, which misses the scrapes of `outage`.
fn write_blocks(bucket: &Path, site: &str, replica: &str, outage: &std::ops::Range<i64>) {
    for (first, end, _) in BLOCKS {
        let minutes = first * MINUTES_PER_DAY..end * MINUTES_PER_DAY;
        let minutes: Vec<i64> = minutes.filter(|minute| !outage.contains(minute)).collect();
        let times = (T0 + first * DAY) * 1000..(T0 + end * DAY) * 1000;
        let labels = [("site", site), ("replica", replica)];
        write_block(bucket, &labels, &times, &scrape(site, &minutes, &[]));
    }
}

fn blocks(bucket: &Path) -> Vec<(PathBuf, Value)> {
    let block = |entry: std::io::Result<std::fs::DirEntry>| {
        let path = entry.ok()?.path();
        let meta = serde_json::from_slice(&std::fs::read(path.join("meta.json")).ok()?).ok()?;
        Some((path, meta))
    };
    std::fs::read_dir(bucket).expect("list the bucket").filter_map(block).collect()
}

/// Downsamples the blocks with Thanos, applies the retention and starts a store gateway.
fn store_gateway(dir: &Path) -> Option<Thanos> {
    let mut command = dependency::THANOS.require()?.command();
    let bucket = dir.join("thanos-bucket");
    write_blocks(&bucket, "a", "1", &(3000..3400));
    write_blocks(&bucket, "a", "2", &(0..0));
    write_blocks(&bucket, "b", "1", &(0..0));
    let config = format!("--objstore.config={}", objstore(&bucket));
    let data_dir = |name: &str| format!("--data-dir={}", dir.join(name).display());
    command.args(["tools", "bucket", "downsample", "--http-address=127.0.0.1:0", &config]);
    let mut process = Process::start("downsample", dir, command.arg(data_dir("downsample")));
    // Each server has three raw blocks, three five-minute blocks and a one-hour block.
    let all = wait_for("Thanos has downsampled the blocks", Duration::from_secs(120), || {
        process.assert_running();
        Some(blocks(&bucket)).filter(|all| all.len() == 21)
    });
    process.kill();
    for (path, meta) in all {
        let period = BLOCKS.iter().find(|(day, ..)| meta["minTime"] == (T0 + day * DAY) * 1000);
        let resolution = meta["thanos"]["downsample"]["resolution"].as_i64();
        if meta["thanos"]["labels"]["site"] == "a" && resolution < period.map(|period| period.2) {
            std::fs::remove_dir_all(path).expect("delete a block");
        }
    }
    Thanos::start("store", dir, "store", &[&data_dir("store"), &config])
}

/// The first step, the last step and the step width, in seconds after [`T0`].
type Steps = (i64, i64, i64);

fn params(query: &str, (start, end, step): Steps) -> [(&'static str, String); 4] {
    let [start, end, step] = [T0 + start, T0 + end, step].map(|seconds| seconds.to_string());
    [("query", query.to_owned()), ("start", start), ("end", end), ("step", step)]
}

fn query_range(url: &str, query: &str, steps: Steps) -> Value {
    let params = params(query, steps);
    let params = params.each_ref().map(|(name, value)| (*name, value.as_str()));
    let response = http::get(&format!("{url}/api/v1/query_range"), &params);
    assert_eq!(response.status, 200, "{query}: {}", response.body);
    response.json()
}

/// Returns the points of the only series in a response, by seconds after [`T0`].
fn points(response: &Value) -> BTreeMap<i64, f64> {
    let result = response["data"]["result"].as_array().expect("a matrix");
    assert_eq!(result.len(), 1, "{response}");
    let point = |point: &Value| {
        let value = point[1].as_str().and_then(|value| value.parse().ok());
        (point[0].as_i64().expect("a time") - T0, value.expect("a value"))
    };
    result[0]["values"].as_array().expect("floats").iter().map(point).collect()
}

#[test]
fn downsampled_periods_match_the_raw_samples() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let dir = dir.path();
    let options = OracleOptions { head_only: true, ..OracleOptions::default() };
    let Some(oracle) = Oracle::start(dir, &options) else { return };
    let Some(store) = store_gateway(dir) else { return };
    let (minutes, mut request) = (Vec::from_iter(0..15 * MINUTES_PER_DAY), RequestV2::new());
    for series in ["a", "b"].iter().flat_map(|site| scrape(site, &minutes, &[("region", "old")])) {
        request.push(&series, &[], None);
    }
    write_v2(&oracle.write_url(), request);
    let config = format!(
        "federation: {{label: region, label_value: eu, replica_labels: [replica], clusters: \
         [{{label_value: old, kind: thanos, url: 'http://{}'}}]}}\n",
        store.address()
    );
    let varve = Varve::new(BINARY, "eu", dir).config(&config).started();
    let url = varve.url("");

    let (hourly, unaligned) = ((HOUR, 15 * DAY, HOUR), (HOUR + 133, 15 * DAY - HOUR, 1020));
    let daily = (DAY, 15 * DAY, DAY);
    // Each query has a limit for its absolute error. The counters rise by 1 per second. A scrape
    // interval without an increase at each restart causes most of their error.
    let cases = [
        ("count_over_time(level_total{site='a'}[1h])", hourly, 0.0),
        ("min_over_time(level_total{site='a'}[1h])", hourly, 0.0),
        ("max_over_time(level_total{site='a'}[1d])", daily, 0.0),
        ("sum_over_time(level_total{site='a'}[1h])", hourly, 1e-9),
        ("avg_over_time(level_total{site='a'}[1d])", daily, 1e-9),
        // A sample on a window boundary belongs to the next window in Thanos.
        ("count_over_time(aligned{site='a'}[1d])", daily, 1.0),
        ("level_total{site='a'}", unaligned, 0.6),
        // Thanos omits windows from the counter aggregate after two infinite samples.
        ("infinite{site='a'}", unaligned, 0.0),
        ("max_over_time(infinite{site='a'}[1h])", hourly, 0.0),
        ("count_over_time(ratio{site='a'}[1h])", hourly, 0.0),
        ("min_over_time(ratio{site='a'}[1h])", hourly, 0.0),
        ("sum_over_time(ratio{site='a'}[1h])", hourly, 0.0),
        ("rate(spike{site='a'}[30m])", (4 * HOUR + 133, 15 * DAY - HOUR, 1020), 0.05),
        ("early{site='a'}", unaligned, 0.0),
        ("requests{site='a'}", hourly, 0.0),
        // The time of the first sample in a range is known only to within half a scrape interval.
        ("increase(requests{site='a'}[1d])", daily, 30.0),
        ("increase(requests{site='a'}[1h])", hourly, 65.0),
        ("rate(requests{site='a'}[5m])", unaligned, 0.35),
        ("rate(requests{site='a'}[30m])", unaligned, 0.05),
        ("resets(requests{site='a'}[1d])", daily, 0.0),
        ("count_over_time(latency{site='a'}[1h])", hourly, 0.0),
        ("histogram_count(sum_over_time(latency{site='a'}[1h]))", hourly, 1e-3),
        ("histogram_quantile(0.9, rate(latency{site='a'}[1h]))", hourly, 1e-9),
        ("histogram_count(rate(latency{site='a'}[1h]))", (2 * HOUR, 15 * DAY, HOUR), 0.1),
    ];
    let mut failures = Vec::new();
    for (query, steps, limit) in cases {
        let response = query_range(&url, query, steps);
        let (ours, expected) =
            (points(&response), points(&query_range(oracle.url(), query, steps)));
        assert!(ours.keys().eq(expected.keys()), "{query}: {ours:?}");
        let distance = |a: f64, b: f64| if a == b { 0.0 } else { (a - b).abs() };
        let errors = ours.iter().map(|(time, value)| (distance(*value, expected[time]), *time));
        let (error, time) = errors.max_by(|a, b| a.0.total_cmp(&b.0)).expect("a point");
        if error > limit || error.is_nan() {
            failures.push(format!("{query} at {time}: {} for {}", ours[&time], expected[&time]));
        }
        let info = response["infos"][0].as_str().unwrap_or_default();
        assert!(info.contains("region=\"old\"") && info.contains("downsampled"), "{query}: {info}");
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));

    let response = query_range(&url, "level_total", (12 * DAY, 13 * DAY, HOUR));
    let info = response["infos"][0].as_str().unwrap_or_default();
    assert!(info.ends_with("windows of up to 5m"), "{info}");

    // Raw samples take precedence, so these results are exact and have no annotation.
    for (site, steps) in [("b", unaligned), ("a", (13 * DAY + HOUR, 15 * DAY, 1020))] {
        for query in
            ["level_total{}", "irate(requests{}[5m])", "not_a_number{}", "rate(latency{}[5m])"]
        {
            let query = query.replace("{}", &format!("{{site='{site}'}}"));
            let params = params(&query, steps);
            let params = params.each_ref().map(|(name, value)| (*name, value.as_str()));
            let data = query_and_compare(&url, oracle.url(), "/api/v1/query_range", &params);
            assert!(count_samples(&data.unwrap_or_else(|e| panic!("{query}: {e}"))) > 100);
            assert!(!query_range(&url, &query, steps).to_string().contains("downsampled"));
        }
    }

    let [start, end] = [T0 + 600, T0 + 900].map(|time| time.to_string());
    let params =
        [("match[]", "early"), ("match[]", "not_a_number"), ("start", &start), ("end", &end)];
    let listed = http::get(&varve.url("/api/v1/series"), &params).json()["data"].take();
    let name = |one: &Value| format!("{} {}", one["__name__"], one["site"]).replace('"', "");
    let mut listed: Vec<String> = listed.as_array().expect("a list").iter().map(name).collect();
    listed.sort();
    assert_eq!(listed, ["early a", "early b", "not_a_number b"], "Thanos does not downsample NaN");
    check_querier(dir, &store);
}

/// Checks that a querier evaluates a part only if it has raw samples for all selected series.
fn check_querier(dir: &Path, store: &Thanos) {
    let endpoint = format!("--endpoint={}", store.address());
    let querier = Thanos::start("querier", dir, "query", &[&endpoint]).expect("start Thanos");
    wait_for("the querier has found the store gateway", Duration::from_secs(60), || {
        let stores = http::get(&format!("{}/api/v1/stores", querier.url()), &[]);
        stores.body.contains("replica").then_some(())
    });
    let config = format!(
        "federation: {{label: region, label_value: eu, clusters: \
         [{{label_value: old, kind: thanos, url: 'http://{}'}}]}}\n",
        querier.address()
    );
    let dir = dir.join("pushdown");
    std::fs::create_dir(&dir).expect("create a directory");
    let varve = Varve::new(BINARY, "eu", &dir).config(&config).started();
    for (site, replica, is_downsampled) in [("b", 1, false), ("a", 2, true)] {
        let query =
            format!("sum(count_over_time(level_total{{site='{site}', replica='{replica}'}}[1d]))");
        let response = query_range(&varve.url(""), &query, (DAY, 15 * DAY, DAY));
        let counts: Vec<f64> = points(&response).into_values().collect();
        assert_eq!(counts, [MINUTES_PER_DAY as f64; 15], "{query}");
        assert_eq!(response["infos"].to_string().contains("downsampled"), is_downsampled);
        let metrics = http::get(&format!("{}/metrics", querier.url()), &[]).body;
        let reads = "grpc_server_started_total{grpc_method=\"Series\"";
        let has_read = metrics.lines().any(|line| line.starts_with(reads) && !line.ends_with(" 0"));
        assert_eq!(has_read, is_downsampled, "{query}");
    }
}
