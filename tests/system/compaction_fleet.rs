//! Tests that compactors divide their jobs, and that jobs adapt to a small disk.

use std::path::Path;
use std::time::Duration;

use varve_testkit::SERVING_ROLES;
use varve_tests::http::get;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::tmpfs::Tmpfs;
use varve_tests::varve::{NO_ROLLUPS, NO_WEEKS, Varve, status};

use crate::BINARY;

/// The start of the data: midnight UTC, in milliseconds.
const T0: i64 = 1_699_920_000_000;
const WINDOW: i64 = 7_200_000;
const DAY: i64 = 12 * WINDOW;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a process without the compactor role.
fn start_writer(dir: &Path) -> Varve {
    let config = "ingester: {shipped_retention: 0}\ncatalog: {max_staleness: 0}\n";
    Varve::new(BINARY, "writer", dir).roles(SERVING_ROLES).config(config).started()
}

fn compactor(dir: &Path, name: &str, writer: &Varve, config: &str) -> Varve {
    let bucket = writer.data_dir().join("bucket");
    Varve::new(BINARY, name, dir)
        .roles("compactor")
        .bucket(&bucket.to_string_lossy())
        .config(config)
}

/// Writes two windows of a day, each with `samples` incompressible samples of `count` series.
fn write_day(writer: &Varve, day: i64, count: u64, samples: i64) {
    for window in 0..2 {
        let one = |id: u64| {
            let point = |i: i64| {
                let time = T0 + day * DAY + window * WINDOW + i * 1000;
                (time, (time as f64 * (id + 1) as f64).sin())
            };
            let points: Vec<(i64, f64)> = (1..=samples).map(point).collect();
            series(&[("__name__", "load"), ("id", &id.to_string())], &points)
        };
        let response = send(&writer.write_url(), "anonymous", body((0..count).map(one).collect()));
        assert_eq!(response.status / 100, 2, "{}", response.body);
    }
}

/// Returns the number of blocks that no compaction has produced.
fn uncompacted(writer: &Varve) -> usize {
    let response = get(&writer.url("/api/v1/status/tsdb/blocks"), &[]).json();
    let blocks = response["data"]["blocks"].as_array().expect("the blocks are a list");
    blocks.iter().filter(|block| block["compaction"]["level"] == 1).count()
}

fn count_samples(writer: &Varve) -> String {
    let time = ((T0 + 30 * DAY) / 1000).to_string();
    let params = [("query", "sum(count_over_time(load[30d]))"), ("time", &time)];
    let response = get(&writer.url("/api/v1/query"), &params);
    let json = response.json();
    json["data"]["result"][0]["value"][1].as_str().unwrap_or(&response.body).to_owned()
}

fn jobs(compactor: &Varve, outcome: &str) -> u64 {
    compactor.metric(&format!("varve_compactor_compactions_total{{outcome=\"{outcome}\"}}")) as u64
}

#[test]
fn compactors_divide_jobs_and_take_over_from_a_dead_one() {
    let dir = tempfile::tempdir().expect("create a directory");
    let writer = start_writer(dir.path());
    let config = &format!("compactor: {{interval: 1s, merge_weeks_after: 0}}\n{NO_ROLLUPS}");
    let mut compactors =
        ["a", "b", "c"].map(|name| compactor(dir.path(), name, &writer, config).started());
    for compactor in &compactors {
        wait_for("all nodes have joined", TIMEOUT, || {
            status(compactor).filter(|status| status.nodes.len() == 4)
        });
    }
    let compact = |days: std::ops::Range<i64>| {
        days.for_each(|day| write_day(&writer, day, 3, 10));
        writer.ship();
        wait_for("all days are compacted", TIMEOUT, || (uncompacted(&writer) == 0).then_some(()));
    };
    compact(0..9);
    let done = wait_for("all jobs are counted", TIMEOUT, || {
        let done = compactors.each_ref().map(|compactor| jobs(compactor, "ok"));
        (done.iter().sum::<u64>() >= 9).then_some(done)
    });
    assert!(done.iter().all(|jobs| (2..=4).contains(jobs)), "{done:?}");
    assert_eq!(compactors.each_ref().map(|compactor| jobs(compactor, "conflict")), [0; 3]);

    compactors[1].kill();
    compact(9..14);
    assert_eq!(count_samples(&writer), (14 * 2 * 3 * 10).to_string());
}

#[test]
fn compactor_takes_over_jobs_from_a_live_one_that_never_runs() {
    let dir = tempfile::tempdir().expect("create a directory");
    let writer = start_writer(dir.path());
    let stuck = compactor(dir.path(), "stuck", &writer, "compactor: {interval: 1d}\n").started();
    let config = format!("compactor: {{interval: 100ms, merge_weeks_after: 0}}\n{NO_ROLLUPS}");
    let active = compactor(dir.path(), "active", &writer, &config).started();
    wait_for("all nodes have joined", TIMEOUT, || {
        status(&active).filter(|status| status.nodes.len() == 3)
    });
    (0..4).for_each(|day| write_day(&writer, day, 3, 10));
    let runs = || active.metric("varve_compactor_tenant_runs_total{outcome=\"ok\"}");
    let runs_before = runs();
    writer.ship();
    wait_for("all days are compacted", TIMEOUT, || (uncompacted(&writer) == 0).then_some(()));
    // Each compactor owns some of four consecutive days, and a takeover waits for 24 runs.
    assert!(runs() - runs_before >= 24.0, "{} runs", runs() - runs_before);
    assert_eq!((jobs(&stuck, "ok"), jobs(&active, "conflict")), (0, 0));
    assert_eq!(count_samples(&writer), (4 * 2 * 3 * 10).to_string());
}

#[test]
fn job_is_reported_on_a_full_disk_and_runs_in_passes_on_a_small_one() {
    let dir = tempfile::tempdir().expect("create a directory");
    let writer = start_writer(dir.path());
    // The first day has 3 MB, so one pass would need more than the whole disk.
    write_day(&writer, 0, 200, 1000);
    write_day(&writer, 1, 3, 10);
    writer.ship();
    let config = &format!("{NO_WEEKS}limits: {{inline: {{defaults: {{rollups_after: 1d}}}}}}\n");
    let mut small = compactor(dir.path(), "small", &writer, config);
    let Some(disk) = Tmpfs::mount(&small.data_dir(), 4) else { return };
    let filler = small.data_dir().join("filler");
    std::fs::write(&filler, vec![0; 3300 << 10]).expect("fill most of the disk");
    small.start();

    let response = small.try_compact(&[]);
    assert!(response.body.contains("bytes of disk space"), "{}", response.body);
    // The second day was merged and rolled up. The first day's merge and rollup have failed.
    assert_eq!((uncompacted(&writer), jobs(&small, "ok")), (2, 2));
    assert_eq!(small.metric("varve_compactor_failed_jobs") as u64, 2);
    wait_for("the status reports the jobs", TIMEOUT, || {
        let status = writer.cluster(&["status"]).ok()?;
        status.contains("2 compaction job(s) of tenant anonymous failed").then_some(())
    });

    std::fs::remove_file(filler).expect("free the disk");
    small.compact(&[]);
    assert_eq!((uncompacted(&writer), small.metric("varve_compactor_failed_jobs") as u64), (0, 0));
    assert_eq!(small.compact(&[("force", "true")]), Vec::<serde_json::Value>::new());
    assert_eq!(count_samples(&writer), (2 * 200 * 1000 + 2 * 3 * 10).to_string());
    small.kill();
    drop(disk);
}
