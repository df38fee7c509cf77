//! Tests that an ingester refuses new series when their memory is short, and nothing else.
//!
//! These tests lower the limit. `tests/measured/cardinality_spikes.rs` tests the defaults in a container.

use std::ops::Range;

use varve_model::format::COMPACT_SERIES;
use varve_model::stale_nan;
use varve_runtime::{Clock, SystemClock};
use varve_tests::cardinality_spike::{MEMORY_REFUSAL, Shape};
use varve_tests::client::Client;
use varve_tests::http::Response;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{Varve, status};
use varve_wire::prompb::compress;
use varve_wire::prompb::v1::{MetricMetadata, WriteRequest};

use crate::BINARY;
use crate::cluster::Cluster;
use crate::tenants::TIMEOUT;

const LOW_LIMIT: &str =
    "ingester: {max_series_memory: 3MiB, shipped_retention: 0, seal_interval: 1s}\n";
const SERIES_PER_WRITE: u32 = 100;

/// Writes the current time to the series `ids`, and retries after status 503.
fn write(varve: &Varve, tenant: &str, ids: Range<u32>) -> Response {
    wait_for("the write is not retried", TIMEOUT, || {
        let now = SystemClock.now_ms();
        let one = |id| series(&[("__name__", "m"), ("id", &format!("{id}"))], &[(now, now as f64)]);
        let response = send(&varve.write_url(), tenant, body(ids.clone().map(one).collect()));
        (response.status != 503).then_some(response)
    })
}

/// Adds series from `first` until some are refused. Returns the end of the completely accepted
/// writes, and the error.
fn fill(varve: &Varve, tenant: &str, first: u32) -> (u32, String) {
    for start in (first..20_000).step_by(SERIES_PER_WRITE as usize) {
        let Response { status, body, .. } = write(varve, tenant, start..start + SERIES_PER_WRITE);
        if status != 204 {
            assert!(status == 400 && body.contains(MEMORY_REFUSAL), "{status}: {body}");
            return (start, body);
        }
    }
    panic!("no series of tenant {tenant} was refused");
}

fn count(varve: &Varve, tenant: &str, query: &str) -> Option<u32> {
    let (client, query) = (Client::new(tenant, TIMEOUT), format!("count({query})"));
    let response = client.get(&varve.url("/api/v1/query"), &[("query", &query)]).json();
    response["data"]["result"][0]["value"][1].as_str()?.parse().ok()
}

fn wait_for_problem(varve: &Varve, text: &str) {
    wait_for(text, TIMEOUT, || {
        status(varve)?.problems.iter().any(|problem| problem.summary.contains(text)).then_some(())
    });
}

#[test]
fn only_new_series_of_the_tenant_that_grew_are_refused() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(LOW_LIMIT).started();
    assert_eq!(write(&varve, "quiet", 0..50).status, 204);
    let (accepted, error) = fill(&varve, "noisy", 0);
    assert!(accepted > 1000 && error.contains("ingester.max_series_memory"), "{accepted}: {error}");
    wait_for_problem(&varve, "tenant noisy: not enough memory for new series");
    wait_for_problem(&varve, "tenant noisy has grown most");

    for round in 1..=2 {
        assert_eq!(write(&varve, "noisy", 0..accepted).status, 204);
        assert_eq!(write(&varve, "quiet", 0..50 + 20 * round).status, 204);
        // A write with new and existing series stores the samples of the existing series.
        let before = SystemClock.now_ms();
        assert_eq!(write(&varve, "noisy", 0..accepted + 500).status, 400);
        let stored = count(&varve, "noisy", &format!("m >= {before}")).expect("series exist");
        assert!((accepted..accepted + SERIES_PER_WRITE).contains(&stored), "{stored}");

        // A restart does not make the tenant's growth a part of its normal size.
        varve.kill();
        varve.start();
    }

    let rule = "{name: g, interval: 1s, query_offset: 0s, rules: [{record: total, expr: sum(m)}]}";
    let url = varve.url("/config/v1/rules/ns");
    assert_eq!(Client::new("noisy", TIMEOUT).write(&url, "application/yaml", rule).status, 202);
    wait_for("the rule records a new series", TIMEOUT, || count(&varve, "noisy", "total"));
}

#[test]
fn metadata_of_many_tenants_leaves_memory_for_series() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(LOW_LIMIT).started();
    let entry = |id| MetricMetadata {
        metric_family_name: format!("m{id}"),
        help: "x".repeat(80),
        ..MetricMetadata::default()
    };
    let request = WriteRequest { metadata: (0..500).map(entry).collect(), ..Default::default() };
    for tenant in 0..20 {
        let body = compress(&request);
        assert_eq!(send(&varve.write_url(), &format!("t{tenant}"), body).status, 204);
    }
    let stored = Client::new("t0", TIMEOUT).get(&varve.url("/api/v1/metadata"), &[]).json();
    assert!(stored["data"]["m300"].is_array(), "{stored}");
    assert_eq!(write(&varve, "quiet", 0..1500).status, 204);
}

#[test]
fn warning_precedes_refusals_and_shipping_frees_the_memory() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(LOW_LIMIT).started();
    let usage = || {
        let metric = |name| varve.metric(&format!("varve_ingester_series_memory_{name}"));
        metric("bytes") / metric("threshold_bytes")
    };
    assert_eq!(write(&varve, "a", 0..3900).status, 204);
    wait_for("the metrics show a high usage", TIMEOUT, || (usage() > 0.8).then_some(()));
    wait_for_problem(&varve, "new series are refused from 2.0 MiB");

    fill(&varve, "a", 3900);
    varve.ship();
    wait_for("the memory is free", TIMEOUT, || (usage() < 0.5).then_some(()));
    assert_eq!(write(&varve, "a", 10_000..11_000).status, 204);
}

#[test]
fn replica_with_the_least_memory_limits_every_leader() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut cluster = Cluster::of_three(dir.path(), "");
    cluster.all[2].set_config(LOW_LIMIT);
    let mut cluster = cluster.started();
    let small = format!("ingester {}", cluster.all[2].grpc_address());
    let (accepted, error) = fill(&cluster.all[0], "noisy", 0);
    assert!(error.contains(&small), "{error}");

    // A stopped replica must apply the same entries after its restart.
    cluster.all[2].terminate();
    let (_, error) = fill(&cluster.all[0], "noisy", accepted);
    assert!(error.contains(&small), "{error}");
    assert_eq!(write(&cluster.all[1], "noisy", 0..accepted).status, 204);
}

#[test]
fn ended_series_leave_all_replicas_once_the_bucket_accepts_their_block() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = LOW_LIMIT.replace('}', ", ship_check_interval: 100ms, ship_max_backoff: 1s}");
    let mut cluster = Cluster::of_three(dir.path(), &config).with_failpoint_files().started();
    cluster.all.iter().for_each(|node| node.set_failpoints("ship.before-commit=return"));
    let (accepted, _) = fill(&cluster.all[0], "a", 0);
    let end = [(SystemClock.now_ms() + 1, stale_nan())];
    let marker = |id| series(&[("__name__", "m"), ("id", &format!("{id}"))], &end);
    let markers = body((0..accepted).map(marker).collect());
    wait_for("the series end", TIMEOUT, || {
        (send(&cluster.all[0].write_url(), "a", markers.clone()).status == 204).then_some(())
    });
    let sum = |name| cluster.all.iter().map(|node| node.metric(name)).sum::<f64>();
    wait_for("an early shipment fails", TIMEOUT, || {
        (sum("varve_ingester_ship_failures_total") > 0.0).then_some(())
    });
    let replacements = 20_000..20_000 + accepted / 2;
    assert_eq!(write(&cluster.all[0], "a", replacements.clone()).status, 400);

    // The stopped replica must be able to apply the same entries within its limit.
    cluster.all[2].kill();
    cluster.all.iter().for_each(|node| node.set_failpoints("ship.before-commit=off"));
    wait_for("new series are accepted", TIMEOUT, || {
        (write(&cluster.all[0], "a", replacements.clone()).status == 204).then_some(())
    });
    cluster.all[2].start();
    let ended = count(&cluster.all[2], "a", r#"last_over_time(m{id!~"....."}[1h])"#);
    assert!(
        ended.is_some_and(|n| (accepted..accepted + SERIES_PER_WRITE).contains(&n)),
        "{ended:?}"
    );
}

#[test]
fn capacity_grows_only_when_a_rollback_is_no_longer_possible() {
    let [before, after] = [COMPACT_SERIES - 1, COMPACT_SERIES].map(|format| {
        let [default, limited] = [(); 2].map(|()| tempfile::tempdir().expect("create a directory"));
        let config = format!("cluster: {{max_format: {format}}}\n");
        let varve = Varve::new(BINARY, "varve", default.path()).config(&config).started();
        let threshold = wait_for("the threshold is reported", TIMEOUT, || {
            Some(varve.metric("varve_ingester_series_memory_threshold_bytes")).filter(|t| *t > 0.0)
        });
        let varve =
            Varve::new(BINARY, "varve", limited.path()).config(&(config + LOW_LIMIT)).started();
        (threshold, fill(&varve, "a", 0).0)
    });
    assert!(before.0 < after.0 && before.1 < after.1, "{before:?} {after:?}");
}

#[test]
fn samples_are_retried_while_a_seal_hangs() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "ingester: {seal_memory_threshold: 1MiB}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config);
    let varve = varve.with_failpoint_file().started();
    varve.set_failpoints("seal.before-manifest=pause");
    let mut times = SystemClock.now_ms()..;
    let mut scrape = || {
        let request = Shape::NativeHistogram.request(0, times.next().expect("time has no end"));
        send(&varve.write_url(), "noisy", request)
    };
    let refusal = (0..2000).map(|_| scrape()).find(|response| response.status != 204);
    let Response { status, body, .. } = refusal.expect("a write is refused");
    assert!(status == 503 && body.contains("ingester.seal_memory_threshold"), "{status}: {body}");
    assert_eq!(write(&varve, "quiet", 0..10).status, 204);

    varve.set_failpoints("seal.before-manifest=off");
    wait_for("samples are accepted again", TIMEOUT, || (scrape().status == 204).then_some(()));
}
