//! The memory usage of queries over many blocks.

use varve_tests::client::Client;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::report::report;
use varve_tests::varve::Varve;

use super::{
    RELEASE_SOON, TENANT, TIMEOUT, assert_count, days_ago, local_bucket, ship_and_release, temp_dir,
};
use crate::BINARY;

const DAYS: i64 = 24;
const SERIES: u64 = 10_000;
/// A selector that matches nothing, but that no label filter excludes. It reads every block.
const NO_MATCH: &str = r#"m1{pod=~".*missing"}"#;

#[test]
fn repeated_queries_over_many_blocks_stay_within_the_reader_cache_size() {
    let dir = temp_dir();
    let config = format!(
        "{RELEASE_SOON}{}store_gateway: {{reader_cache_size: 8MiB}}\n",
        local_bucket(dir.path()).0
    );
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    for day in (1..=DAYS).rev() {
        let one = |id: u64| {
            let (name, pod) = (format!("m{}", id % 100), format!("{day}-{id:0200}"));
            series(&[("__name__", &name), ("pod", &pod)], &[(days_ago(day), 1.0)])
        };
        let response = send(&varve.write_url(), TENANT, body((0..SERIES).map(one).collect()));
        assert_eq!(response.status, 204, "{}", response.body);
    }
    ship_and_release(&varve);
    varve.terminate();
    varve.start();

    let resident = || varve.metric("process_resident_memory_bytes");
    // This query reads one block. It loads the code for reading, which is also resident memory.
    assert_count(&varve, &format!(r#"m1{{pod="1-{:0200}"}}"#, 1), 1);
    let (before, client) = (resident(), Client::new(TENANT, TIMEOUT));
    for _ in 0..3 {
        assert_count(&varve, NO_MATCH, 0);
        assert_count(&varve, r#"{pod=~".*00077"}"#, DAYS as u64);
        let matcher = [("match[]", r#"{pod=~".*00077"}"#)];
        let found = client.get(&varve.url("/api/v1/series"), &matcher).json();
        assert_eq!(found["data"].as_array().map(Vec::len), Some(DAYS as usize));
    }
    // The label values of all blocks take 48 MB. The allocator returns the memory that the queries
    // have freed only after some seconds, and never returns memory that a cache still holds.
    let growth_mb = wait_for("less than 40 MB of additional memory is resident", TIMEOUT, || {
        Some((resident() - before) / 1e6).filter(|growth_mb| *growth_mb < 40.0)
    });
    report(format!("resident memory grew by {growth_mb:.0} MB"));
}
