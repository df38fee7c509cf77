//! The guards that keep retention from deleting data by mistake.

use serde_json::json;
use varve_model::DAY_MS;
use varve_tests::client::Client;
use varve_tests::process::wait_for;
use varve_tests::varve::{NO_RETENTION_DELAY, Varve};

use super::{
    ADMIN_API, FaultyBucket, RELEASE_SOON, TENANT, TIMEOUT, assert_count, count_and_warnings,
    days_ago, local_bucket, ship_and_release, temp_dir, tool, wait_for_problem, write,
};
use crate::BINARY;

fn retention(period: &str) -> String {
    let limits = format!("limits: {{inline: {{defaults: {{retention: {period}}}}}}}\n");
    format!("{RELEASE_SOON}{NO_RETENTION_DELAY}{limits}")
}

pub(super) fn delete_series(varve: &Varve, metric: &str) {
    let url = varve.url("/api/v1/admin/tsdb/delete_series");
    let response = Client::new(TENANT, TIMEOUT).post_form(&url, &[("match[]", metric)]);
    assert_eq!(response.status, 204, "{}", response.body);
}

fn wait_for_count(varve: &Varve, metric: &str, expected: u64) {
    wait_for(&format!("{metric} has {expected} samples"), TIMEOUT, || {
        (count_and_warnings(varve, metric).0 == expected).then_some(())
    });
}

#[test]
fn node_whose_clock_is_ahead_of_the_bucket_expires_nothing() {
    let (dir, bucket) = (temp_dir(), FaultyBucket::start());
    let config = format!("{}{}", retention("30d"), bucket.config(""));
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    write(&varve, "m", days_ago(1));
    ship_and_release(&varve);
    varve.terminate();
    varve.set_clock_offset(40 * 86_400);
    varve.start();
    let response = varve.try_compact(&[]);
    assert!(response.body.contains("ahead of the bucket's clock"), "{}", response.body);
    wait_for_problem(&varve, "ahead of the bucket's clock");
    assert!(varve.metric("varve_compactor_bucket_clock_offset_seconds") > 3e6);
    assert!(tool(dir.path(), "varve", &["verify"]).expect("verify").contains("verified 1 blocks"));
}

#[test]
fn longest_retention_of_any_compactor_applies() {
    let dir = temp_dir();
    let (bucket, _) = local_bucket(dir.path());
    let start = |name, period| {
        Varve::new(BINARY, name, dir.path()).config(&format!("{}{bucket}", retention(period)))
    };
    // Samples past the retention are refused, so write them before it is set.
    let mut first = start("first", "0").started();
    for day in [40, 20, 1] {
        write(&first, "m", days_ago(day));
    }
    ship_and_release(&first);
    first.terminate();
    let first = start("first", "30d").started();
    let second = start("second", "7d").roles("compactor").started();
    second.compact(&[]);
    wait_for_count(&first, "m", 20);
    wait_for_problem(&first, "disagree on the default retention");
    assert!(second.metric("varve_compactor_retention_disagreement") > 0.0);
}

#[test]
fn expired_blocks_are_restored_without_deleted_series() {
    let dir = temp_dir();
    let (bucket, _) = local_bucket(dir.path());
    let config = |period| format!("{}{bucket}{ADMIN_API}", retention(period));
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config("0")).started();
    for (metric, day) in [("m", 60), ("m", 20), ("secret", 20), ("m", 1)] {
        write(&varve, metric, days_ago(day));
    }
    ship_and_release(&varve);
    varve.terminate();
    varve = varve.config(&config("7d")).started();
    varve.compact(&[]);
    wait_for_count(&varve, "m", 10);
    // No listed block has the series, so the next run finishes the deletion.
    delete_series(&varve, "secret");
    let url = varve.url("/api/v1/admin/tsdb/clean_tombstones");
    assert_eq!(Client::new(TENANT, TIMEOUT).post_form(&url, &[]).status, 204);

    // The settings of the running compactor count, and not those of the tool.
    varve = varve.config(&config("30d"));
    let error =
        tool(dir.path(), "varve", &["restore-expired"]).expect_err("the restore is refused");
    assert!(error.contains("would expire again"), "{error}");
    varve.terminate();
    varve.start();
    let restored = wait_for("the restore succeeds", TIMEOUT, || {
        tool(dir.path(), "varve", &["restore-expired"]).ok()
    });
    assert!(restored.contains("restored 1 blocks, skipped 1"), "{restored}");
    wait_for_count(&varve, "m", 20);
    assert_count(&varve, "secret", 0);
    varve.compact(&[("force", "true")]);
    assert_count(&varve, "m", 20);
    assert_count(&varve, "secret", 0);
}

#[test]
fn shortened_retention_removes_and_refuses_nothing_until_its_delay_is_skipped() {
    let dir = temp_dir();
    let ((bucket, _), limits) = (local_bucket(dir.path()), dir.path().join("limits.yml"));
    let set_retention = |period: &str| {
        let yaml = format!("defaults: {{retention: {period}, out_of_order_window: 60d}}");
        std::fs::write(&limits, yaml).expect("write the limits");
    };
    set_retention("1y");
    let config = format!("{RELEASE_SOON}{bucket}limits: {{file: '{}'}}\n", limits.display());
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let skip = || tool(dir.path(), "varve", &["apply-retention"]);
    write(&varve, "m", days_ago(20));
    write(&varve, "m", days_ago(1));
    assert!(skip().expect_err("no change is pending").contains("no delayed retention change"));

    // A reload with a wrong unit is rejected, and a valid period is delayed.
    set_retention("13m");
    wait_for_problem(&varve, "396d for 13 month");
    set_retention("7d");
    wait_for_problem(&varve, "a shorter retention takes effect at");
    write(&varve, "m", days_ago(19));
    varve.terminate();
    varve.start();
    write(&varve, "m", days_ago(18));
    ship_and_release(&varve);
    varve.compact(&[("force", "true")]);
    wait_for_count(&varve, "m", 40);
    assert!(varve.metric("varve_compactor_pending_retention_timestamp_seconds") > 0.0);

    assert!(skip().expect("skip the delay").contains("the default retention"));
    varve.compact(&[]);
    wait_for_count(&varve, "m", 10);
    assert!(varve.metric("varve_compactor_pending_retention_timestamp_seconds") < 1.0);
}

#[test]
fn skipping_the_delay_fails_while_another_compactor_keeps_more() {
    let dir = temp_dir();
    let (bucket, path) = local_bucket(dir.path());
    std::fs::write(dir.path().join("varve.yaml"), bucket).expect("write the configuration");
    let published = path.join("__varve/retention");
    std::fs::create_dir_all(&published).expect("create the bucket");
    for (node, days, held_until_ms) in
        [("a", 7, None), ("hold", 30, Some(i64::MAX)), ("b", 30, None)]
    {
        let periods =
            json!({"rules": [], "others": days * DAY_MS, "raw": 0, "five_minutes": 0, "hour": 0});
        let settings = json!({"node": node, "held_until_ms": held_until_ms, "max_bucket_size": 0, "default": periods, "tenants": {}});
        std::fs::write(published.join(node), settings.to_string()).expect("publish the settings");
    }
    let error = tool(dir.path(), "varve", &["apply-retention"]).expect_err("b keeps more");
    assert!(error.contains("--stopped b"), "{error}");
    tool(dir.path(), "varve", &["apply-retention", "--stopped", "b"]).expect("skip the delay");
}
