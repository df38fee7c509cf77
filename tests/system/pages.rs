//! Tests the web UI in a real browser. The scripts that drive the browser are in `tests/pages`.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency::{self, Program};
use varve_tests::http;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{NO_WEEKS, Varve};
use varve_wire::prompb::v1::histogram::Count;
use varve_wire::prompb::v1::{BucketSpan, Histogram};

use crate::BINARY;
use crate::access::{auth_config, token};

/// Midnight UTC on 2023-11-14, in milliseconds.
const T0: i64 = 1_699_920_000_000;
const MINUTE: i64 = 60_000;

const RULES: &str = "
groups:
  - name: requests
    interval: 1s
    rules:
      - {record: 'cluster:requests:sum', expr: sum by (cluster) (requests_total)}
      - {alert: TooManyRequests, expr: 'requests_total{cluster=\"eu-1\"} > 0', labels: {severity: warning},
         annotations: {summary: 'The cluster {{ $labels.cluster }} is busy.'}}
";

/// Simulates a write from a cluster's Prometheus: a counter, a pending alert and the series count
/// of a target. Returns the HTTP status.
fn write(varve: &Varve, cluster: &str, extra: &[(&str, &str)]) -> u16 {
    let now = SystemClock.now_ms();
    let one = |name: &str, more: &[(&str, &str)], value| {
        let mut labels =
            vec![("__name__", name), ("cluster", cluster), ("prometheus", "monitoring/k8s")];
        labels.extend(more);
        series(&labels, &[(now, value)])
    };
    let alert = [("alertname", "PodRestarts"), ("alertstate", "pending"), ("pod", "a")];
    let all = vec![
        one("requests_total", extra, now as f64),
        one("scrape_samples_post_metric_relabeling", &[("job", "a")], 1_000.0),
        one("ALERTS", &alert, 1.0),
    ];
    send(&varve.write_url(), "anonymous", body(all)).status
}

/// The programs that drive a browser.
pub(crate) struct Browser {
    node: &'static Program,
    chromium: &'static Program,
}

impl Browser {
    pub(crate) fn require() -> Option<Self> {
        Some(Self {
            node: dependency::PLAYWRIGHT.require()?,
            chromium: dependency::CHROMIUM.require()?,
        })
    }

    /// Runs a script of `tests/pages`, and returns its error output if it fails.
    pub(crate) fn drive(&self, script: &str, args: &[&str]) -> Result<(), String> {
        let mut node = self.node.command();
        node.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/pages").join(script));
        node.args(args).env("CHROMIUM", self.chromium.path());
        node.env("VARVE_TOOLS", dependency::tools_dir());
        let output = node.output().map_err(|e| format!("failed to run node: {e}"))?;
        match output.status.success() {
            true => Ok(()),
            false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    }
}

/// Opens the UI with data from three clusters: directly at `/`, behind a reverse proxy that strips
/// a path prefix, and under a prefix that the proxy keeps.
#[test]
fn every_page_works_in_a_browser_at_any_path() {
    let Some(browser) = Browser::require() else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let rules = dir.path().join("rules.yml");
    std::fs::write(&rules, RULES).expect("write the rules");
    let config = format!(
        "server: {{path_prefix: /inner}}\nruler: {{sender_down_after: 10s, query_offset: 0s, rule_files: ['{}']}}\nlimits: {{inline: {{defaults: {{max_label_value_length: 100}}}}}}\n",
        rules.display()
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    assert!(
        (200..300).contains(&write(&varve, "us-1", &[])),
        "the only write of us-1 must be accepted"
    );
    let long = "x".repeat(101);
    assert_eq!(
        write(&varve, "eu-2", &[("path", &long)]),
        400,
        "an overlong label value must be refused"
    );

    let done = AtomicBool::new(false);
    let result = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::SeqCst) {
                for cluster in ["eu-1", "eu-2"] {
                    write(&varve, cluster, &[]);
                }
                std::thread::sleep(Duration::from_millis(500));
            }
        });
        let result = browser.drive("drive.mjs", &[&varve.url(""), "/inner"]);
        done.store(true, Ordering::SeqCst);
        result
    });
    result.unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn query_page_explores_metrics_and_draws_their_values() {
    let Some(browser) = Browser::require() else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    // Each series has a sample at the minutes 0 to 10.
    let ramp = |labels: &[(&str, &str)], first: f64, slope: f64| {
        let samples = (0..=10).map(|i| (T0 + i * MINUTE, first + slope * i as f64));
        series(labels, &samples.collect::<Vec<_>>())
    };
    let bucket = |le, per_second: f64| {
        ramp(&[("__name__", "latency_seconds_bucket"), ("le", le)], 600.0, 60.0 * per_second)
    };
    let mut native = series(&[("__name__", "native_seconds")], &[]);
    // The buckets from 1 to 2 and from 2 to 4 have 3 and 8 observations.
    native.histograms.push(Histogram {
        count: Some(Count::CountInt(11)),
        sum: 30.0,
        positive_spans: vec![BucketSpan { offset: 1, length: 2 }],
        positive_deltas: vec![3, 5],
        timestamp: T0 + 4 * MINUTE,
        ..Histogram::default()
    });
    let all = vec![
        ramp(&[("__name__", "queue_length"), ("queue", "mail")], 10.0, 1.0),
        ramp(&[("__name__", "queue_length"), ("queue", "<b>print</b>")], 40.0, -2.0),
        bucket("0.1", 1.0),
        bucket("1.0", 8.0),
        bucket("+Inf", 10.0),
        native,
    ];
    assert_eq!(send(&varve.write_url(), "anonymous", body(all)).status, 204);
    browser.drive("query.mjs", &[&varve.url("")]).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn editor_completes_and_highlights_current_promql() {
    let Some(browser) = Browser::require() else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let labels = [("__name__", "room.température.max"), ("場所.name", "first\nfloor")];
    let one = series(&labels, &[(SystemClock.now_ms(), 1.0)]);
    assert_eq!(send(&varve.write_url(), "anonymous", body(vec![one])).status, 204);
    browser.drive("editor.mjs", &[&varve.url("")]).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn two_users_share_a_tab_without_traces() {
    let Some(browser) = Browser::require() else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let tenants = ["shop", "bank"];
    let rights = tenants.map(|tenant| format!("tenants: [{tenant}], allow: [read, write]"));
    let config = auth_config(dir.path(), &[("shop", &rights[0]), ("bank", &rights[1])]);
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    for tenant in tenants {
        let name = format!("metric_of_{tenant}");
        let one = series(&[("__name__", &name)], &[(SystemClock.now_ms(), 1.0)]);
        let request = http::client().post(varve.write_url()).bearer_auth(token(tenant));
        assert_eq!(http::send(request.body(body(vec![one]))).status, 204);
    }
    browser
        .drive("sign-in.mjs", &[&varve.url(""), &token("shop"), &token("bank")])
        .unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn operator_manages_tenants_and_queries_in_a_browser() {
    let Some(browser) = Browser::require() else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let limits = dir.path().join("limits.yml");
    std::fs::write(&limits, "tenants: {shop: {max_series: 10}}").expect("write the limits");
    let limits = limits.to_string_lossy();
    let config = format!(
        "server: {{admin_api: true}}\nlimits: {{file: '{limits}'}}\nruler: {{sender_down_after: 10s}}\n\
         ingester: {{shipped_retention: 0, cut_delay: 100y}}\ncatalog: {{max_staleness: 0}}\n{NO_WEEKS}"
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();

    // Six blocks of two hours. The compactor quarantines one, and merges and rolls up the others.
    let samples: Vec<_> = (1..=720).map(|i| (T0 + i * MINUTE, i as f64)).collect();
    let old = body(vec![series(&[("__name__", "load")], &samples)]);
    assert_eq!(send(&varve.write_url(), "anonymous", old).status, 204);
    let damaged = varve.data_dir().join("bucket/anonymous/blocks").join(&varve.ship()[0]);
    std::fs::write(damaged.join("samples.parquet"), "damaged").expect("damage a block");
    varve.compact(&[]);

    // Three senders write once and then stop.
    for cluster in ["eu-1", "eu-2", "us-1"] {
        assert_eq!(write(&varve, cluster, &[]), 204);
    }
    let now = [(SystemClock.now_ms(), 1.0)];
    let name = "checkout_admission_controller_admission_duration_in_seconds_by_customer";
    let carts = (0..9).map(|id| series(&[("__name__", name), ("id", &id.to_string())], &now));
    assert_eq!(send(&varve.write_url(), "shop", body(carts.collect())).status, 204);
    browser
        .drive("operate.mjs", &[&varve.url(""), &limits, name])
        .unwrap_or_else(|error| panic!("{error}"));
}
