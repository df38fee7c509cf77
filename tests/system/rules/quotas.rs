//! Tests the limits on the alerts and the rules of a tenant.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use serde_json::Value;
use varve_runtime::{Clock, SystemClock};
use varve_tests::client::Client;
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(90);

/// Writes one sample of `name` for each `id` label in `ids`.
fn write(varve: &Varve, tenant: &str, name: &str, ids: std::ops::Range<u32>, value: f64) {
    let samples = [(SystemClock.now_ms(), value)];
    let all = ids.map(|id| series(&[("__name__", name), ("id", &id.to_string())], &samples));
    assert_eq!(send(&varve.write_url(), tenant, body(all.collect())).status, 204);
}

fn upload(varve: &Varve, tenant: &str, name: &str, rule: &str) -> Response {
    let group = format!("{{name: {name}, interval: 1s, query_offset: 0s, rules: [{rule}]}}");
    Client::new(tenant, TIMEOUT).write(&varve.url("/config/v1/rules/ns"), "application/yaml", group)
}

/// Uploads a group whose alert fires for each positive series of the metric `name`.
fn upload_alert(varve: &Varve, tenant: &str, name: &str, note: &str) {
    let rule = format!("{{alert: {name}, expr: '{name} > 0', annotations: {{note: '{note}'}}}}");
    assert_eq!(upload(varve, tenant, name, &rule).status, 202);
}

fn groups(varve: &Varve, tenant: &str) -> Vec<Value> {
    let response = Client::new(tenant, TIMEOUT).get(&varve.url("/api/v1/rules"), &[]).json();
    let mut groups = response["data"]["groups"].as_array().cloned().unwrap_or_default();
    groups.retain(|group| group["file"] != "varve");
    groups
}

/// Waits until the rule `name` has `count` alerts and an error that contains `error`, or no error if
/// `error` is empty. Returns the alerts.
fn wait_for_rule(varve: &Varve, (tenant, name): (&str, &str), count: usize, error: &str) -> Value {
    wait_for(&format!("{name} has {count} alerts and the error {error:?}"), TIMEOUT, || {
        let mut group = groups(varve, tenant).into_iter().find(|group| group["name"] == name)?;
        let mut rule = group["rules"][0].take();
        let actual = rule["lastError"].as_str().unwrap_or_default();
        let has_error = actual.contains(error) && actual.is_empty() == error.is_empty();
        (has_error && rule["alerts"].as_array()?.len() == count).then(|| rule["alerts"].take())
    })
}

fn wait_for_problem(varve: &Varve, text: &str) {
    wait_for(text, TIMEOUT, || {
        http::get(&varve.url("/api/v1/admin/cluster"), &[]).body.contains(text).then_some(())
    });
}

#[test]
fn rule_that_exceeds_the_alert_limit_keeps_its_alerts_and_spares_other_rules() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = |limit: u32| format!("limits: {{inline: {{defaults: {{max_alerts: {limit}}}}}}}");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config(40)).started();
    for (tenant, name) in [("a", "grows"), ("a", "small"), ("b", "grows")] {
        upload_alert(&varve, tenant, name, "");
    }
    write(&varve, "a", "grows", 0..35, 1.0);
    let firing = wait_for_rule(&varve, ("a", "grows"), 35, "");
    write(&varve, "a", "grows", 35..37, 1.0);
    assert_eq!(wait_for_rule(&varve, ("a", "grows"), 35, "limit is 40 (max_alerts)"), firing);
    wait_for_problem(&varve, "of tenant a failed to create new alerts");
    wait_for("the metric counts the rule", TIMEOUT, || {
        (varve.metric("varve_ruler_limited_rules") == 1.0).then_some(())
    });
    write(&varve, "a", "small", 0..5, 1.0);
    wait_for_rule(&varve, ("a", "small"), 5, "");
    write(&varve, "b", "grows", 0..30, 1.0);
    wait_for_rule(&varve, ("b", "grows"), 30, "");

    // Restored alerts may exceed a lower limit, and still resolve.
    varve.terminate();
    varve = varve.config(&config(20)).started();
    assert_eq!(wait_for_rule(&varve, ("a", "grows"), 35, "limit is 20 (max_alerts)"), firing);
    write(&varve, "a", "grows", 0..30, 0.0);
    wait_for_rule(&varve, ("a", "grows"), 7, "");
}

#[test]
fn annotations_count_toward_the_alert_memory() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "ruler: {max_alert_memory: 1MiB}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let (long, setting) = ("x".repeat(10_000), "(ruler.max_alert_memory)");
    write(&varve, "a", "load", 0..100, 1.0);
    upload_alert(&varve, "a", "load", &long);
    wait_for_rule(&varve, ("a", "load"), 0, setting);
    upload_alert(&varve, "a", "load", "short");
    wait_for_rule(&varve, ("a", "load"), 100, "");

    // Existing alerts cannot grow beyond the limit either.
    upload_alert(&varve, "a", "load", &long);
    let alerts = wait_for_rule(&varve, ("a", "load"), 100, setting);
    assert!(alerts.to_string().len() < 1 << 19);
    write(&varve, "b", "load", 0..20, 1.0);
    upload_alert(&varve, "b", "load", "short");
    wait_for_rule(&varve, ("b", "load"), 20, "");
    assert!(varve.metric("varve_ruler_alert_bytes") <= f64::from(1 << 20));
}

#[test]
fn for_each_and_uploads_stop_at_the_rule_limit() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = dir.path().join("rules.yml");
    let rules = "{name: one, interval: 1s, rules: [{record: a, expr: load}]}, \
                 {name: two, interval: 1s, rules: [{record: b, expr: load}]}";
    std::fs::write(&file, format!("groups: [{rules}]")).expect("write the rules");
    let config = format!(
        "ruler: {{rule_files: [{{path: '{}', tenant: a, for_each: id}}]}}\n\
         limits: {{inline: {{defaults: {{max_rules: 30}}}}}}",
        file.display()
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let files = |count: usize| {
        wait_for("the groups are loaded", TIMEOUT, || {
            let all = groups(&varve, "a");
            (all.len() == count).then(|| Vec::from_iter(all.iter().map(|g| g["file"].clone())))
        })
    };
    write(&varve, "a", "load", 98..100, 1.0);
    let first = files(4);
    write(&varve, "a", "load", 0..98, 1.0);
    wait_for_problem(&varve, "failed to load some groups of tenant a");
    wait_for_problem(&varve, "ignoring new values of the for_each label");
    let all = files(6);
    assert_eq!(all.iter().filter(|file| first.contains(file)).count(), 4, "{all:?}");

    let large = format!("{{alert: A, expr: up, annotations: {{a: {}}}}}", "x".repeat(20_000));
    let help = format!("{{record: a, expr: up, metadata: {{help: {}}}}}", "x".repeat(20_000));
    let actions = format!("{{alert: A, expr: up, annotations: {{a: '{}'}}}}", "{{.}}".repeat(1000));
    let fields = Vec::from_iter((0..600).map(|i| format!("a{i}: x"))).join(", ");
    let fields = format!("{{alert: A, expr: up, annotations: {{{fields}}}}}");
    let small = "{alert: A, expr: up}";
    let oversized = [&large, &help, &actions, &fields].map(|rule| ("b", rule.as_str(), 400));
    for (tenant, rule, status) in
        oversized.into_iter().chain([("a", small, 400), ("b", small, 202)])
    {
        let response = upload(&varve, tenant, "more", rule);
        assert_eq!(response.status, status, "{}", response.body);
        assert_eq!(response.body.contains("30 rules (max_rules)"), status == 400);
    }
}

#[test]
fn tenants_share_the_memory_for_uploaded_rules() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    // The memory holds 48 rules, and each group counts as five.
    let config = "ruler: {max_uploaded_rule_memory: 768KiB}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let send = |tenant, i: u32| upload(&varve, tenant, &format!("g{i}"), "{alert: A, expr: up}");
    assert_eq!((0..10).filter(|i| send("noisy", *i).status == 202).count(), 8);
    let refused = send("noisy", 8);
    assert_eq!(refused.status, 400);
    assert!(refused.body.contains("(ruler.max_uploaded_rule_memory)"), "{}", refused.body);
    assert_eq!([send("quiet", 0).status, send("noisy", 0).status], [202; 2]);
}

#[test]
fn concurrent_uploads_do_not_exceed_the_share_of_their_tenant() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    // The share holds 42 rules, and each group counts as five.
    let config = "ruler: {max_uploaded_rule_memory: 768KiB}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let spawn_upload = |i: u32| {
        let url = varve.url("/config/v1/rules/ns");
        let group = format!("{{name: g{i}, rules: [{{alert: A, expr: up}}]}}");
        std::thread::spawn(move || {
            Client::new("noisy", TIMEOUT).write(&url, "application/yaml", group).status
        })
    };
    let uploads: Vec<_> = (0..20).map(spawn_upload).collect();
    let statuses = uploads.into_iter().map(|thread| thread.join().expect("join the thread"));
    assert_eq!(statuses.filter(|status| *status == 202).count(), 8);
    assert_eq!(upload(&varve, "quiet", "g", "{alert: A, expr: up}").status, 202);
}

#[test]
fn canceled_uploads_count_toward_the_group_limit() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "limits: {inline: {defaults: {max_rule_groups: 5}}}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    for i in 0..300 {
        let group = format!("{{name: g{i}, rules: [{{alert: A, expr: up}}]}}");
        let request = format!(
            "POST /config/v1/rules/ns HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{group}",
            group.len()
        );
        let mut client = TcpStream::connect(varve.url("").replace("http://", "")).expect("connect");
        client.write_all(request.as_bytes()).expect("send the request");
        // The client disconnects at a different stage of each upload.
        std::thread::sleep(Duration::from_micros(300 + 30 * i));
    }
    // These uploads wait for the canceled uploads, and use any remaining capacity.
    for i in 0..5 {
        upload(&varve, "anonymous", &format!("last{i}"), "{alert: A, expr: up}");
    }
    let stored = http::get(&varve.url("/config/v1/rules"), &[]).body;
    assert_eq!(stored.matches("- name:").count(), 5, "{stored}");
}

#[test]
fn output_of_a_recording_rule_counts_toward_the_query_memory() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {reads: {max_memory_per_query: 16MiB}}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    write(&varve, "a", "input", 0..1_000, 1.0);
    // The queries are equal, but the second rule adds 20 MB of labels.
    for (name, length) in [("short", 1), ("long", 20_000)] {
        let note = "x".repeat(length);
        let rule = format!("{{record: {name}, expr: input, labels: {{note: {note}}}}}");
        assert_eq!(upload(&varve, "a", name, &rule).status, 202);
    }
    wait_for("only the rule with long labels fails", TIMEOUT, || {
        let all = groups(&varve, "a");
        let rule = |name: &str| Some(&all.iter().find(|group| group["name"] == name)?["rules"][0]);
        let is_refused = rule("long")?["lastError"].as_str()?.contains("max_memory_per_query");
        (is_refused && rule("short")?["health"] == "ok").then_some(())
    });
}

#[test]
fn recording_rule_beyond_the_output_memory_stores_its_result_and_ends_its_earlier_series() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "ruler: {max_output_memory: 64KiB}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let wait_for_series = |tenant: &str, count: &str, is_limited: bool| {
        wait_for(&format!("tenant {tenant} has recorded {count} series"), TIMEOUT, || {
            let query = [("query", "count(copy)")];
            let result = Client::new(tenant, TIMEOUT).get(&varve.url("/api/v1/query"), &query);
            let has_error = groups(&varve, tenant).first()?.to_string().contains("output_memory");
            (result.json()["data"]["result"][0]["value"][1] == count && has_error == is_limited)
                .then_some(())
        });
    };
    for tenant in ["a", "b"] {
        assert_eq!(upload(&varve, tenant, "g", "{record: copy, expr: 'load > 0'}").status, 202);
    }
    write(&varve, "a", "load", 0..10, 1.0);
    wait_for_series("a", "10", false);
    write(&varve, "a", "load", 10..1000, 1.0);
    wait_for_series("a", "1000", true);
    write(&varve, "a", "load", 0..10, 0.0);
    wait_for_series("a", "990", true);
    write(&varve, "b", "load", 0..30, 1.0);
    wait_for_series("b", "30", false);
}

#[test]
fn group_whose_output_needs_several_batches_stores_every_result() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    write(&varve, "a", "load", 0..1000, 1.0);
    // The labels of each rule's output have 1 MB.
    let padding = "x".repeat(1000);
    let rule = |i| format!("{{record: copy{i}, expr: load, labels: {{padding: {padding}}}}}");
    assert_eq!(upload(&varve, "a", "g", &Vec::from_iter((0..6).map(rule)).join(", ")).status, 202);
    wait_for("all results are stored", TIMEOUT, || {
        let query = [("query", "count({padding!=''})")];
        let result = Client::new("a", TIMEOUT).get(&varve.url("/api/v1/query"), &query).json();
        (result["data"]["result"][0]["value"][1] == "6000").then_some(())
    });
}
