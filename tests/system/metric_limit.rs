//! Tests the series limit per metric name in a cluster, across a reload, a split and a failover.

use std::ops::Range;

use varve_runtime::{Clock, SystemClock};
use varve_tests::client::Client;
use varve_tests::http::Response;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::cluster::Cluster;
use crate::tenants::TIMEOUT;

const TENANT: &str = "team";

fn write_as(varve: &Varve, tenant: &str, name: &str, ids: Range<u32>) -> Response {
    let sample = [(SystemClock.now_ms(), 1.0)];
    let one = |id: u32| series(&[("__name__", name), ("id", &id.to_string())], &sample);
    wait_for("the partitions are available", TIMEOUT, || {
        let response = send(&varve.write_url(), tenant, body(ids.clone().map(one).collect()));
        (response.status != 503).then_some(response)
    })
}

fn write(varve: &Varve, name: &str, ids: Range<u32>) -> Response {
    write_as(varve, TENANT, name, ids)
}

/// Returns the number of series of a metric, and checks that the cardinality API agrees.
fn count(varve: &Varve, name: &str) -> u64 {
    let client = Client::new(TENANT, TIMEOUT);
    let (query, time) = (format!("count({name})"), SystemClock.now_ms() / 1000 + 1);
    let data =
        wait_for("the query succeeds", TIMEOUT, || client.query(&varve.url(""), &query, time).ok());
    let count = data["result"][0]["value"][1].as_str().and_then(|text| text.parse().ok());
    let params = [("label_names[]", "id"), ("selector", name)];
    let response = client.get(&varve.url("/api/v1/cardinality/label_values"), &params);
    assert_eq!(response.json()["labels"][0]["series_count"].as_u64(), count, "{}", response.body);
    count.expect("the metric has series")
}

#[test]
fn exploding_metric_is_capped_and_other_series_are_accepted() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = dir.path().join("limits.yaml");
    std::fs::write(&file, "defaults: {max_series_per_metric: 300}").expect("write the limits");
    let config = format!("cluster: {{partitions: 2}}\nlimits: {{file: '{}'}}", file.display());
    let mut cluster = Cluster::of_three(dir.path(), &config).started();
    let writer = &cluster.all[0];
    let refused = write(writer, "exploding", 0..500);
    let limit = "metric \"exploding\" has reached its limit of 300 series (max_series_per_metric)";
    assert_eq!(refused.status, 400);
    assert!(refused.body.contains("(200 metric_series_limit)"), "{}", refused.body);
    assert!(refused.body.contains(limit), "{}", refused.body);
    assert_eq!(write(writer, "healthy", 0..200).status, 204);
    wait_for("the status names the metric", TIMEOUT, || {
        cluster.all[1].cluster(&["status"]).ok().filter(|output| output.contains("exploding"))
    });

    // The new limit is far below the number of existing series, and the partition is split.
    let limits = "defaults: {partitions: 2, max_series_per_metric: 300, \
                  max_series_per_metric_overrides: {exploding: 20, probe: 2}}";
    std::fs::write(&file, limits).expect("write the limits");
    let mut probes = (0..).step_by(3);
    wait_for("the limits are reloaded", TIMEOUT, || {
        let first = probes.next()?;
        let response = write_as(writer, "probe", "probe", first..first + 3);
        response.body.contains("max_series_per_metric_overrides").then_some(())
    });
    // New series cannot take the places of the moved series, even if they arrive first.
    assert_eq!(write(writer, "exploding", 300..900).status, 400);
    assert_eq!(write(writer, "exploding", 0..300).status, 204);
    assert_eq!(count(writer, "exploding"), 300);
    // The series that have moved away do not count toward the share of the first partition.
    assert_eq!(write(writer, "healthy", 0..230).status, 204);
    assert_eq!(write(writer, "healthy", 230..900).status, 400);
    assert_eq!(count(writer, "healthy"), 300);

    // Every partition changes its leader at least once.
    for stopped in 0..3 {
        cluster.all[stopped].kill();
        let writer = &cluster.all[(stopped + 1) % 3];
        assert_eq!(write(writer, "exploding", 0..300).status, 204);
        assert_eq!(write(writer, "healthy", 900..1000).status, 400);
        assert_eq!([count(writer, "exploding"), count(writer, "healthy")], [300, 300]);
        cluster.all[stopped].start();
    }
}
