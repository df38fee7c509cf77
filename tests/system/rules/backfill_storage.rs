//! Tests how a backfill stores its results: next to existing samples, within limits and on request
//! in place of earlier results.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use varve_model::{DAY_MS, stale_nan};
use varve_runtime::{Clock, SystemClock};
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series, write_histogram};
use varve_tests::varve::Varve;

use crate::BINARY;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const TIMEOUT: Duration = Duration::from_secs(60);
const PATH: &str = "/api/v1/admin/rules/backfill";
const ADMIN_API: &str = "server: {admin_api: true}\n";

/// The first and the last time of a range, in milliseconds.
type Range = (i64, i64);

struct Server {
    varve: Varve,
    dir: TempDir,
}

impl Server {
    /// Starts a server that has loaded the rule file `loaded`.
    fn start(config: &str, loaded: &str) -> Self {
        let dir = tempfile::tempdir().expect("create a directory");
        let file = dir.path().join("loaded.yml");
        std::fs::write(&file, loaded).expect("write rules");
        let files = format!("rule_files: [{{path: {}}}]", file.display());
        let config = format!("{config}ruler: {{{files}, query_offset: 0s, catch_up_window: 0}}\n");
        Self { varve: Varve::new(BINARY, "varve", dir.path()).config(&config).started(), dir }
    }

    /// Writes one sample per minute.
    fn write(&self, labels: &[(&str, &str)], (first, last): Range, value: f64) {
        let samples: Vec<_> = (first..=last).step_by(60_000).map(|time| (time, value)).collect();
        let request = body(vec![series(labels, &samples)]);
        let response = send(&self.varve.write_url(), "anonymous", request);
        assert_eq!(response.status, 204, "{}", response.body);
    }

    fn try_backfill(&self, range: Range, params: &str, rules: &str) -> Response {
        let request = http::client().post(self.varve.url(&target(range, params)));
        http::send(request.header("Content-Type", "application/yaml").body(rules.to_owned()))
    }

    fn backfill(&self, range: Range, params: &str, rules: &str) -> Value {
        let response = self.try_backfill(range, params, rules);
        assert_eq!(response.status, 200, "{}", response.body);
        response.json()["data"].take()
    }

    fn assert_rejected(&self, range: Range, params: &str, rules: &str, message: &str) {
        let response = self.try_backfill(range, params, rules);
        assert!(response.status >= 400 && response.body.contains(message), "{}", response.body);
    }

    /// Returns the value of the first series of a query, or `None` if the result is empty.
    fn value(&self, query: &str, time_ms: i64) -> Option<f64> {
        let params = [("query", query), ("time", &(time_ms / 1_000).to_string())];
        let response = http::get(&self.varve.url("/api/v1/query"), &params);
        assert_eq!(response.status, 200, "{query}: {}", response.body);
        response.json()["data"]["result"][0]["value"][1].as_str()?.parse().ok()
    }

    /// Runs `varve rules backfill` with a rule file. Returns whether it succeeded, and its output.
    fn command(&self, (first, last): Range, rules: &str) -> (bool, String) {
        let file = self.dir.path().join("new.yml");
        std::fs::write(&file, rules).expect("write rules");
        let mut command = Command::new(BINARY);
        command.args(["rules", "backfill", "--url", &self.varve.url("")]).arg(file);
        command.args([format!("--start={}", first / 1_000), format!("--end={}", last / 1_000)]);
        let output = command.output().expect("run varve");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.success(), text)
    }
}

fn target((first, last): Range, params: &str) -> String {
    format!("{PATH}?start={}&end={}&{params}", first / 1_000, last / 1_000)
}

/// Returns the start of the UTC day `days` days ago.
fn midnight(days: i64) -> i64 {
    (SystemClock.now_ms() / DAY_MS - days) * DAY_MS
}

/// Returns a group named `g` that is evaluated at every full minute.
fn group(rules: &str) -> String {
    format!("{{name: g, interval: 1m, align_evaluation_time_on_interval: true, rules: [{rules}]}}")
}

/// Returns the numbers of stored, existing and refused samples.
fn counts(report: &Value) -> [u64; 3] {
    let count = |name| report[name].as_u64().expect("the report has the count");
    ["storedSamples", "existingSamples", "refusedSamples"].map(count)
}

#[test]
fn loaded_rule_is_backfilled_up_to_its_live_results_once() {
    let rules = "groups: [{name: g, interval: 2s, rules: [{record: r, expr: sum(up)}]}]";
    let server = Server::start("", rules);
    let now = || SystemClock.now_ms() / 1_000 * 1_000;
    server.write(&[("__name__", "up")], (now() - 6 * HOUR, now()), 1.0);
    wait_for("the rule has live results", TIMEOUT, || {
        server.value("count_over_time(r[1h]) >= 3", now())
    });
    let end = now() - 2_000;
    let range = (end - 5 * HOUR, end);
    let report = server.backfill(range, "", "");
    let [stored, existing, refused] = counts(&report);
    assert!(
        existing >= 1 && refused == 0 && report["evaluations"] == stored + existing,
        "{report}"
    );
    assert_eq!(server.value("count_over_time(r[5h])", end), Some(9_000.0));
    assert_eq!(counts(&server.backfill(range, "rule_group[]=g", "")), [0, stored + existing, 0]);
}

#[test]
fn results_survive_compaction_and_are_replaced_only_on_request() {
    let mut server = Server::start(ADMIN_API, "groups: []");
    let range @ (start, end) = (midnight(5) + MINUTE, midnight(3));
    server.write(&[("__name__", "x")], range, 1.0);
    server.varve.ship();
    server.varve.compact(&[]);
    let rules =
        |factor| group(&format!("{{record: b, expr: a + 1}}, {{record: a, expr: x * {factor}}}"));
    // The query is aligned to the rollups, and its result is cached.
    let daily_sums = |server: &Server| {
        let [start, end] = [end - DAY_MS, end].map(|time| (time / 1_000).to_string());
        let query = "sum(sum_over_time(b[1d])) or sum(count_over_time(x[1d]))";
        let params = [("query", query), ("start", &start), ("end", &end), ("step", "1d")];
        let response = http::get(&server.varve.url("/api/v1/query_range"), &params).json();
        [0, 1].map(|step| response["data"]["result"][0]["values"][step][1].clone())
    };
    assert_eq!(daily_sums(&server), ["1440", "1440"]);
    assert_eq!(counts(&server.backfill(range, "", &rules(1))), [5_760, 0, 0]);
    assert_eq!(daily_sums(&server), ["2880", "2880"]);
    server.varve.compact(&[]);
    assert_eq!(counts(&server.backfill(range, "", &rules(2))), [0, 5_760, 0]);
    assert_eq!(daily_sums(&server), ["2880", "2880"]);

    let second_day = (start + DAY_MS, end);
    assert_eq!(counts(&server.backfill(second_day, "replace=true", &rules(0))), [2_880, 0, 0]);
    assert_eq!(daily_sums(&server), ["2880", "1440"]);
    server.varve.rebuild_catalog();
    assert_eq!(daily_sums(&server), ["2880", "1440"]);
    server.varve.compact(&[]);
    assert_eq!(daily_sums(&server), ["2880", "1440"]);

    // Both ends of this range are boundaries of rollup windows, and both are included.
    let afternoon = (midnight(5) + 12 * HOUR, midnight(5) + 18 * HOUR);
    assert_eq!(counts(&server.backfill(afternoon, "replace=true", &rules(0))), [722, 0, 0]);
    assert_eq!(daily_sums(&server), ["2519", "1440"]);
    server.varve.compact(&[]);
    assert_eq!(daily_sums(&server), ["2519", "1440"]);
}

#[test]
fn results_at_other_slots_are_kept_and_deleted_results_are_stored_again() {
    let server = Server::start(ADMIN_API, "groups: []");
    let range @ (start, end) = (midnight(2) + MINUTE, midnight(2) + HOUR);
    server.write(&[("__name__", "r")], (start + 10_000, start + 20 * MINUTE), 7.0);
    // A staleness marker is not a result.
    server.write(&[("__name__", "r")], (end, end), stale_nan());
    let rules = group("{record: r, expr: '1'}");
    assert_eq!(counts(&server.backfill(range, "", &rules)), [40, 20, 0]);
    assert_eq!(server.value("sum_over_time(r[1h])", end), Some(180.0));
    let url = server.varve.url("/api/v1/admin/tsdb/delete_series");
    assert_eq!(http::post(&url, &[("match[]", "r")]).status, 204);
    assert_eq!(counts(&server.backfill(range, "", &rules)), [60, 0, 0]);
    assert_eq!(server.value("sum_over_time(r[1h])", end), Some(60.0));
}

#[test]
fn histograms_end_with_a_marker_and_errors_affect_only_their_slots() {
    let server = Server::start("", "groups: []");
    let range @ (start, end) = (midnight(2) + MINUTE, midnight(2) + HOUR);
    write_histogram(&server.varve.write_url(), "h", start, [1.0, 2.0], 3.0);
    server.write(&[("__name__", "x"), ("i", "1")], range, 1.0);
    server.write(&[("__name__", "x"), ("i", "2")], (start + 20 * MINUTE, start + 20 * MINUTE), 1.0);
    let rules = group(
        "{record: rh, expr: sum(h)}, {record: rx, expr: x, labels: {i: all}}, \
         {record: rt, expr: 'timestamp(vector(1)) - time() + count(x @ end())'}",
    );
    let report = server.backfill(range, "", &rules);
    assert!(
        report["failures"][0].as_str().is_some_and(|f| f.starts_with("rx: vector")),
        "{report}"
    );
    assert_eq!(server.value("histogram_count(rh)", start + 4 * MINUTE), Some(3.0));
    assert_eq!(server.value("histogram_count(rh)", start + 5 * MINUTE), None);
    assert_eq!(server.value("count_over_time(rx[1h])", end), Some(55.0));
    assert_eq!(server.value("sum_over_time(rt[1h])", end), Some(65.0));
}

#[test]
fn day_that_exceeds_the_buffer_is_stored_as_several_blocks() {
    let server = Server::start("", "groups: []");
    let range @ (start, end) = (midnight(3) + 1_000, midnight(2));
    for i in 0..20 {
        server.write(&[("__name__", "x"), ("i", &i.to_string())], (start, start), 1.0);
    }
    let rules = group("{record: r, expr: 'last_over_time(x[1d])'}").replace("1m", "1s");
    assert_eq!(counts(&server.backfill(range, "", &rules)), [20 * 86_400, 0, 0]);
    assert_eq!(server.value("sum(count_over_time(r[1d]))", end), Some(20.0 * 86_400.0));
    let blocks = http::get(&server.varve.url("/api/v1/status/tsdb/blocks"), &[]).json();
    assert!(blocks["data"]["blocks"].as_array().is_some_and(|all| all.len() > 1), "{blocks}");
}

#[test]
fn alert_continues_across_days_and_backfills() {
    let server = Server::start("", "groups: []");
    let (start, end) = (midnight(2) - 5 * MINUTE, midnight(2) + HOUR);
    server.write(&[("__name__", "x")], (start, end), 1.0);
    let rules = group("{alert: A, expr: x > 0, for: 10m}");
    let report = server.backfill((start, start + 30 * MINUTE), "", &rules);
    assert_eq!(report["alerts"][0]["startsMs"], start + 10 * MINUTE);
    server.backfill((start + 20 * MINUTE, end), "", &rules);
    let count =
        |state| server.value(&format!("count_over_time(ALERTS{{alertstate='{state}'}}[2h])"), end);
    assert_eq!([count("pending"), count("firing")], [Some(10.0), Some(56.0)]);
}

#[test]
fn for_each_uses_the_values_of_the_backfilled_period() {
    let server = Server::start("", "groups: []");
    let range @ (_, end) = (midnight(2) + MINUTE, midnight(2) + HOUR);
    for cluster in ["a", "b"] {
        server.write(&[("__name__", "up"), ("cluster", cluster)], range, 1.0);
    }
    let rules = group("{record: r, expr: sum(up)}");
    assert_eq!(counts(&server.backfill(range, "for_each=cluster", &rules)), [120, 0, 0]);
    assert_eq!(server.value("r{cluster='b'}", end), Some(1.0));
    server.assert_rejected(range, "for_each=zone", &rules, "no rule was evaluated");
}

#[test]
fn tenant_limits_apply_and_refusals_are_reported() {
    let limits = "retention: 10d, retention_rules: [{series: short, keep: 1d}], \
                  max_series_per_metric_overrides: {wide: 1}, max_label_value_length: 10, \
                  write_relabel_configs: [{action: labeldrop, regex: secret}]";
    let server = Server::start(&format!("limits: {{inline: {{defaults: {{{limits}}}}}}}\n"), "");
    let range @ (_, end) = (midnight(3) + MINUTE, midnight(3) + HOUR);
    for i in ["1", "2", "3"] {
        server.write(&[("__name__", "x"), ("i", i)], range, 1.0);
    }
    let rules = group(
        "{record: short, expr: sum(x)}, {record: wide, expr: x}, \
         {record: long, expr: sum(x), labels: {l: more-than-ten-bytes}}, \
         {record: kept, expr: sum(x), labels: {secret: s}}",
    );
    let report = server.backfill(range, "", &rules);
    assert_eq!(counts(&report), [120, 0, 240]);
    let refusals = BTreeMap::from([
        ("max_label_value_length", 60),
        ("max_series_per_metric_overrides", 120),
        ("retention_rules", 60),
    ]);
    assert_eq!(report["refusals"], json!(refusals));
    assert_eq!(server.value("kept{secret=''}", end), Some(3.0));

    let rules = group("{record: r, expr: '1'}");
    server.assert_rejected((midnight(13), midnight(12)), "", &rules, "(retention)");
    let (is_success, output) = server.command((midnight(11), midnight(9)), &rules);
    assert!(!is_success && output.contains("samples (retention)"), "{output}");
    assert_eq!(server.value("r", midnight(9)), Some(1.0));
}

#[test]
fn results_belong_to_the_tenant_of_the_request() {
    let server = Server::start("", &format!("groups: [{}]", group("{record: l, expr: '1'}")));
    let range @ (_, end) = (midnight(2), midnight(2) + HOUR);
    let url = server.varve.url(&format!("/tenant/other{}", target(range, "")));
    let response = http::send(http::client().post(&url));
    assert!(response.body.contains("no rules to backfill for tenant other"), "{}", response.body);
    let response = http::send(http::client().post(&url).body(group("{record: r, expr: '1'}")));
    assert_eq!(response.status, 200, "{}", response.body);
    let params = [("query", "r"), ("time", &(end / 1_000).to_string())];
    let response = http::get(&server.varve.url("/tenant/other/api/v1/query"), &params);
    assert_eq!(response.json()["data"]["result"][0]["value"][1], "1");
    assert_eq!(server.value("r", end), None);
}

#[test]
fn requests_that_cannot_succeed_are_rejected() {
    let loaded = "groups: [{name: other, rules: [{record: shared, expr: up}]}]";
    let (server, range) = (Server::start(ADMIN_API, loaded), (midnight(2), midnight(1)));
    let rules = group("{record: shared, expr: x}");
    server.assert_rejected(range, "rule_group[]=typo", "", "typo");
    server.assert_rejected(range, "progress=true", &group("{record: r, expr: 'x +'}"), "parse");
    server.assert_rejected(range, "", &group("{record: r, expr: r + 1}"), "reads its own output");
    server.assert_rejected(range, "replace=true", &rules, "would also delete");
    server.assert_rejected((midnight(-2), midnight(-3)), "", &rules, "and now");
    let request = http::client().post(server.varve.url(&target(range, ""))).body(rules.clone());
    let as_form = http::send(request.header("Content-Type", "application/x-www-form-urlencoded"));
    assert_eq!(as_form.status, 415, "{}", as_form.body);
    Server::start("", "").assert_rejected(range, "replace=true", &rules, "admin APIs disabled");
}

#[test]
fn command_prints_progress_and_fails_without_results() {
    let (server, range) = (Server::start("", ""), (midnight(2) + MINUTE, midnight(2) + HOUR));
    let rules = format!("groups: [{}]", group("{alert: A, expr: vector(1)}"));
    let (is_success, output) = server.command(range, &rules);
    assert!(is_success && output.lines().count() >= 3, "{output}");
    assert!(output.contains("100%  60 evaluations, 120 samples stored"), "{output}");
    assert!(output.contains("alert {alertname=\"A\"} fired from"), "{output}");
    let (is_success, output) = server.command(range, &group("{record: r, expr: missing}"));
    assert!(!is_success && output.contains("nothing was stored"), "{output}");
}

#[test]
fn disconnect_stops_a_backfill_unless_it_replaces_results() {
    let server = Server::start(ADMIN_API, "");
    let range @ (_, end) = (midnight(2), midnight(2) + HOUR);
    for (name, replace) in [("stopped", false), ("replaced", true)] {
        // Each stage takes at least `catalog.max_staleness`.
        let stage = |i: u32| format!(", {{record: {name}{}, expr: {name}{i}}}", i + 1);
        let stages: String = (0..8).map(stage).collect();
        let rules = group(&format!("{{record: {name}0, expr: '1'}}{stages}"));
        let target = target(range, &format!("progress=true&replace={replace}"));
        let url = server.varve.url("");
        let mut stream = TcpStream::connect(url.trim_start_matches("http://")).expect("connect");
        let head = format!("Host: localhost\r\nContent-Length: {}", rules.len());
        write!(stream, "POST {target} HTTP/1.1\r\n{head}\r\n\r\n{rules}").expect("send");
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        assert!(lines.any(|line| line.contains("\"running\"")));
    }
    wait_for("the last stage is stored", TIMEOUT, || server.value("replaced8", end));
    assert_eq!(server.value("stopped8", end), None);
}
