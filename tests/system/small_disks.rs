//! Volumes that others have filled but for some MiB: what refuses a write starts
//! at once what ends the refusal.

use std::time::Duration;

use varve_tests::client::{Client, V1};
use varve_tests::flood;
use varve_tests::process::wait_for;
use varve_tests::report::report;
use varve_tests::varve::Varve;
use varve_tests::volume::Volume;

use crate::BINARY;

const T0: i64 = 1_700_000_000_000;
/// Far less than the time between two seals.
const SOON: Duration = Duration::from_secs(60);
/// Series of a request, which takes some 350 KB of the log.
const SERIES: usize = 200;
/// Far more than there is room for.
const REQUESTS: usize = 80;

/// A volume of `mib` MiB of which `left` are free, and a log in segments of some
/// MiB.
fn check(mib: u64, left: u64, segment: u64) {
    let dir = tempfile::tempdir().expect("make a folder");
    let varve = Varve::new(BINARY, "varve", dir.path())
        .bucket(&dir.path().join("bucket").to_string_lossy());
    let Some(volume) = Volume::mount(&varve.data_dir(), mib) else { return };
    // The log's first segment is there before others come.
    let config = format!("ingester: {{log_segment: {segment}MiB}}\n");
    let varve = varve.config(&config).started();
    let client = Client::new("t", SOON);
    let write = |k: usize| {
        let values = flood::noise(SERIES, 2400 + 16 * k);
        client.write(&varve.write_url(), V1, flood::wide(&format!("m{k}"), &values, (T0, k as f64)))
    };
    assert_eq!(write(0).status, 204);
    volume.fill_but(left);
    let mut refused = 0;
    for k in 1..REQUESTS {
        wait_for(&format!("{mib} MiB: request {k}"), SOON, || {
            let answer = write(k);
            if answer.status == 204 {
                return Some(());
            }
            assert_eq!(answer.status, 503, "{}", answer.body);
            refused += 1;
            None
        });
    }
    report(format!("{mib} MiB, {left} left: refused {refused} times"));
    let at = (T0 / 1000).to_string();
    let query = [("query", "count({__name__=~\"m.+\"})"), ("time", &at)];
    let answer = client.get(&varve.url("/api/v1/query"), &query);
    let count = answer.json()["data"]["result"][0]["value"][1].clone();
    assert_eq!(count, (REQUESTS * SERIES).to_string(), "{mib} MiB: {}", answer.body);
}

#[test]
fn writes_go_on_beside_little_room() {
    // Too much is reserved for what is in memory; then the disk is at its mark.
    check(300, 100, 64);
    check(2 << 10, 110, 64);
    check(20 << 10, 1030, 8);
}

#[test]
fn a_full_disk_is_a_problem_of_the_cluster() {
    let dir = tempfile::tempdir().expect("make a folder");
    let varve = Varve::new(BINARY, "varve", dir.path());
    let Some(volume) = Volume::mount(&varve.data_dir(), 300) else { return };
    let varve = varve.started();
    volume.fill_but(5);
    let told = wait_for("it is told", SOON, || {
        varve.cluster(&["status"]).ok().filter(|told| told.contains("is full"))
    });
    assert!(told.contains("503") && told.contains("ingester.disk_high_water"), "{told}");
}
