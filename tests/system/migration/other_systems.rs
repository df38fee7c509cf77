//! Imports the data that Thanos Receive, Cortex and VictoriaMetrics have stored, and compares it with
//! the samples that they received.

use std::path::Path;
use std::process::Command;

use varve_model::{Counts, DAY_MS, Histogram, ResetHint, Series, Span, stale_nan};
use varve_testkit::dependency;
use varve_tests::http;
use varve_tests::process::{Process, free_port, wait_for};
use varve_tests::remote_read::expected;
use varve_tests::thanos::{Thanos, objstore};

use super::TIMEOUT;
use super::history::{empty, now, request};
use super::old_system::deliver;
use crate::import_export::{Fixture, read};

const TENANTS: [&str; 2] = ["team-a", "team-b"];

fn floats(name: &str, labels: &[(&str, &str)], samples: &[(i64, f64)]) -> Series {
    let mut series = empty(name, labels);
    samples.iter().for_each(|(time, value)| series.floats.push(*time, *value, 0));
    series
}

/// Returns 30 minutes of a counter that is reset once and ends with a stale marker.
fn counter(owner: &str, start_minute: i64) -> Vec<Series> {
    let value = |n: i64| if n == 120 { stale_nan() } else { (n % 70) as f64 * 1.25 };
    let samples = (0..=120).map(|n| (start_minute * 60_000 + n * 15_000, value(n)));
    vec![floats("requests_total", &[("owner", owner)], &Vec::from_iter(samples))]
}

fn assert_each_tenant_has_its_counter(fixture: &Fixture, start_minute: i64) {
    let varve = fixture.varve();
    for tenant in TENANTS {
        let stored = read(&varve.url(&format!("/tenant/{tenant}/api/v1/read")));
        assert_eq!(stored, expected(&counter(tenant, start_minute)));
    }
}

fn start(command: &mut Command, dir: &Path, ready_url: &str) -> Process {
    let mut process = Process::start("source", dir, command.current_dir(dir));
    wait_for("the source is ready", TIMEOUT, || {
        process.assert_running();
        (http::get(ready_url, &[]).status == 200).then_some(())
    });
    process
}

#[test]
fn thanos_receive_keeps_its_tenants_and_loses_its_replicas() {
    let (fixture, minute) = (Fixture::new(), now() - 40);
    let (dir, bucket) = (fixture.dir.path(), fixture.dir.path().join("source"));
    for replica in ["a", "b"] {
        let label = format!("--label=receive_replica=\"{replica}\"");
        let flags = [&label, "--objstore.config", &objstore(&bucket)];
        let Some((receiver, url)) = Thanos::receive(replica, dir, &flags) else { return };
        for tenant in TENANTS {
            // The upload lacks the newest timestamp (findings/thanos-receive-flush-omits-newest.sh).
            let newest = vec![floats("newest", &[], &[((minute + 31) * 60_000 + 1000, 1.0)])];
            deliver(&url, tenant, &request([counter(tenant, minute), newest].concat(), &[]));
        }
        // A receiver uploads its head when it stops.
        receiver.terminate();
    }
    fixture.import(&bucket, &["--replica-label", "receive_replica"]);
    assert_each_tenant_has_its_counter(&fixture, minute);
}

#[test]
#[ignore = "long tier"]
fn cortex_keeps_its_tenants() {
    let Some(mut command) = dependency::CORTEX.require().map(|p| p.command()) else { return };
    let (fixture, minute, port) = (Fixture::new(), now() - 40, free_port());
    let url = format!("http://127.0.0.1:{port}");
    command.args(["-target=distributor,ingester", "-distributor.replication-factor=1"]);
    command.args(["-ring.store=inmemory", "-ingester.min-ready-duration=0s"]);
    command.args(["-blocks-storage.backend=filesystem", "-blocks-storage.filesystem.dir=source"]);
    for flag in
        ["server.http-listen-address", "server.grpc-listen-address", "ingester.lifecycler.addr"]
    {
        command.arg(format!("-{flag}=127.0.0.1"));
    }
    command.arg(format!("-server.http-listen-port={port}"));
    command.arg(format!("-server.grpc-listen-port={}", free_port()));
    let _cortex = start(&mut command, fixture.dir.path(), &format!("{url}/ready"));
    for tenant in TENANTS {
        deliver(&format!("{url}/api/v1/push"), tenant, &request(counter(tenant, minute), &[]));
    }
    assert_eq!(http::get(&format!("{url}/ingester/flush"), &[("wait", "true")]).status, 204);
    fixture.import(&fixture.dir.path().join("source"), &[]);
    assert_each_tenant_has_its_counter(&fixture, minute);
}

/// Returns a native histogram with three observations at `time`, and a stale marker a second later.
fn ending_histogram(time: i64) -> Series {
    let histogram = |sum, positive: Vec<f64>| Histogram {
        schema: 0,
        zero_threshold: 0.0,
        sum,
        reset_hint: ResetHint::Unknown,
        positive_spans: vec![Span { offset: 0, length: 1 }; positive.len()],
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts: Counts::Float {
            count: 3.0 * positive.len() as f64,
            zero: 0.0,
            positive,
            negative: vec![],
        },
    };
    let mut series = empty("h", &[]);
    series.histograms.push(time, histogram(2.5, vec![3.0]).into(), 0);
    series.histograms.push(time + 1000, histogram(stale_nan(), Vec::new()).into(), 0);
    series
}

#[test]
#[ignore = "long tier"]
fn victoria_metrics_keeps_its_samples() {
    import_victoria_metrics(&[]);
}

#[test]
#[ignore = "long tier"]
fn victoria_metrics_is_imported_beyond_its_sample_limit() {
    import_victoria_metrics(&["-search.maxSamplesPerQuery=130"]);
}

fn import_victoria_metrics(flags: &[&str]) {
    let Some(program) = dependency::VICTORIA_METRICS.require() else { return };
    let (fixture, address) = (Fixture::new(), format!("127.0.0.1:{}", free_port()));
    let (mut command, url) = (program.command(), format!("http://user:secret@{address}"));
    command.args([
        "-httpListenAddr",
        &address,
        "-httpAuth.username=user",
        "-httpAuth.password=secret",
    ]);
    let _victoria = start(command.args(flags), fixture.dir.path(), &format!("{url}/health"));

    // The import reads the days before and after the midnight `t` with separate requests.
    let t = (now() * 60_000 / DAY_MS - 5) * DAY_MS;
    let (first, end) = (t - DAY_MS, t + DAY_MS);
    let edges = [first - 1, first, t - 1, t, t + 1, end - 1, end].map(|time| (time, 1.0));
    let mut exact = counter("team-a", t / 60_000 - 10);
    exact.extend([
        floats("infinite", &[], &[(t, f64::INFINITY), (t + 1000, f64::NEG_INFINITY)]),
        floats("large", &[], &[(t, 1e22)]),
        floats("dotted.name", &[("with space", "x")], &[(t, 21.55)]),
        // Varve already has this sample, which VictoriaMetrics rounds.
        floats("rounded", &[], &[(t, 0.1 + 0.2)]),
    ]);
    let varve = fixture.varve();
    deliver(&varve.write_url(), "anonymous", &request(exact[exact.len() - 1..].into(), &[]));
    let mut written = exact.clone();
    written.extend([1.0, 3.0, 2.0].map(|value| floats("repeated", &[], &[(t, value)])));
    written.extend([floats("edges", &[], &edges), floats("", &[("job", "a")], &[(t, 1.0)])]);
    written.push(ending_histogram(t));
    deliver(&format!("{url}/api/v1/write"), "anonymous", &request(written, &[]));
    assert_eq!(http::get(&format!("{url}/internal/force_flush"), &[]).status, 200);

    let [first, end] = [first, end].map(|time| (time / 1000).to_string());
    let flags = ["--start", &first, "--end", &end, "--match={__name__=~'.+'}"];
    assert!(fixture.refusals(Path::new(&url), &flags[..4]).contains("without a metric name"));
    let output = fixture.import(Path::new(&url), &flags);
    assert!(output.contains("Examples: h_bucket") && !output.contains("secret"), "{output}");
    exact.extend([
        floats("repeated", &[], &[(t, 3.0)]),
        floats("edges", &[], &edges[1..6]),
        floats("h_bucket", &[("vmrange", "5.000e-01...1.000e+00")], &[(t, 3.0)]),
        floats("h_count", &[], &[(t, 3.0), (t + 1000, stale_nan())]),
        floats("h_sum", &[], &[(t, 2.5), (t + 1000, stale_nan())]),
    ]);
    assert_eq!(read(&varve.url("/api/v1/read")), expected(&exact));

    let mut compare = crate::tools(fixture.dir.path());
    compare.args(["compare", &url, &varve.url(""), "--end", &end, "--range", "2d"]);
    let output = compare
        .args(["--samples", "{__name__=~'re(quests_total|peated)'}"])
        .output()
        .expect("run varve");
    assert!(String::from_utf8_lossy(&output.stdout).contains("2 match, 0 differ"), "{output:?}");
}
