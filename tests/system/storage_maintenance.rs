//! Writes several days of a small cluster's metrics by remote write. The benchmark dashboard panels
//! must return the same results after shipping, a restart, compaction, rollups, unrelated deletions
//! and a catalog rebuild.

use std::path::Path;
use std::thread;
use std::time::Duration;

use serde_json::Value;
use varve_testkit::dashboards::{PANELS, Panel};
use varve_testkit::load::cluster::{LoadPlan, feeds};
use varve_testkit::load::kube::ClusterSpec;
use varve_testkit::load::send::{SendOptions, send};
use varve_tests::compare::{compare_data, count_samples};
use varve_tests::http::{get, post};
use varve_tests::remote_write;
use varve_tests::varve::Varve;

use crate::BINARY;

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
/// The start of the data: midnight UTC, in milliseconds.
const T0: i64 = 1_699_920_000_000;
const END: i64 = T0 + 4 * DAY;
/// The scrape interval in milliseconds. It is chosen so that the shortest range selectors of the
/// panels cover two scrapes.
const INTERVAL: i64 = 150_000;
/// The time ranges to query, each as a length in milliseconds and a step in seconds.
const SPANS: [(i64, i64); 3] = [(HOUR, 60), (DAY, 1800), (40 * DAY, 6 * 3600)];
/// The minimum number of results that must contain data.
const MIN_WITH_DATA: usize = 60;

fn write(varve: &Varve) {
    let (scrapes, connections) = ((END - T0) / INTERVAL, 2);
    let spec = ClusterSpec {
        pods: 2,
        seed: 1,
        start_ms: T0,
        interval_ms: INTERVAL,
        jitter_ms: 0,
        churn: 0.0,
        rollout: None,
        replica: None,
    };
    let scrapes = scrapes as u64;
    let plan = LoadPlan { spec, scrapes, request_samples: 2000, connections, native: 0.05 };
    let options = SendOptions {
        url: varve.write_url(),
        headers: String::new(),
        speed: None,
        first_ms: T0,
        first_scrape: 0,
        retry_timeout: Duration::from_secs(60),
    };
    let sent = send(feeds(&plan), &options).expect("send the samples");
    assert!(sent.refused == 0 && sent.acknowledged > 0, "{:?}", sent.refusal);
}

/// Returns a description and the result of each panel for each time range.
fn panel_results(varve: &Varve) -> Vec<(String, Value)> {
    let query = |Panel { expr, hours, .. }: &Panel, (length, step): (i64, i64)| {
        let (end, step) = (END / 1000, step.to_string());
        let (start, end) = ((end - length / 1000).to_string(), end.to_string());
        let response = match hours {
            0 => get(&varve.url("/api/v1/query"), &[("query", expr), ("time", &end)]),
            _ => get(
                &varve.url("/api/v1/query_range"),
                &[("query", expr), ("start", &start), ("end", &end), ("step", &step)],
            ),
        };
        assert_eq!(response.status, 200, "{expr}: {}", response.body);
        let json = response.json();
        assert_eq!(json["warnings"], Value::Null, "{expr}");
        (format!("{expr} over {} h", length / HOUR), json["data"].clone())
    };
    PANELS.iter().flat_map(|panel| SPANS.map(|span| query(panel, span))).collect()
}

fn assert_unchanged(step: &str, varve: &Varve, expected: &[(String, Value)]) {
    let mismatches = panel_results(varve).into_iter().zip(expected).filter_map(
        |((panel, got), (_, expected))| {
            Some(format!("{panel}: {}", compare_data(&got, expected).err()?))
        },
    );
    let mismatches: Vec<String> = mismatches.collect();
    assert!(
        mismatches.is_empty(),
        "{step}: {} panels differ:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
}

fn delete(varve: &Varve, selector: &str) {
    let response = post(&varve.url("/api/v1/admin/tsdb/delete_series"), &[("match[]", selector)]);
    assert_eq!(response.status, 204, "{}", response.body);
}

#[test]
fn dashboard_results_are_unchanged_by_storage_maintenance() {
    let dir = tempfile::tempdir().expect("create a directory");
    let limits = dir.path().join("limits.yaml");
    let set_limits = |defaults: &str| {
        std::fs::write(&limits, format!("defaults: {{{defaults}}}\n")).expect("write limits");
    };
    set_limits("");
    let config = |file: &Path| {
        format!(
            "server: {{admin_api: true}}\ncatalog: {{max_staleness: 0}}\nlimits: {{file: '{}'}}\n",
            file.display()
        )
    };
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config(&limits)).started();
    write(&varve);
    let expected = panel_results(&varve);
    let with_data = expected.iter().filter(|(_, data)| count_samples(data) > 0).count();
    assert!(with_data >= MIN_WITH_DATA, "only {with_data} panels have data");

    varve.ship();
    varve.kill();
    varve.start();
    assert_unchanged("shipped, killed and restarted", &varve, &expected);

    let bucket = varve.data_dir().join("bucket");
    let other = Varve::new(BINARY, "other", dir.path())
        .roles("compactor")
        .bucket(&bucket.to_string_lossy())
        .config(&config(&limits))
        .started();
    let compact = || {
        thread::scope(|scope| {
            for process in [&varve, &other] {
                scope.spawn(|| process.compact(&[]));
            }
        });
    };
    compact();
    assert_unchanged("compacted and rolled up to one hour by two compactors", &varve, &expected);

    set_limits("rollups_after: 1d, rollups_5m_min_samples: 0");
    // The limits file is reloaded within seconds.
    varve_tests::process::wait_for("rollups are created", Duration::from_secs(60), || {
        compact();
        let time = (END / 1000).to_string();
        let params = [("query", "count_over_time(up[10m])"), ("time", &*time)];
        let response = get(&varve.url("/api/v1/query"), &params);
        response.headers["x-varve-coverage"].contains("[\"5m\"]").then_some(())
    });
    assert_unchanged("rolled up to five minutes", &varve, &expected);

    // Write and delete a series that no panel uses, concurrently with ships.
    thread::scope(|scope| {
        scope.spawn(|| {
            for day in 0..8 {
                let samples = [(END + day * HOUR, 1.0), (END + day * HOUR + 1000, 2.0)];
                let series = remote_write::series(&[("__name__", "wrong")], &samples);
                let body = remote_write::body(vec![series]);
                let response = remote_write::send(&varve.write_url(), "anonymous", body);
                assert_eq!(response.status / 100, 2, "{}", response.body);
                delete(&varve, "wrong");
            }
        });
        scope.spawn(|| (0..8).for_each(|_| drop(varve.ship())));
    });
    assert_unchanged("after unrelated deletions", &varve, &expected);
    drop(other);
    varve.rebuild_catalog();
    assert_unchanged("with a rebuilt catalog", &varve, &expected);
}
