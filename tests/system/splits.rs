//! Tests query results, the series limit, HA deduplication and the hash ranges of shipped blocks
//! while a tenant's partitions are split.

use std::ops::Range;
use std::path::Path;

use serde_json::Value;
use varve_model::{HashRange, WINDOW_MS};
use varve_tests::client::Client;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::cluster::Cluster;
use crate::tenants::{T0, TIMEOUT};

const TENANT: &str = "growing";
const START_MS: i64 = T0 / WINDOW_MS * WINDOW_MS + 60_000;
const SERIES: u32 = 400;

/// Writes scrapes of the counters in `ids` as one replica of an HA pair. Returns the HTTP status.
fn write(varve: &Varve, replica: &str, ids: Range<u32>, scrapes: Range<i64>) -> u16 {
    let delay = if replica == "a" { 0 } else { 4_000 };
    let samples: Vec<_> = scrapes.map(|n| (START_MS + n * 15_000 + delay, n as f64)).collect();
    let one = |id: u32| {
        let id = id.to_string();
        series(&[("__name__", "m"), ("id", &id), ("prometheus_replica", replica)], &samples)
    };
    wait_for("the partitions are available", TIMEOUT, || {
        let response = send(&varve.write_url(), TENANT, body(ids.clone().map(one).collect()));
        (response.status != 503).then_some(response.status)
    })
}

/// Asserts the number of series and samples, and that no counter appears to reset.
fn assert_stored(varve: &Varve, series: u32, samples: u32) {
    let client = Client::new(TENANT, TIMEOUT);
    for (query, expected) in [
        ("count(count_over_time(m[1h]))", series),
        ("sum(count_over_time(m[1h]))", samples),
        ("sum(resets(m[1h]))", 0),
    ] {
        let data = client.query(&varve.url(""), query, START_MS / 1000 + 1800);
        let data = data.unwrap_or_else(|response| panic!("{query}: {}", response.body));
        assert_eq!(data["result"][0]["value"][1], expected.to_string(), "{query}");
    }
}

/// Ships all samples and returns the sorted hash ranges of the tenant's new blocks.
fn ship(varve: &Varve, dir: &Path) -> Vec<HashRange> {
    let blocks = dir.join("bucket").join(TENANT).join("blocks");
    let range = |id: String| {
        // The other tenant's blocks are in another directory.
        let meta = std::fs::read(blocks.join(id).join("block.json")).ok()?;
        let meta: Value = serde_json::from_slice(&meta).expect("parse block.json");
        let [min, max] = ["min_hash", "max_hash"].map(|key| meta[key].as_u64().expect("a hash"));
        let range = HashRange::covering(min, max);
        assert_eq!((range.first(), range.last()), (min, max), "the range is aligned");
        Some(range)
    };
    let mut ranges: Vec<_> = varve.ship().into_iter().filter_map(range).collect();
    ranges.sort_unstable();
    ranges
}

#[test]
fn split_keeps_results_and_limits_and_narrows_shipped_blocks() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = dir.path().join("limits.yaml");
    let set_limits = |yaml: &str| std::fs::write(&file, yaml).expect("write the limits");
    set_limits("defaults: {max_series: 800}");
    let config = format!(
        "cluster: {{partitions: 6}}\ningester: {{ship_check_interval: 1h, cut_delay: 100000h}}\n\
         limits: {{file: '{}'}}",
        file.display()
    );
    let cluster = Cluster::of_three(dir.path(), &config).started();
    let [writer, reader, _] = &cluster.all[..] else { panic!("the cluster has three nodes") };
    assert_eq!(write(writer, "a", 0..SERIES, 0..10), 204);
    assert_eq!(write(writer, "b", 0..SERIES, 0..3), 204);

    set_limits("{defaults: {max_series: 800, partitions: 3}, tenants: {probe: {max_series: 1}}}");
    let mut probes = 0..;
    wait_for("the limits are reloaded", TIMEOUT, || {
        let id = probes.next()?.to_string();
        let probe = series(&[("__name__", "probe"), ("id", &id)], &[(START_MS, 1.0)]);
        (send(&writer.write_url(), "probe", body(vec![probe])).status == 400).then_some(())
    });
    // The lagging replica's duplicates go to other partitions than their originals.
    assert_eq!(write(writer, "b", 0..SERIES, 3..12), 204);
    assert_eq!(write(writer, "a", 0..SERIES, 10..14), 204);
    assert_stored(reader, SERIES, 14 * SERIES);

    // The first partition still holds the moved series, but they do not count toward its limit.
    assert_eq!(write(writer, "a", SERIES..600, 13..14), 204);
    assert_eq!(write(writer, "a", 600..1500, 13..14), 400);
    let samples = 14 * SERIES + 400;
    assert_stored(reader, 800, samples);

    let [first, second, upper] =
        [(2, 0), (2, 1), (1, 1)].map(|(bits, index)| HashRange::new(bits, index).expect("a range"));
    assert_eq!(ship(writer, dir.path()), [HashRange::ALL, second, upper]);
    assert_eq!(write(writer, "a", 0..SERIES, 14..15), 204);
    assert_eq!(ship(writer, dir.path()), [first, second, upper]);
    // A block with one series has the range of its partition.
    assert_eq!(write(writer, "a", 0..1, 15..16), 204);
    let small = ship(writer, dir.path());
    assert!(matches!(small[..], [one] if [first, second, upper].contains(&one)), "{small:?}");

    assert_stored(reader, 800, samples + SERIES + 1);
    writer.compact(&[]);
    assert_stored(reader, 800, samples + SERIES + 1);
}
