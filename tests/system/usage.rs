//! Tests the storage usage API. The reported usage by metric, cluster and time range must match the
//! written data, without counting anything twice. The checks run with the data in memory, after
//! shipping and after compaction.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use varve_tests::files::files;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{NO_RETENTION_DELAY, Varve};

use crate::BINARY;
use crate::bucket_faults::FaultyBucket;
use crate::cluster::Cluster;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
/// Start of a day.
const T0: i64 = 19_675 * 24 * HOUR;

/// Writes eight hours of data with one sample per minute:
///
/// - `steady`: 15 series in two clusters, for the whole time.
/// - `pods`: series that are replaced by a larger set every two hours.
/// - `new`: seven series that start after four hours.
/// - `lone`: one series without a cluster.
fn write(varve: &Varve) {
    for window in 0..4 {
        let minutes = 1 + 120 * window..=120 * (window + 1);
        let points: Vec<_> = minutes.map(|m| (T0 + m * MINUTE, (m * m) as f64)).collect();
        let make_series = |name: &str, cluster: &str, id: i64| {
            let id = id.to_string();
            let mut labels = vec![("__name__", name), ("id", &id)];
            labels.extend((!cluster.is_empty()).then_some(("cluster", cluster)));
            series(&labels, &points)
        };
        let mut all = vec![make_series("lone", "", 0)];
        all.extend((0..10).map(|id| make_series("steady", "eu", id)));
        all.extend((0..5).map(|id| make_series("steady", "us", id)));
        all.extend((0..5 * (window + 1)).map(|id| make_series("pods", "us", 100 * window + id)));
        all.extend((0..7).filter(|_| window >= 2).map(|id| make_series("new", "us", id)));
        let response = send(&varve.write_url(), "anonymous", body(all));
        assert_eq!(response.status / 100, 2, "{}", response.body);
    }
}

/// Returns the usage between two times, given in hours after [`T0`].
fn usage(varve: &Varve, (start, end): (i64, i64), extra: &[(&str, &str)]) -> Value {
    let [start, end] = [start, end].map(|hour| ((T0 + hour * HOUR) / 1000).to_string());
    let mut params = vec![("start", &*start), ("end", &*end)];
    params.extend(extra);
    let response = http::get(&varve.url("/api/v1/status/usage"), &params);
    assert_eq!(response.status, 200, "{}", response.body);
    response.json()["data"].clone()
}

/// A usage row: label value, series, series in the earlier range, and samples.
type Row = (&'static str, u64, u64, u64);

fn rows(usage: &Value) -> Vec<(&str, u64, u64, u64)> {
    let number = |row: &Value, name: &str| row[name].as_u64().expect("the field is an integer");
    let row = |row| {
        let [series, before, samples] =
            ["series", "seriesBefore", "samples"].map(|name| number(row, name));
        assert!(number(row, "bytes") > 0, "{row}");
        (row["value"].as_str().expect("the value is a string"), series, before, samples)
    };
    usage["values"].as_array().expect("values is an array").iter().map(row).collect()
}

fn check_usage(stage: &str, varve: &Varve) {
    let all: [Row; 4] = [
        ("pods", 35, 15, 4200),
        ("steady", 15, 15, 3600),
        ("new", 7, 0, 1680),
        ("lone", 1, 1, 240),
    ];
    let later = usage(varve, (4, 8), &[]);
    assert_eq!(rows(&later), all, "{stage}");
    assert_eq!((&later["total"]["series"], &later["count"]), (&58.into(), &4.into()), "{stage}");
    assert_eq!(later["total"]["seriesBefore"], 31, "{stage}");

    let first = usage(varve, (4, 8), &[("limit", "1")]);
    assert_eq!(rows(&first), all[..1], "{stage}");
    assert_eq!((&first["total"], &first["count"]), (&later["total"], &later["count"]), "{stage}");

    let clusters = usage(varve, (4, 8), &[("by", "cluster")]);
    let want: [Row; 3] = [("us", 47, 20, 7080), ("eu", 10, 10, 2400), ("", 1, 1, 240)];
    assert_eq!(rows(&clusters), want, "{stage}");

    let filter = [("match[]", "{cluster=\"us\", __name__!=\"pods\"}"), ("offset", "2h")];
    let want: [Row; 2] = [("new", 7, 0, 840), ("steady", 5, 5, 600)];
    assert_eq!(rows(&usage(varve, (4, 6), &filter)), want, "{stage}");

    // One hour has about half of the samples of a two-hour window.
    let hour = usage(varve, (5, 6), &[("match[]", "steady")]);
    let samples = hour["total"]["samples"].as_f64().expect("samples is a number");
    assert!((samples / 900.0 - 1.0).abs() < 0.02, "{stage}: {samples} samples");
    assert_eq!(usage(varve, (20, 24), &[])["count"], 0, "{stage}");
}

/// Returns the total size in bytes of the block files in `dir`, excluding `block.json`.
fn size(dir: &Path) -> u64 {
    let data_files = files(dir).into_iter().filter(|path| !path.ends_with("block.json"));
    data_files.map(|path| path.metadata().expect("read the file metadata").len()).sum()
}

#[test]
fn reported_usage_matches_written_data() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    // With the default settings, shipped samples also stay in memory for a while. They must not be
    // counted twice.
    let limits = dir.path().join("limits.yaml");
    std::fs::write(&limits, "defaults: {}\n").expect("write limits");
    let config = format!(
        "server: {{admin_api: true}}\ncatalog: {{max_staleness: 0}}\n\
         {NO_RETENTION_DELAY}limits: {{file: '{}'}}\n",
        limits.display()
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    write(&varve);
    check_usage("in memory", &varve);

    assert!(!varve.ship().is_empty());
    check_usage("shipped", &varve);
    let reported =
        usage(&varve, (0, 8), &[])["total"]["bytes"].as_f64().expect("bytes is a number");
    let stored = size(&varve.data_dir().join("bucket/anonymous/blocks")) as f64;
    assert!((reported / stored - 1.0).abs() < 0.05, "reported {reported} bytes, stored {stored}");

    assert!(!varve.compact(&[]).is_empty());
    check_usage("compacted", &varve);

    let last_queried = |name: &str| {
        let all = usage(&varve, (4, 8), &[]);
        let mut rows = all["values"].as_array().expect("values is an array").iter();
        let row = rows.find(|row| row["value"] == name).expect("the metric has a row");
        row["lastQueriedMs"].as_i64().inspect(|time| {
            assert!(
                *time
                    >= all["queriesTrackedSinceMs"]
                        .as_i64()
                        .expect("queriesTrackedSinceMs is an integer"),
                "{all}"
            );
        })
    };
    assert_eq!(last_queried("new"), None);
    let response = http::get(&varve.url("/api/v1/query"), &[("query", "sum(rate(new[5m]))")]);
    assert_eq!(response.status, 200, "{}", response.body);
    assert!(last_queried("new").is_some() && last_queried("pods").is_none());

    let delete = http::client()
        .post(varve.url("/api/v1/admin/tsdb/delete_series"))
        .form(&[("match[]", "pods")]);
    assert_eq!(http::send(delete).status, 204);
    let remaining: [Row; 3] = [("steady", 15, 15, 3600), ("new", 7, 0, 1680), ("lone", 1, 1, 240)];
    assert_eq!(rows(&usage(&varve, (4, 8), &[])), remaining);

    // Rollups keep all series but fewer samples.
    std::fs::write(&limits, "defaults: {raw_retention: 30d, rollups_5m_min_samples: 0}\n")
        .expect("write limits");
    wait_for("only rollups remain", Duration::from_secs(60), || {
        varve.compact(&[]);
        let all = usage(&varve, (4, 8), &[]);
        let reported = rows(&all);
        let is_rolled = reported.iter().zip(remaining).all(|(reported, raw)| reported.3 < raw.3);
        is_rolled.then(|| {
            let series = |row: &(_, u64, u64, u64)| (row.1, row.2);
            assert!(reported.iter().map(series).eq(remaining.iter().map(series)), "{reported:?}");
        })
    });
}

#[test]
fn series_in_two_partitions_are_counted_once() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = |partitions: u32| {
        format!(
            "ingester: {{cut_delay: 100000h}}\n\
             limits: {{inline: {{defaults: {{partitions: {partitions}}}}}}}"
        )
    };
    let mut varve = Varve::new(BINARY, "varve", dir.path());
    // The first round has disjoint partitions. In the second, half of the series change partition.
    for (round, partitions) in [(1, 2), (2, 4)] {
        varve = varve.config(&config(partitions)).started();
        let point = [(T0 + round * MINUTE, 1.0)];
        let one = |id: i64| {
            let name = if id < 70 { "many" } else { "few" };
            series(&[("__name__", name), ("id", &id.to_string())], &point)
        };
        let all: Vec<_> = (0..100).map(one).collect();
        let response = send(&varve.write_url(), "anonymous", body(all));
        assert_eq!(response.status / 100, 2, "{}", response.body);

        let round = round.cast_unsigned();
        let want: [Row; 2] = [("many", 70, 0, 70 * round), ("few", 30, 0, 30 * round)];
        assert_eq!(rows(&usage(&varve, (0, 1), &[])), want, "round {round}");
        let stats = http::get(&varve.url("/api/v1/status/tsdb"), &[]).json()["data"].clone();
        assert_eq!(stats["headStats"]["numSeries"], 100, "round {round}");
        let want = json!([{"name": "many", "value": 70}, {"name": "few", "value": 30}]);
        assert_eq!(stats["seriesCountByMetricName"], want, "round {round}");
        // A series has one chunk in each partition that holds it.
        let copies = stats["headStats"]["chunkCount"].as_u64().expect("chunkCount is an integer");
        assert_eq!(copies > 100, round == 2, "{copies} chunks in round {round}");
        varve.kill();
    }
}

#[test]
fn last_queried_covers_other_nodes_all_selector_kinds_and_restarts() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = Cluster::of_three(dir.path(), "").started();
    write(&cluster.all[0]);
    let queried = |varve: &Varve| {
        let all = usage(varve, (4, 8), &[]);
        let rows = all["values"].as_array().expect("values is an array").iter();
        let rows = rows.filter(|row| row["lastQueriedMs"].is_i64());
        rows.map(|row| row["value"].as_str().expect("a string").to_owned()).collect::<Vec<_>>()
    };
    let query = |varve: &Varve, text: &str| {
        let response = http::get(&varve.url("/api/v1/query"), &[("query", text)]);
        assert_eq!(response.status, 200, "{}", response.body);
    };
    assert!(queried(&cluster.all[2]).is_empty());
    query(&cluster.all[0], "count({__name__=~\"n.w|other\"})");
    query(&cluster.all[1], "count({cluster=\"eu\"})");
    wait_for("the third node reports both queries", Duration::from_secs(60), || {
        (queried(&cluster.all[2]) == ["steady", "new"]).then_some(())
    });

    query(&cluster.all[0], "lone");
    cluster.all[0].terminate();
    cluster.all[0].start();
    cluster.settle();
    assert_eq!(queried(&cluster.all[0]), ["steady", "new", "lone"]);
}

/// On a remote store, the heads return recently shipped samples to all other requests.
#[test]
fn samples_that_were_just_shipped_to_a_remote_store_are_counted_once() {
    let (dir, bucket) = (tempfile::tempdir().expect("create a directory"), FaultyBucket::start());
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&bucket.config("")).started();
    write(&varve);
    varve.ship();
    check_usage("shipped", &varve);
}
