//! Tests a backlog whose time range is already in blocks, rollups and the results cache.

use varve_model::DAY_MS;
use varve_tests::http;
use varve_tests::varve::Varve;

use super::{DAY, EDGE, LIVE, START_MS};
use crate::BINARY;

/// Asserts twice that each hour of the day has `expected` samples, so that the second query can use
/// the results cache. Returns the coverage header of the second query.
#[track_caller]
fn assert_hourly_samples(varve: &Varve, expected: i64) -> String {
    let [start, end] =
        [START_MS + DAY_MS / 24, START_MS + DAY_MS].map(|ms| (ms / 1000).to_string());
    let query = "sum(count_over_time(jobs_total[1h]))";
    let params = [("query", query), ("start", &*start), ("end", &*end), ("step", "1h")];
    let responses = [(); 2].map(|()| http::get(&varve.url("/api/v1/query_range"), &params));
    for response in &responses {
        let json = response.json();
        let points = json["data"]["result"][0]["values"].as_array().into_iter().flatten();
        let counts: Vec<_> = points.filter_map(|point| point[1].as_str()).collect();
        assert_eq!(counts, [expected.to_string().as_str(); 24]);
    }
    responses[1].headers["x-varve-coverage"].clone()
}

#[test]
fn backlog_reaches_a_day_that_is_rolled_up_and_cached() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "server: {admin_api: true}\ncatalog: {max_staleness: 0}";
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    LIVE.write(&varve, 0..DAY + 1);
    EDGE.write(&varve, DAY..DAY + 1);
    varve.ship();
    varve.compact(&[]);
    let coverage = assert_hourly_samples(&varve, 60);
    assert!(coverage.contains("\"1h\"") && coverage.contains("cached_steps"), "{coverage}");

    EDGE.replay(&varve, 0..DAY / 3, 20);
    varve.ship();
    EDGE.replay(&varve, DAY / 3..DAY / 2, 20);
    varve.kill();
    varve.start();
    // After the restart, the sender repeats requests whose samples are in blocks or in the head.
    EDGE.replay(&varve, DAY / 4..DAY, 20);
    EDGE.assert_complete(&varve);
    assert_hourly_samples(&varve, 120);
    varve.ship();
    assert_hourly_samples(&varve, 120);
    varve.compact(&[]);
    EDGE.assert_complete(&varve);
    let coverage = assert_hourly_samples(&varve, 120);
    assert!(coverage.contains("\"1h\""), "{coverage}");
}
