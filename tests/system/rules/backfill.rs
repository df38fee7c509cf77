//! Tests rule backfill. Three clusters in one tenant are evaluated separately over a past hour. The
//! output for each cluster is compared with Prometheus' rule manager over that cluster's samples.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use varve_runtime::{Clock, SystemClock};
use varve_tests::compare::{compare_data, count_samples};
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::remote_write::{body, send};
use varve_tests::varve::Varve;

use super::generator::{STEP, requests};
use crate::BINARY;

const RULES: &str = include_str!("kubernetes.yml");
const CLUSTERS: [&str; 3] = ["eu-1", "eu-2", "us-1"];

#[test]
fn backfill_matches_prometheus_for_each_cluster() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = dir.path().join("kubernetes.yml");
    std::fs::write(&file, RULES).expect("write rules");
    let file = file.to_str().expect("UTF-8");
    // Disable catch-up, because the ruler's own evaluations would interfere with the backfill.
    let config = format!(
        "ruler:\n  rule_files: [{{path: {file}, for_each: cluster}}]\n  catch_up_window: 0\n  external_url: http://varve.example\n"
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let now = SystemClock.now_ms() / STEP;
    let (first, last) = (now - 90, now - 10);
    let (start, end) = ((first + 20) * STEP, last * STEP);
    let mut oracles = BTreeMap::new();
    for cluster in CLUSTERS {
        let oracle_dir = dir.path().join(cluster);
        std::fs::create_dir(&oracle_dir).expect("create a directory");
        let Some(oracle) = Oracle::start(&oracle_dir, &OracleOptions::default()) else { return };
        for request in requests(cluster, &[], first..last) {
            let response = send(&oracle.write_url(), "", body(request));
            assert_eq!(response.status, 204, "{}", response.body);
        }
        for request in requests(cluster, &[("cluster", cluster)], first..last) {
            let response = send(&varve.write_url(), "anonymous", body(request));
            assert_eq!(response.status, 204, "{}", response.body);
        }
        oracles.insert(cluster, oracle);
    }

    let (from, to) = ((start / 1000).to_string(), (end / 1000).to_string());
    let range = [("start", from.as_str()), ("end", &to)];
    let request = http::client().post(varve.url("/api/v1/admin/rules/backfill")).query(&range);
    let backfill = http::send_within(request, Duration::from_secs(600));
    assert_eq!(backfill.status, 200, "{}", backfill.body);
    let backfill = backfill.json()["data"].take();
    assert_eq!(backfill["failures"], serde_json::json!([]));
    assert!(backfill["evaluations"].as_u64() > Some(3 * 30 * 50), "{}", backfill["evaluations"]);

    let mut compared = 0;
    for (cluster, oracle) in &oracles {
        let suffix = format!("{{cluster={cluster}}}");
        let (start, end) = (start.to_string(), end.to_string());
        let request = http::client()
            .post(format!("{}/rules", oracle.url()))
            .query(&[("start", &*start), ("end", &end), ("file", file), ("suffix", &suffix)])
            .body(RULES);
        let oracle_response = http::send(request);
        assert_eq!(oracle_response.status, 200, "{}", oracle_response.body);
        assert_same_alerts(&backfill["alerts"], &oracle_response.json(), cluster);
        for name in output_metric_names() {
            compared += assert_same_samples(&varve, oracle, cluster, &name, (&from, &to));
        }
    }
    assert!(compared > 10_000, "only {compared} samples were compared");
}

/// Returns the names of the metrics that the rules write.
fn output_metric_names() -> Vec<String> {
    let recorded = RULES.lines().filter_map(|line| line.trim().strip_prefix("- record: "));
    recorded.chain(["ALERTS", "ALERTS_FOR_STATE"]).map(str::to_owned).collect()
}

/// Asserts that a metric has the same samples in Varve and in the oracle, and returns the number of
/// samples compared. The range query also covers staleness markers, which end a series immediately.
fn assert_same_samples(
    varve: &Varve,
    oracle: &Oracle,
    cluster: &str,
    name: &str,
    (from, to): (&str, &str),
) -> usize {
    let run_query = |url: &str, query: String, path: &str| -> Value {
        let mut params = vec![("query", query.as_str())];
        if path == "query" {
            params.push(("time", to));
        } else {
            params.extend([("start", from), ("end", to), ("step", "15")]);
        }
        let response = http::get(&format!("{url}/api/v1/{path}"), &params);
        assert_eq!(response.status, 200, "{query}: {}", response.body);
        response.json()["data"].take()
    };
    let mut compared = 0;
    for (path, range) in [("query", "[3h]"), ("query_range", "")] {
        let selector = format!("{{__name__=\"{name}\",cluster=\"{cluster}\"}}{range}");
        let mut ours = run_query(&varve.url(""), selector, path);
        for series in ours["result"].as_array_mut().into_iter().flatten() {
            let label =
                series["metric"].as_object_mut().and_then(|labels| labels.remove("cluster"));
            assert_eq!(label, Some(Value::from(cluster)));
        }
        let theirs = run_query(oracle.url(), format!("{{__name__=\"{name}\"}}{range}"), path);
        let equal = compare_data(&ours, &theirs);
        assert_eq!(equal, Ok(()), "{cluster}: {name}{range}");
        compared += count_samples(&theirs);
    }
    compared
}

/// Asserts that the same alerts fired, with the same start times, end times and annotations.
fn assert_same_alerts(ours: &Value, notifications: &Value, cluster: &str) {
    let mut theirs: BTreeMap<(String, i64), (Value, Option<i64>)> = BTreeMap::new();
    for alert in notifications.as_array().expect("the oracle returns an array") {
        let number = |name: &str| alert[name].as_i64().expect("the field is an integer");
        let key = (alert["labels"].to_string(), number("startsAt"));
        let first = (alert["annotations"].clone(), None);
        let entry = theirs.entry(key).or_insert(first);
        // An alert that is still firing has an end time after its notification time.
        entry.1 = Some(number("endsAt")).filter(|end| *end <= number("at"));
    }
    let mut actual = BTreeMap::new();
    for alert in ours.as_array().expect("alerts is an array") {
        let mut labels = alert["labels"].clone();
        let alert_cluster = labels.as_object_mut().and_then(|labels| labels.remove("cluster"));
        if alert_cluster != Some(Value::from(cluster)) {
            continue;
        }
        let start = alert["startsMs"].as_i64().expect("startsMs is an integer");
        actual.insert(
            (labels.to_string(), start),
            (alert["annotations"].clone(), alert["endsMs"].as_i64()),
        );
    }
    assert!(actual.len() > 20, "only {} alerts fired", actual.len());
    assert_eq!(actual, theirs, "{cluster}");
}
