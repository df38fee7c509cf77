//! Crashes the process at each step of writing samples to local files (sealing) and of uploading
//! them as blocks (shipping).
//!
//! After a restart, every acknowledged sample must be present exactly once. Garbage collection must
//! delete the objects that the crash left in the bucket.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::replicas::delete_dir;

const T0: i64 = 1_700_000_000_000;

/// A configuration with short intervals for sealing and garbage collection, so that the test can
/// observe the deletion of blocks that were uploaded but never committed (orphans). Compaction is
/// effectively disabled.
const CONFIG: &str = "ingester: {shipped_retention: 0, seal_interval: 2s}\ncompactor: {interval: 1s, compaction_delay: 10000d}\nlimits: {inline: {defaults: {rollups_1h_after: 0}}}\ncatalog: {max_staleness: 100ms, max_pin_duration: 1s, deletion_delay: 2s, orphan_min_age: 8s, commit_timeout: 1s}\n";

const FAILPOINTS: [&str; 12] = [
    "seal.before-manifest",
    "seal.after-manifest",
    "seal.before-purge",
    "ship.before-build",
    "ship.after-upload-some",
    "ship.before-commit",
    "catalog.before-manifest",
    "catalog.after-manifest",
    "catalog.after-floor-check",
    "ship.after-commit",
    "ship.before-shipped",
    "ship.after-shipped",
];

/// Writes samples `from..to` of fifty series. Returns whether the write was acknowledged.
fn write(varve: &Varve, from: i64, to: i64) -> bool {
    let all = (0..50)
        .map(|s| {
            let id = format!("{s}");
            let samples: Vec<(i64, f64)> =
                (from..to).map(|i| (T0 + i * 1000, (i * 3 + s) as f64 / 10.0)).collect();
            series(&[("__name__", "crash"), ("id", &id)], &samples)
        })
        .collect();
    send(&varve.write_url(), "t", body(all)).status / 100 == 2
}

/// Returns all samples as a query result, and the number of blocks that the query read.
fn query_samples(varve: &Varve, last: i64) -> (serde_json::Value, u64) {
    let time = format!("{}", (T0 + last * 1000) / 1000);
    let params = [("query", "crash[1d]"), ("time", time.as_str())];
    let request =
        http::client().get(varve.url("/api/v1/query")).query(&params).header("X-Scope-OrgID", "t");
    let response = http::send(request);
    assert_eq!(response.status, 200, "{}", response.body);
    let coverage = response.headers.get("x-varve-coverage").cloned().unwrap_or_default();
    let coverage: serde_json::Value = serde_json::from_str(&coverage).unwrap_or_default();
    (response.json()["data"]["result"].clone(), coverage["blocks"].as_u64().unwrap_or(0))
}

fn assert_samples(failpoint: &str, varve: &Varve, samples: i64) -> u64 {
    let (result, blocks) = query_samples(varve, samples - 1);
    let all = result.as_array().cloned().unwrap_or_default();
    assert_eq!(all.len(), 50, "{failpoint}: series");
    for one in &all {
        let id: i64 =
            one["metric"]["id"].as_str().unwrap_or_default().parse().expect("parse the ID");
        let values = one["values"].as_array().cloned().unwrap_or_default();
        let expected: Vec<serde_json::Value> = (0..samples)
            .map(|i| {
                let v = (i * 3 + id) as f64 / 10.0;
                serde_json::json!([(T0 + i * 1000) / 1000, format!("{v}")])
            })
            .collect();
        assert_eq!(values, expected, "{failpoint}: series {id}");
    }
    blocks
}

fn non_empty_dirs(dir: &Path) -> BTreeSet<String> {
    let Ok(list) = std::fs::read_dir(dir) else { return BTreeSet::new() };
    // An empty directory contains no objects. Only local buckets have empty directories.
    list.filter_map(Result::ok)
        .filter(|e| std::fs::read_dir(e.path()).is_ok_and(|mut d| d.next().is_some()))
        .map(|e| e.file_name().to_string_lossy().into_owned())
        .collect()
}

#[test]
fn crash_at_any_failpoint_loses_and_duplicates_no_samples() {
    for failpoint in FAILPOINTS {
        let dir = tempfile::tempdir().expect("create a directory");
        let mut varve = Varve::new(BINARY, "varve", dir.path()).config(CONFIG).started();
        assert!(write(&varve, 0, 100));
        assert!(!varve.ship().is_empty());
        varve.kill();

        varve.set_env("VARVE_FAILPOINTS", &format!("{failpoint}=exit"));
        varve.start();
        let acknowledged = write(&varve, 100, 200);
        // The periodic seal triggers the `seal.*` failpoints. The other failpoints are reached only
        // when blocks are shipped, so request that now.
        if !failpoint.starts_with("seal.") {
            let response = varve.try_ship();
            assert_ne!(
                response.status, 200,
                "{failpoint}: the ship did not reach the failpoint: {}",
                response.body
            );
        }
        varve.wait_for_exit();

        varve.set_env("VARVE_FAILPOINTS", "");
        varve.start();
        if acknowledged {
            assert_samples(failpoint, &varve, 200);
        }
        // A sender retries a write that was not acknowledged.
        assert!(write(&varve, 100, 200), "{failpoint}: the retried write failed");
        assert_samples(failpoint, &varve, 200);
        varve.ship();
        let blocks = assert_samples(failpoint, &varve, 200);
        assert!(blocks >= 2, "{failpoint}: {blocks} blocks");

        // Garbage collection deletes orphans and keeps the blocks in the catalog.
        let dir = varve.data_dir().join("bucket/t/blocks");
        wait_for(&format!("{failpoint}: orphans are deleted"), Duration::from_secs(40), || {
            (non_empty_dirs(&dir).len() as u64 == blocks).then_some(())
        });
        assert_eq!(
            assert_samples(failpoint, &varve, 200),
            blocks,
            "{failpoint}: after garbage collection"
        );
    }
}

/// Varve must stop acknowledging writes when its data directory is deleted. The OS still accepts
/// writes and syncs on the open files, but that data would be lost on restart.
#[test]
fn writes_fail_after_the_data_directory_is_deleted() {
    let dir = tempfile::tempdir().expect("create a directory");
    let bucket = dir.path().join("blocks").display().to_string();
    let mut varve = Varve::new(BINARY, "varve", dir.path()).bucket(&bucket).started();
    assert!(write(&varve, 0, 1));
    delete_dir(&varve.data_dir());
    for sample in 1..20 {
        assert!(!write(&varve, sample, sample + 1), "sample {sample} was acknowledged");
    }
    let status =
        wait_for("the process exits", Duration::from_secs(60), || varve.process().status());
    assert!(!status.success(), "{status}");
    let output = varve.process().output();
    assert!(output.contains("deleted"), "{output}");
}
