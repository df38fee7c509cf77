//! Tests downsampled data (rollups) in a running server.
//!
//! Rollups must not change query results, even if samples arrive late. Series must remain queryable
//! after their raw samples expire.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use varve_model::WINDOW_MS;
use varve_runtime::{Clock, SystemClock};
use varve_tests::http::{get, post};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{NO_RETENTION_DELAY, Varve};

use crate::BINARY;

const MINUTE: i64 = 60_000;
const HOURS: i64 = 6;
/// Start of a two-hour window.
const T0: i64 = 1_700_000_000_000 / WINDOW_MS * WINDOW_MS;
const END: i64 = T0 + HOURS * 60 * MINUTE;
/// Limits that create five-minute and one-hour rollups for every completed day.
const ROLLUP_LIMITS: &str = "rollups_after: 1d, rollups_5m_min_samples: 0";

/// Queries, each with the resolutions that it reads when evaluated at [`END`].
const QUERIES: [(&str, &str); 8] = [
    ("count_over_time(load_total[4h])", "1h"),
    ("increase(load_total[3h])", "1h"),
    ("increase(load_total[2h1m])", "1h"),
    ("count_over_time(load_total[10m30s])", "5m"),
    ("sum by (i) (load_total)", "1h"),
    ("sum_over_time(load_total[10m])", "5m"),
    ("increase(load_total[303m])", "raw,1h"),
    ("quantile_over_time(0.5, load_total[4h])", "raw"),
];

/// Returns one sample per minute of a counter with occasional resets.
fn samples(i: i64) -> Vec<(i64, f64)> {
    let value = |minute: i64| (minute * (i + 2) % 130) as f64;
    (1..=HOURS * 60).map(|minute| (T0 + minute * MINUTE, value(minute))).collect()
}

struct Server {
    varve: Varve,
    limits: PathBuf,
}

impl Server {
    /// Starts a server with the given default limits. [`Self::set_limits`] changes them later.
    fn new(dir: &Path, defaults: &str) -> Self {
        let limits = dir.join("limits.yaml");
        let config = format!(
            "server: {{admin_api: true}}\ningester: {{shipped_retention: 0}}\ncatalog: {{max_staleness: 0}}\n\
             {NO_RETENTION_DELAY}limits: {{file: '{}'}}\n",
            limits.display()
        );
        let mut server = Self { varve: Varve::new(BINARY, "varve", dir).config(&config), limits };
        server.set_limits(defaults);
        server.varve.start();
        server
    }

    /// Lowers the raw retention and compacts until a query over the four weeks before `time` reads
    /// no raw samples.
    fn expire_raw(&self, time: i64) {
        self.set_limits("raw_retention: 30d, rollups_5m_min_samples: 0");
        wait_for("raw samples expire", Duration::from_secs(60), || {
            self.varve.compact(&[]);
            let read = self.instant_query("quantile_over_time(0.5, load_total[4w])", time).2;
            (!read.contains("raw")).then_some(())
        });
    }

    /// Runs `varve tools import` or `export` on a directory and the server's bucket. Returns the
    /// standard output.
    fn tool(&self, tool: &str, dir: &Path) -> String {
        let config = self.limits.with_file_name("tool.yaml");
        let limits = format!("limits: {{file: '{}'}}", self.limits.display());
        std::fs::write(&config, limits).expect("write the configuration");
        let mut command = Command::new(BINARY);
        command.args(["tools", tool]).arg(dir).arg("--config-file").arg(config);
        let output = command.arg("--data-dir").arg(self.varve.data_dir()).output().expect("run");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Returns the number of blocks in the catalog.
    fn blocks(&self) -> i64 {
        let list = get(&self.varve.url("/api/v1/status/tsdb/blocks"), &[]).json();
        list["data"]["blocks"].as_array().expect("blocks is an array").len() as i64
    }

    fn write(&self, i: i64, samples: &[(i64, f64)]) {
        let request =
            body(vec![series(&[("__name__", "load_total"), ("i", &i.to_string())], samples)]);
        let response = send(&self.varve.write_url(), "anonymous", request);
        assert_eq!(response.status / 100, 2, "{}", response.body);
    }

    /// Runs an instant query. Returns the result, the info annotations and the comma-separated
    /// resolutions that were read.
    fn instant_query(&self, text: &str, time: i64) -> (Value, Value, String) {
        let time = format!("{}", time as f64 / 1000.0);
        let response = get(&self.varve.url("/api/v1/query"), &[("query", text), ("time", &time)]);
        let json = response.json();
        assert_eq!(json["status"], "success", "{text}: {}", response.body);
        let coverage: Value = serde_json::from_str(&response.headers["x-varve-coverage"])
            .expect("parse the coverage header");
        let read = coverage["resolutions"].as_array().expect("resolutions is an array").iter();
        let read: Vec<&str> = read.filter_map(Value::as_str).collect();
        (json["data"]["result"].clone(), json["infos"].clone(), read.join(","))
    }

    fn results(&self, time: i64) -> Vec<Value> {
        QUERIES.iter().map(|(text, _)| self.instant_query(text, time).0).collect()
    }

    fn set_limits(&self, defaults: &str) {
        std::fs::write(&self.limits, format!("defaults: {{{defaults}}}\n")).expect("write limits");
    }
}

#[test]
fn rollups_return_same_results_as_raw_samples() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let server = Server::new(dir.path(), ROLLUP_LIMITS);
    (0..2).for_each(|i| server.write(i, &samples(i)));
    assert!(!server.varve.ship().is_empty());
    let off_grid = END - 7 * MINUTE - 1234;
    let before = (server.results(END), server.results(off_grid));
    assert!(!server.varve.compact(&[]).is_empty());
    for (text, resolutions) in QUERIES {
        assert_eq!(server.instant_query(text, END).2, resolutions, "{text}");
    }
    assert_eq!((server.results(END), server.results(off_grid)), before);

    // Grafana's rate queries read rollups if the data source's scrape interval is their resolution.
    for (resolution, range) in [("5m", "20m"), ("1h", "4h")] {
        let query = format!("increase(load_total[{range}])");
        let (start, end) = ((T0 / 1000).to_string(), (END / 1000).to_string());
        let params = [("query", &*query), ("start", &start), ("end", &end), ("step", resolution)];
        let response = get(&server.varve.url("/prometheus/api/v1/query_range"), &params);
        let read = format!("\"resolutions\":[\"{resolution}\"]");
        let coverage = &response.headers["x-varve-coverage"];
        assert!(coverage.contains(&read), "{query}: {coverage}");
    }

    // Only an explicit resolution permits estimates.
    for (limit, read) in [("auto", "raw"), ("5m", "5m"), ("1h", "1h")] {
        let (query, time) = ("rate(load_total[7m])", (off_grid / 1000).to_string());
        let params = [("query", query), ("time", &time), ("max_source_resolution", limit)];
        let response = get(&server.varve.url("/api/v1/query"), &params);
        let coverage = &response.headers["x-varve-coverage"];
        assert!(coverage.contains(&format!("[\"{read}\"]")), "{limit}: {coverage}");
        assert_eq!(response.body.contains("approximated"), read != "raw", "{}", response.body);
    }

    // A late sample is visible immediately, both before and after it is shipped.
    server.write(1, &[(END - 30_000, 5.0)]);
    for _ in 0..2 {
        let counts = server.instant_query("count_over_time(load_total[4h])", END).0;
        assert_eq!(
            (&counts[0]["value"][1], &counts[1]["value"][1]),
            (&"240".into(), &"241".into())
        );
        server.varve.ship();
    }

    // After raw samples expire, results come from rollups only and include the late sample.
    let before = server.results(END);
    server.expire_raw(END);
    for ((text, resolutions), before) in QUERIES.into_iter().zip(before) {
        let (result, infos, read) = server.instant_query(text, END);
        assert!(!read.contains("raw"), "{text}: {read}");
        if resolutions.contains("raw") {
            assert!(infos.to_string().contains("approximated"), "{text}: {infos}");
            assert_eq!(result.as_array().map(Vec::len), Some(2), "{text}");
        } else {
            assert_eq!((result, infos), (before, Value::Null), "{text}");
        }
    }
    let list = |path: &str| {
        let range = [("start", T0 / 1000), ("end", END / 1000)].map(|(k, v)| (k, v.to_string()));
        let range = [(range[0].0, &*range[0].1), (range[1].0, &*range[1].1)];
        let params = [range[0], range[1], ("match[]", "load_total")];
        get(&server.varve.url(path), &params).json()["data"].clone()
    };
    assert_eq!(list("/api/v1/label/i/values"), serde_json::json!(["0", "1"]));
    assert_eq!(list("/api/v1/series").as_array().map(Vec::len), Some(2));
}

#[test]
fn default_rollups_change_no_results_before_and_after_raw_samples_expire() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut server = Server::new(dir.path(), "");
    (0..2).for_each(|i| server.write(i, &samples(i)));
    server.varve.ship();
    let queries = [
        "increase(load_total[4h])",
        "round(avg_over_time(load_total[4h]), 1e-6)",
        "round(stdvar_over_time(load_total[4h]), 1e-6)",
        "round(deriv(load_total[4h]), 1e-9)",
    ];
    let expected = queries.map(|text| server.instant_query(text, END).0);
    let check = |server: &Server| {
        for (text, expected) in queries.iter().zip(&expected) {
            let actual = server.instant_query(text, END);
            assert_eq!(actual, (expected.clone(), Value::Null, "1h".to_owned()), "{text}");
        }
    };
    server.varve.compact(&[]);
    check(&server);
    assert_eq!(server.instant_query("sum_over_time(load_total[10m])", END).2, "raw");
    server.varve.rebuild_catalog();
    check(&server);
    server.expire_raw(END);
    check(&server);
}

/// The late sample is in a window that the rollups already have.
#[test]
fn raw_samples_expire_only_after_the_ingester_has_shipped_their_day() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let server = Server::new(dir.path(), ROLLUP_LIMITS);
    server.write(0, &samples(0));
    server.varve.ship();
    server.varve.compact(&[]);
    server.write(0, &[(END - 30_000, 5.0)]);
    server.expire_raw(END);
    server.varve.ship();
    server.varve.compact(&[]);
    let counts = server.instant_query("count_over_time(load_total[4h])", END).0;
    assert_eq!(counts[0]["value"][1], "241");
}

const DAY: i64 = 24 * 60 * MINUTE;
/// Length of a quarter: 13 weeks, aligned to the Unix epoch.
const QUARTER: i64 = 91 * DAY;
const QUARTER_START: i64 = T0 / QUARTER * QUARTER;
const WEEKS: i64 = 4;
const WEEKS_END: i64 = QUARTER_START + WEEKS * 7 * DAY;

/// Queries over days or weeks that can use rollups.
const LONG_RANGE_QUERIES: [&str; 4] = [
    "count_over_time(load_total[28d])",
    "increase(load_total[1w])",
    "max_over_time(load_total[9d] offset 1w)",
    "sum by (i) (sum_over_time(load_total[1d] offset 25d))",
];

/// Returns a sample every ten minutes during the last two hours of each of the given days.
fn evenings(days: std::ops::Range<i64>) -> Vec<(i64, f64)> {
    let evening =
        |day: i64| (1..=12).map(move |i| QUARTER_START + (day + 1) * DAY - (12 - i) * 10 * MINUTE);
    days.flat_map(evening).map(|t| (t, (t / MINUTE % 1009) as f64)).collect()
}

/// Compaction merges daily rollups into weekly and quarterly blocks. It splits these blocks to add
/// late samples, and then merges them again.
///
/// Query results must not change during these steps, when raw samples expire, or when the catalog
/// is rebuilt.
#[test]
fn merging_rollups_into_weeks_preserves_results() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut server = Server::new(dir.path(), ROLLUP_LIMITS);
    (0..2).for_each(|i| server.write(i, &evenings(0..WEEKS * 7)));
    server.varve.ship();
    let results =
        |server: &Server| LONG_RANGE_QUERIES.map(|text| server.instant_query(text, WEEKS_END).0);
    // Expect one block for each rollup resolution, and one per week of raw samples.
    let assert_merged = |server: &Server| assert_eq!(server.blocks(), 2 + WEEKS);
    let before = results(&server);
    server.varve.compact(&[]);
    assert_merged(&server);
    assert_eq!(results(&server), before);
    assert_eq!(server.instant_query(LONG_RANGE_QUERIES[0], WEEKS_END).2, "1h");

    // Late samples are visible immediately, and compaction adds them to the rollups.
    for (i, day) in [(2, 3), (3, 17)] {
        server.write(i, &evenings(day..day + 1));
        server.varve.ship();
        let before = results(&server);
        assert_eq!(before[0].as_array().map(Vec::len), Some(i as usize + 1));
        server.varve.compact(&[("force", "true")]);
        assert_merged(&server);
        assert_eq!(results(&server), before);
    }
    let before = results(&server);
    server.expire_raw(WEEKS_END);
    server.varve.compact(&[]);
    assert_eq!((server.blocks(), results(&server)), (2, before.clone()));

    server.varve.rebuild_catalog();
    assert_eq!((server.blocks(), results(&server)), (2, before));
}

/// Imported history that is older than the raw retention period must be kept as rollups. The
/// imported data has one new series and additional days of an existing series.
#[test]
fn history_imported_after_raw_expiry_becomes_rollups() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("create a temporary directory"));
    let mut server = Server::new(dirs[0].path(), ROLLUP_LIMITS);
    let reference = Server::new(dirs[1].path(), "");
    (0..3).for_each(|i| reference.write(i, &evenings(0..WEEKS * 7)));
    reference.varve.ship();
    server.write(0, &evenings(0..WEEKS * 7));
    server.write(1, &evenings(5..17));
    server.varve.ship();
    server.varve.compact(&[]);
    server.expire_raw(WEEKS_END);
    reference.tool("export", dirs[2].path());
    let output = server.tool("import", dirs[2].path());
    assert!(output.contains("blocks are older, and will be kept as rollups only"), "{output}");

    let results =
        |server: &Server| LONG_RANGE_QUERIES.map(|text| server.instant_query(text, WEEKS_END).0);
    assert_eq!(results(&server), results(&reference));
    server.varve.compact(&[]);
    for _ in 0..2 {
        assert_eq!((server.blocks(), results(&server)), (2, results(&reference)));
        let text = "sum_over_time(load_total[35m] offset 1d)";
        assert_eq!(
            server.instant_query(text, WEEKS_END).0,
            reference.instant_query(text, WEEKS_END).0
        );
        server.varve.rebuild_catalog();
    }
}

/// Deletes one sample from a rollup window, and merges the rollups before the sample has been
/// erased from the blocks. All other samples must remain.
#[test]
fn merged_rollups_lose_only_deleted_samples() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let three_days = (SystemClock.now_ms() - QUARTER_START) / DAY - 3;
    let server =
        Server::new(dir.path(), &format!("rollups_after: {three_days}d, rollups_1h_after: 0"));
    server.write(0, &evenings(0..7));
    server.varve.ship();
    server.varve.compact(&[]);
    let time = ((QUARTER_START + DAY - 10 * MINUTE) / 1000).to_string();
    let one = [("match[]", "load_total"), ("start", &time), ("end", &time)];
    assert_eq!(post(&server.varve.url("/api/v1/admin/tsdb/delete_series"), &one).status, 204);

    let count = || server.instant_query(LONG_RANGE_QUERIES[0], WEEKS_END).0[0]["value"][1].clone();
    let before = server.blocks();
    server.set_limits("rollups_after: 1d");
    wait_for("the other days are rolled up", Duration::from_secs(60), || {
        server.varve.compact(&[]);
        (server.blocks() != before).then_some(())
    });
    assert_eq!(count(), "83");
    assert_eq!(post(&server.varve.url("/api/v1/admin/tsdb/clean_tombstones"), &[]).status, 204);
    assert_eq!((count(), server.blocks()), ("83".into(), 2));
}
