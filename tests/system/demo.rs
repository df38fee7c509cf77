//! Tests `varve demo`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use varve_tests::client::Client;
use varve_tests::http::get;
use varve_tests::process::{Process, wait_for};

use crate::BINARY;
use crate::pages::Browser;

const TIMEOUT: Duration = Duration::from_secs(240);
/// Shorter than the timeouts of a graceful shutdown.
const EXIT_TIMEOUT: Duration = Duration::from_secs(25);
/// A query that runs until it is canceled, and needs little memory.
const ENDLESS: &str = "max_over_time(quantile_over_time(0.5, vector(time())[1d:1s])[1d:1s])";

/// Starts a demo whose working directory, temporary directory and configured storage are all in
/// `dir/home`, and waits until it prints `message`.
fn start(dir: &Path, message: &str) -> Process {
    let (home, mut command) = (dir.join("home"), Command::new(BINARY));
    std::fs::create_dir(&home).expect("create a directory");
    command.args(["demo", "--http-listen", "127.0.0.1:0"]).current_dir(&home).env("TMPDIR", &home);
    for name in ["DATA_DIR", "BUCKET_URL", "CONFIG_FILE", "OBJSTORE_CONFIG_FILE"] {
        command.env(format!("VARVE_{name}"), home.join(name));
    }
    command.env("VARVE_FAILPOINTS", dir.join("failpoints"));
    let mut demo = Process::start("demo", dir, command.env("HTTP_PROXY", "http://127.0.0.1:1"));
    wait_for(message, TIMEOUT, || {
        demo.assert_running();
        demo.output().contains(message).then_some(())
    });
    demo
}

fn assert_stops_without_leaving_files(mut demo: Process, dir: &Path, signal: &str) {
    demo.signal(signal);
    assert!(
        wait_for("the demo exits", EXIT_TIMEOUT, || demo.status()).success(),
        "{}",
        demo.output()
    );
    assert!(demo.output().contains("Stopping the demo"), "{}", demo.output());
    let files: Vec<_> = std::fs::read_dir(dir.join("home")).expect("list").collect();
    assert!(files.is_empty(), "{files:?}");
    assert!(!demo.output().contains("panicked"), "{}", demo.output());
}

#[test]
fn demo_has_data_for_every_page() {
    let dir = tempfile::tempdir().expect("create a directory");
    let demo = start(dir.path(), "Ctrl+C");
    let output = demo.output();
    let url = output.lines().find_map(|l| l.strip_prefix("The demo is ready at ")).expect("URL");
    let call = |route: &str, params: &[(&str, &str)]| {
        let response = get(&format!("{url}/api/v1/{route}"), params);
        assert_eq!(response.status, 200, "{route}: {}", response.body);
        response.json()["data"].take()
    };
    let query = |text: &str| call("query", &[("query", text)])["result"].take();
    let newest = || query("min(timestamp(up))")[0]["value"][1].take();
    let first_scrape = newest();

    let examples: Vec<_> = output.lines().filter_map(|line| line.strip_prefix("    ")).collect();
    assert!(!examples.is_empty(), "{output}");
    let checks = [
        "count(sum by (cluster) (rate(http_requests_total[5m] offset 30d)) > 0) == 20",
        r#"absent({prometheus_replica!=""})"#,
        // The graphs of the alert and of the latency show the start of the incident.
        "count(job:http_errors:ratio_rate5m offset 15m > 0.05) == 1",
        "max(job:http_errors:ratio_rate5m offset 40m) < 0.05",
        "count(ALERTS offset 15m and ALERTS) == 1",
        "max(abs(job:http_errors:ratio_rate5m - job:http_errors:ratio_rate5m offset 15m)) < 0.01",
        "max(histogram_quantile(0.5, rate(http_request_duration_seconds[5m]))) > 0.5",
        "max(histogram_quantile(0.5, rate(http_request_duration_seconds[5m] offset 40m))) < 0.1",
        "sum(resets(http_requests_total[2d])) + sum(resets(http_request_duration_seconds[2d])) == 0",
    ];
    for text in examples.into_iter().chain(checks) {
        assert_ne!(query(text)[0], Value::Null, "{text}");
    }
    for (route, expected) in [
        ("alerts", "firing"),
        ("rules", "HighErrorRate"),
        ("senders", "prometheus-kube-prometheus-stack-prometheus-1"),
        ("senders", r#""recentlyRefused":true"#),
        ("metadata", "Completed HTTP requests"),
        ("status/usage", "http_requests_total"),
        ("status/tsdb/blocks", "ulid"),
        ("admin/queries", "shop-overview"),
        ("admin/tenants", "staging"),
    ] {
        let data = call(route, &[]).to_string();
        assert!(data.contains(expected), "{route}: {data}");
    }
    wait_for("live samples arrive", TIMEOUT, || (newest() != first_scrape).then_some(()));
    wait_for("the series limit is the only problem", TIMEOUT, || {
        let problems = call("admin/cluster", &[])["problems"].take();
        let is_limit = problems[0]["summary"].as_str()?.contains("checkout_payment_retries_total");
        (is_limit && problems[1].is_null()).then_some(())
    });
    wait_for("all clusters have their alerts", TIMEOUT, || {
        let alerts = call("alerts", &[]).to_string();
        let watchdogs = alerts.matches(r#""alertname":"Watchdog""#).count();
        (watchdogs == 20 && alerts.contains("DiskAlmostFull")).then_some(())
    });
    if let Some(browser) = Browser::require() {
        browser.drive("fleet.mjs", &[url]).unwrap_or_else(|error| panic!("{error}"));
    }
    // A running query must not delay the exit.
    let (query_url, client) = (format!("{url}/api/v1/query"), Client::new("anonymous", TIMEOUT));
    let endless = std::thread::spawn(move || client.get(&query_url, &[("query", ENDLESS)]).status);
    wait_for("the query runs", TIMEOUT, || {
        call("admin/queries", &[]).to_string().contains("quantile_over_time").then_some(())
    });
    // The client times out, and the thread of its query outlives the server.
    let set_failpoint = |action: &str| {
        let failpoint = format!("query.between-pin-and-heads={action}");
        std::fs::write(dir.path().join("failpoints"), failpoint).expect("write the failpoints");
    };
    set_failpoint("sleep(8000)");
    wait_for("a query times out", TIMEOUT, || {
        let client = Client::new("anonymous", Duration::from_secs(1));
        (client.get(&format!("{url}/api/v1/query"), &[("query", "up")]).status == 0).then_some(())
    });
    // The queries of the rules would otherwise block all threads again, and delay the signal.
    set_failpoint("off");
    assert_stops_without_leaving_files(demo, dir.path(), "HUP");
    assert_ne!(endless.join().expect("join the client"), 200);
}

#[test]
fn demo_removes_its_data_if_interrupted_during_startup() {
    let dir = tempfile::tempdir().expect("create a directory");
    assert_stops_without_leaving_files(start(dir.path(), "Generating"), dir.path(), "INT");
}
