//! Tests an ingester on a volume that other files have almost filled. When the ingester refuses a
//! write for lack of space, it must immediately start freeing disk space.

use std::time::Duration;

use varve_tests::client::{Client, V1};
use varve_tests::process::wait_for;
use varve_tests::report::report;
use varve_tests::varve::Varve;
use varve_tests::volume::Volume;
use varve_tests::write_load;

use crate::BINARY;

const T0: i64 = 1_700_000_000_000;
/// Timeout for a write, including retries. It is much shorter than `ingester.seal_interval`, so the
/// test fails if only the periodic seal frees space.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Number of series per request. A request uses about 350 KB of the WAL.
const SERIES: usize = 200;
/// Number of requests. Their total size far exceeds the free space.
const REQUESTS: usize = 80;

/// Asserts that all requests eventually succeed on a volume of `mib` MiB with `free` MiB available.
/// WAL segments are `segment` MiB each.
fn check_writes_continue(mib: u64, free: u64, segment: u64) {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path())
        .bucket(&dir.path().join("bucket").to_string_lossy());
    let Some(volume) = Volume::mount(&varve.data_dir(), mib) else { return };
    // Start before filling the volume, so that the first WAL segment exists.
    let config = format!("ingester: {{wal_segment_size: {segment}MiB}}\n");
    let varve = varve.config(&config).started();
    let client = Client::new("t", TIMEOUT);
    let write = |k: usize| {
        let values = write_load::random_label_values(SERIES, 2400 + 16 * k);
        client.write(
            &varve.write_url(),
            V1,
            write_load::wide_request(&format!("m{k}"), &values, (T0, k as f64)),
        )
    };
    assert_eq!(write(0).status, 204);
    volume.fill_leaving(free);
    let mut refused = 0;
    for k in 1..REQUESTS {
        wait_for(&format!("{mib} MiB: request {k}"), TIMEOUT, || {
            let response = write(k);
            if response.status == 204 {
                return Some(());
            }
            assert_eq!(response.status, 503, "{}", response.body);
            refused += 1;
            None
        });
    }
    report(format!("{mib} MiB, {free} MiB free: refused {refused} times"));
    let time = (T0 / 1000).to_string();
    let query = [("query", "count({__name__=~\"m.+\"})"), ("time", &time)];
    let response = client.get(&varve.url("/api/v1/query"), &query);
    let count = response.json()["data"]["result"][0]["value"][1].clone();
    assert_eq!(count, (REQUESTS * SERIES).to_string(), "{mib} MiB: {}", response.body);
}

#[test]
fn writes_continue_with_little_free_space() {
    // These volumes cover two reasons for refusing writes. Either the space that the ingester
    // reserves for storing its in-memory data exceeds the free space, or disk usage reaches
    // `ingester.disk_high_watermark`.
    check_writes_continue(300, 100, 64);
    check_writes_continue(2 << 10, 110, 64);
    check_writes_continue(20 << 10, 1030, 8);
}

#[test]
fn cluster_status_reports_full_disk() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path());
    let Some(volume) = Volume::mount(&varve.data_dir(), 300) else { return };
    let varve = varve.started();
    volume.fill_leaving(5);
    let output = wait_for("the status reports the full disk", TIMEOUT, || {
        varve.cluster(&["status"]).ok().filter(|output| output.contains("is full"))
    });
    assert!(output.contains("503") && output.contains("ingester.disk_high_watermark"), "{output}");
}
