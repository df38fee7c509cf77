//! Runs the whole lifecycle of samples on each type of bucket. Samples are written (some out of
//! order), queried from memory, shipped and queried from blocks. They are queried again after `kill
//! -9` and a restart, and from a replacement node that has only the bucket.

use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use varve_testkit::{FakeGcs, servers};
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const SERIES: i64 = 50;
/// The number of samples per series that are written before blocks are first shipped. The remaining
/// samples, up to `ALL`, are written later.
const SHIPPED: i64 = 200;
const ALL: i64 = 210;
/// The end of a two-hour window, in milliseconds.
const WINDOW_END: i64 = 1_700_006_400_000;
const STEP: i64 = 15_000;

/// Returns the timestamp of sample `i`. Sample 100 is the last one in its window.
fn time(i: i64) -> i64 {
    WINDOW_END + (i - 100) * STEP
}

fn value(id: i64, i: i64) -> f64 {
    (i * 7 + id) as f64 / 10.0
}

/// Writes the samples with the given indexes to every series.
fn write(varve: &Varve, samples: impl Iterator<Item = i64> + Clone) {
    let all = (0..SERIES).map(|id| {
        let samples: Vec<(i64, f64)> = samples.clone().map(|i| (time(i), value(id, i))).collect();
        series(&[("__name__", "kept"), ("id", &id.to_string())], &samples)
    });
    let response = send(&varve.write_url(), "t", body(all.collect()));
    assert_eq!(response.status, 204, "write: {}", response.body);
}

fn get(varve: &Varve, path: &str, params: &[(&str, &str)]) -> Response {
    let request = http::client().get(varve.url(path)).query(params).header("X-Scope-OrgID", "t");
    // A replaced node has lost its unshipped samples.
    let response = http::send(request.query(&[("partial_response", "true")]));
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    response
}

/// Asserts that every series has exactly its first `count` samples. Returns the number of blocks
/// that the query read.
fn assert_samples(step: &str, varve: &Varve, count: i64) -> u64 {
    let at = format!("{}", time(ALL) / 1000);
    let response = get(varve, "/api/v1/query", &[("query", "kept[1d]"), ("time", &at)]);
    let result = response.json()["data"]["result"].as_array().cloned().unwrap_or_default();
    assert_eq!(result.len() as i64, SERIES, "{step}: series");
    for one in &result {
        let id: i64 =
            one["metric"]["id"].as_str().unwrap_or_default().parse().expect("parse the ID");
        let expected: Vec<Value> =
            (0..count).map(|i| json!([time(i) / 1000, format!("{}", value(id, i))])).collect();
        assert_eq!(one["values"], Value::Array(expected), "{step}: series {id}");
    }
    let (start, end) = (format!("{}", time(0) / 1000), format!("{}", time(ALL) / 1000));
    let values = get(varve, "/api/v1/label/id/values", &[("start", &start), ("end", &end)]).json();
    let mut ids: Vec<String> = (0..SERIES).map(|id| id.to_string()).collect();
    ids.sort();
    assert_eq!(values["data"], json!(ids), "{step}: values of label id");
    let coverage = response.headers.get("x-varve-coverage").cloned().unwrap_or_default();
    let coverage: Value = serde_json::from_str(&coverage).unwrap_or_default();
    coverage["blocks"].as_u64().unwrap_or(0)
}

/// Returns the `bucket` section of a configuration file.
fn bucket_config(url: &str, options: &[(&str, &str)]) -> String {
    let mut out = format!("bucket:\n  url: '{url}'\n  client:\n    options:\n");
    for (name, value) in options {
        let _ = writeln!(out, "      {name}: '{value}'");
    }
    out
}

fn config(bucket: &str) -> String {
    format!("ingester: {{shipped_retention: 0, cut_delay: 100y}}\n{bucket}")
}

/// Writes and ships the first `SHIPPED` samples of each series. No restart is involved, so this
/// function also works with an in-memory bucket.
fn write_and_ship(varve: &Varve) {
    write(varve, (0..SHIPPED).filter(|i| i % 7 != 3));
    write(varve, (0..SHIPPED).filter(|i| i % 7 == 3));
    assert_eq!(assert_samples("written", varve, SHIPPED), 0);
    let blocks = varve.ship();
    assert_eq!(blocks.len(), 2, "one block per window: {blocks:?}");
    assert_eq!(assert_samples("shipped", varve, SHIPPED), 2);
    assert_eq!(varve.ship(), Vec::<String>::new(), "a second ship creates no blocks");
}

/// Tests writing, shipping, a crash and a node replacement on a persistent bucket. Returns the
/// replacement node.
///
/// `bucket` and `replacement_bucket` are the `bucket` configuration sections of the first node and
/// of its replacement.
fn check_lifecycle(dir: &Path, bucket: &str, replacement_bucket: &str) -> Varve {
    let mut varve = Varve::new(BINARY, "first", dir).config(&config(bucket)).started();
    write_and_ship(&varve);
    write(&varve, SHIPPED..ALL);
    assert_eq!(assert_samples("after more writes", &varve, ALL), 2);
    varve.kill();
    varve.start();
    assert_eq!(assert_samples("killed and restarted", &varve, ALL), 2);
    varve.kill();

    // Each batch of shipped blocks (a cut) is numbered from the clock, in seconds. The replacement
    // must therefore not ship in the same second as the first node. In production, replacing a node
    // always takes longer than that.
    let killed_at = Instant::now();
    let replacement = Varve::new(BINARY, "second", dir).config(&config(replacement_bucket));
    let mut replacement = replacement.started_replacing(1);
    assert_eq!(assert_samples("replacement node", &replacement, SHIPPED), 2);
    write(&replacement, SHIPPED..ALL);
    wait_for("two seconds have passed", Duration::from_secs(10), || {
        (killed_at.elapsed() > Duration::from_secs(2)).then_some(())
    });
    assert_eq!(replacement.ship().len(), 1, "the replacement's samples are in one window");
    assert_eq!(assert_samples("replacement node, shipped", &replacement, ALL), 3);
    replacement.kill();
    replacement.start();
    assert_eq!(assert_samples("replacement node, killed and restarted", &replacement, ALL), 3);
    replacement
}

#[test]
fn memory_bucket_serves_shipped_samples() {
    let dir = tempfile::tempdir().expect("create a directory");
    let bucket = bucket_config("memory://whole/prefix", &[]);
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config(&bucket)).started();
    write_and_ship(&varve);
    write(&varve, SHIPPED..ALL);
    assert_eq!(assert_samples("after more writes", &varve, ALL), 2);
}

/// Uses the default bucket, which is a subdirectory of the data directory.
#[test]
fn local_bucket_survives_node_replacement_and_catalog_rebuild() {
    let dir = tempfile::tempdir().expect("create a directory");
    let bucket_dir = dir.path().join("first-data/bucket");
    let replacement_bucket = bucket_config(&format!("file://{}", bucket_dir.display()), &[]);
    let mut varve = check_lifecycle(dir.path(), "", &replacement_bucket);
    varve.terminate();

    std::fs::remove_dir_all(bucket_dir.join("t/catalog")).expect("delete the catalog");
    let rebuilt = crate::tools(dir.path())
        .args(["bucket", "rebuild-catalog", "--config-file"])
        .arg(dir.path().join("second.yaml"))
        .output()
        .expect("run varve");
    let stdout = String::from_utf8_lossy(&rebuilt.stdout);
    assert!(rebuilt.status.success(), "{stdout}{}", String::from_utf8_lossy(&rebuilt.stderr));
    assert!(
        stdout.contains("tenant t: version ") && stdout.contains(" lists 3 blocks"),
        "{stdout}"
    );
    varve.start();
    assert_eq!(assert_samples("catalog rebuilt", &varve, ALL), 3);
    // The rebuilt catalog accepts new commits.
    let late = series(&[("__name__", "late")], &[(time(ALL), 1.0)]);
    assert_eq!(send(&varve.write_url(), "t", body(vec![late])).status, 204);
    assert_eq!(varve.ship().len(), 1);
    assert_eq!(
        assert_samples("shipped after the rebuild", &varve, ALL),
        3,
        "the fourth block does not have these series"
    );
    let at = format!("{}", time(ALL) / 1000);
    let response = get(&varve, "/api/v1/query", &[("query", "late"), ("time", &at)]).json();
    assert_eq!(response["data"]["result"][0]["value"][1], "1", "{response}");
}

#[test]
fn s3_bucket_survives_node_replacement() {
    let Some(server) = servers::seaweedfs("whole") else { return };
    let server = server.expect("start SeaweedFS");
    let dir = tempfile::tempdir().expect("create a directory");
    let bucket = bucket_config(
        "s3://whole/some/prefix",
        &[
            ("aws_endpoint", &server.url()),
            ("aws_region", "us-east-1"),
            ("aws_access_key_id", "test"),
            ("aws_secret_access_key", "test"),
            ("allow_http", "true"),
        ],
    );
    check_lifecycle(dir.path(), &bucket, &bucket);
}

#[test]
fn azure_bucket_survives_node_replacement() {
    let Some(server) = servers::azurite("whole") else { return };
    let server = server.expect("start azurite");
    let dir = tempfile::tempdir().expect("create a directory");
    let bucket = bucket_config(
        "az://whole/some/prefix",
        &[
            ("azure_storage_account_name", servers::AZURITE_ACCOUNT),
            ("azure_storage_account_key", servers::AZURITE_KEY),
            ("azure_storage_endpoint", &format!("{}/{}", server.url(), servers::AZURITE_ACCOUNT)),
            ("allow_http", "true"),
        ],
    );
    check_lifecycle(dir.path(), &bucket, &bucket);
}

#[test]
fn gcs_bucket_survives_node_replacement() {
    let runtime = tokio::runtime::Runtime::new().expect("build a runtime");
    let server = runtime.block_on(FakeGcs::start()).expect("start the fake GCS server");
    let dir = tempfile::tempdir().expect("create a directory");
    let key = server.service_account_key();
    let options = [("google_service_account_key", key.as_str()), ("allow_http", "true")];
    let bucket = bucket_config("gs://whole/some/prefix", &options);
    check_lifecycle(dir.path(), &bucket, &bucket);
    assert!(server.requests() > 20, "{} requests", server.requests());
}
