//! Tests `varve tenants unused-metrics`. Each metric is named after the only kind of read that it gets.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use varve_model::DAY_MS;
use varve_runtime::{Clock, SystemClock};
use varve_tests::client::Client;
use varve_tests::process::wait_for;
use varve_tests::prometheus::Prometheus;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;
use varve_tests::{guide, http, remote_read};

use crate::BINARY;
use crate::cluster::Cluster;

const TENANT: &str = "team-a";
const TIMEOUT: Duration = Duration::from_secs(60);
/// The names need escaping in a regular expression or in YAML.
const UNUSED: [&str; 5] = ["big", "browsed", "dotted.name", "it's (a|b) é", "other_tenant"];
const USED: [&str; 22] = [
    "up",
    "scrape_samples_scraped",
    "kube_namespace_created",
    "process_start_time_seconds",
    "dottedXname",
    "by_regex",
    "by_negation",
    "by_job",
    "by_tenant_list",
    "by_cluster",
    "by_federate",
    "by_remote_read",
    "by_variable",
    "by_killed_node",
    "by_rule",
    "by_template",
    "by_rule_of_other_tenant",
    "recorded",
    "target_info",
    "latency_bucket",
    "latency_count",
    "latency_sum",
];

/// Returns a sample from `age_ms` ago, and a current sample.
fn points(age_ms: i64) -> [(i64, f64); 2] {
    [age_ms, 0].map(|age_ms| (SystemClock.now_ms() - age_ms, 1.0))
}

/// Writes one series for each metric, whose `job` is the metric's name, and a second series for `big`.
fn write(url: &str) {
    let point = [(SystemClock.now_ms(), 1.0)];
    let one = |name, job| series(&[("__name__", name), ("job", job)], &point);
    let mut all: Vec<_> = USED.into_iter().chain(UNUSED).map(|name| one(name, name)).collect();
    all.push(one("big", "second"));
    let response = send(url, TENANT, body(all));
    assert_eq!(response.status / 100, 2, "{}", response.body);
}

fn get(varve: &Varve, tenant: &str, path: &str, params: &[(&str, &str)]) -> http::Response {
    http::send(http::client().get(varve.url(path)).header("X-Scope-OrgID", tenant).query(params))
}

fn query(varve: &Varve, tenant: &str, text: &str) {
    let response = get(varve, tenant, "/api/v1/query", &[("query", text)]);
    assert_eq!(response.status, 200, "{}", response.body);
}

/// Runs the guide's command with `period`. Returns its success, standard output and standard error.
fn run(varve: &Varve, period: &str) -> (bool, String, String) {
    let examples = guide::examples("docs/operations/cardinality.md");
    let line = examples.iter().find(|text| text.contains("unused-metrics")).expect("an example");
    let line = line.replace("30d", period);
    let mut command = Command::new(BINARY);
    command.args(line.split_whitespace().skip(1)).args(["--url", &varve.url("")]);
    let output = command.output().expect("run varve");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.success(), text(&output.stdout), text(&output.stderr))
}

/// Returns the rows of a list of metrics.
fn rows(varve: &Varve, path: &str) -> Vec<Value> {
    let response = get(varve, TENANT, path, &[]);
    response.json()["data"]["values"].as_array().expect(&response.body).clone()
}

fn unused_names(varve: &Varve) -> Vec<Value> {
    rows(varve, "/api/v1/status/unused_metrics").iter().map(|row| row["value"].clone()).collect()
}

/// Starts a node with one series for each metric name, cluster and namespace. The series are older than
/// the default period.
fn start_with(dir: &Path, all: &[[&str; 3]]) -> Varve {
    let varve = Varve::new(BINARY, "member", dir).started();
    let point = points(31 * DAY_MS);
    let one = |&[name, cluster, namespace]: &[&str; 3]| {
        series(&[("__name__", name), ("cluster", cluster), ("namespace", namespace)], &point)
    };
    let response = send(&varve.write_url(), TENANT, body(all.iter().map(one).collect()));
    assert_eq!(response.status, 204, "{}", response.body);
    varve
}

fn assert_no_rule(varve: &Varve, period: &str, reason: &str) {
    let (is_ok, output, error) = run(varve, period);
    assert!(!is_ok && !output.contains("regex:") && error.contains(reason), "{output}{error}");
}

/// Reads each of the `USED` metrics that no rule and no built-in feature needs.
fn read_metrics(varve: &Varve, dir: &Path) {
    for text in [
        "info(dottedXname)",
        r#"{__name__=~"by_re.ex"}"#,
        r#"{__name__!="big",job=~"big|by_negation"}"#,
        r#"{job="by_job"}"#,
        "rate(latency_bucket[5m])",
        r#"count({__name__=~".+"})"#,
    ] {
        query(varve, TENANT, text);
    }
    query(varve, "team-a|b", r#"{__tenant_id__="team-a",job="by_tenant_list"}"#);
    query(varve, "b", "other_tenant");
    for (path, selector) in [
        ("/federate", r#"{__name__=~".+",job="by_federate"}"#),
        ("/api/v1/label/job/values", "by_variable"),
        ("/api/v1/label/__name__/values", "browsed"),
    ] {
        assert_eq!(get(varve, TENANT, path, &[("match[]", selector)]).status, 200, "{path}");
    }
    let from_ui = http::client().get(varve.url("/tenant/team-a/api/v1/series?match[]=browsed"));
    assert_eq!(http::send(from_ui.header("X-Varve-UI", "1")).status, 200);
    let matchers = vec![remote_read::matcher("__name__", "by_remote_read")];
    let request = remote_read::request(&[], matchers, (0, SystemClock.now_ms()));
    let url = varve.url("/tenant/team-a/api/v1/read");
    assert_eq!(remote_read::post(&url, request, None).status, 200);

    let remote = json!({"label_value": "eu", "kind": "varve", "url": varve.url("")});
    let config =
        json!({"federation": {"label": "site", "label_value": "us", "clusters": [remote]}});
    let global = Varve::new(BINARY, "global", dir).config(&config.to_string()).started();
    query(&global, TENANT, r#"count({site="eu",job="by_cluster"})"#);
}

/// Uploads rules that are not evaluated during the test.
fn upload_rules(varve: &Varve) {
    let annotations = json!({"a": r#"{{ printf "by_template{job='%s'}" $labels.job | query }}"#});
    let own = json!([
        {"record": "recorded", "expr": "sum(by_rule)"},
        {"alert": "Never", "expr": "vector(0) > 1", "annotations": annotations},
    ]);
    let other = json!([{"record": "sum", "expr": "sum(by_rule_of_other_tenant)"}]);
    for (tenant, rules) in [(TENANT, own), ("b", other)] {
        let group =
            json!({"name": "g", "interval": "1y", "source_tenants": [TENANT], "rules": rules});
        let url = varve.url("/config/v1/rules/ns");
        let response =
            Client::new(tenant, TIMEOUT).write(&url, "application/yaml", group.to_string());
        assert_eq!(response.status, 202, "{}", response.body);
    }
}

#[test]
fn rule_drops_exactly_the_metrics_that_no_node_has_read() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {features: [promql-experimental-functions]}\n\
                  limits: {inline: {tenants: {b: {rule_source_tenants: [team-a]}}}}\n";
    let mut cluster = Cluster::of_three(dir.path(), config).started();
    assert_no_rule(&cluster.all[0], "1s", "has no series");
    write(&cluster.all[0].write_url());
    assert_no_rule(&cluster.all[0], "1s", "first query");

    query(&cluster.all[0], TENANT, "first");
    // The period starts after the first query, and well before all other reads.
    let started = Instant::now();
    let period = || format!("{}ms", started.elapsed().as_millis());
    std::thread::sleep(Duration::from_secs(2));
    assert_no_rule(&cluster.all[0], "30d", "complete only from");

    query(&cluster.all[1], TENANT, "by_killed_node");
    std::thread::sleep(Duration::from_millis(500));
    cluster.all[1].kill();
    wait_for("the dead node prevents the rule", TIMEOUT, || {
        let (is_ok, _, error) = run(&cluster.all[0], &period());
        assert!(!is_ok);
        error.contains("failed to get the recent queries").then_some(())
    });
    cluster.all[1].start();
    cluster.settle();
    upload_rules(&cluster.all[0]);
    read_metrics(&cluster.all[2], dir.path());

    let output = wait_for("the command succeeds", TIMEOUT, || {
        let (is_ok, output, _) = run(&cluster.all[0], &period());
        is_ok.then_some(output)
    });
    assert!(output.starts_with("5 metrics") && output.contains(": 6 of 28 series"), "{output}");
    let (varve, path) = (&cluster.all[0], "/api/v1/status/unused_metrics");
    let data = &get(varve, TENANT, path, &[("period", &period())]).json()["data"];
    let values = data["values"].as_array().expect("values is an array");
    assert_eq!(values.iter().map(|row| &row["value"]).collect::<Vec<_>>(), UNUSED);
    assert_eq!(get(varve, "team-a|b", path, &[]).status, 400);

    let rule = &output[output.find("write_relabel_configs").expect("the output has a rule")..];
    let url = varve.url("/tenant/relabeled/api/v1/write");
    let config = format!(
        "remote_write:\n- url: {url}\n  queue_config: {{batch_send_deadline: 100ms}}\n  {}",
        rule.replace('\n', "\n  ")
    );
    let Some(prometheus) = Prometheus::start("prometheus", dir.path(), &config, "") else { return };
    let forwarded = wait_for("Prometheus forwards the used metrics", TIMEOUT, || {
        write(&prometheus.write_url());
        std::thread::sleep(Duration::from_millis(200));
        let names = get(varve, "relabeled", "/api/v1/label/__name__/values", &[]).json();
        let names: Vec<Value> = names["data"].as_array()?.clone();
        (names.len() >= USED.len()).then_some(names)
    });
    let forwarded: BTreeSet<_> = forwarded.iter().filter_map(Value::as_str).collect();
    assert_eq!(forwarded, BTreeSet::from(USED));
}

#[test]
fn variables_without_a_metric_name_keep_only_the_metrics_that_provide_their_values() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let all = [
        ["up", "eu", "a"],
        ["up", "us", "b"],
        ["read", "eu", "c"],
        ["only_b_in_eu", "eu", "b"],
        ["redundant", "eu", "a"],
        ["redundant", "eu", "c"],
        ["unlisted", "us", "d"],
    ];
    let varve = start_with(dir.path(), &all);
    let list = |path: &str, selector: &str| {
        assert_eq!(get(&varve, TENANT, path, &[("match[]", selector)]).status, 200, "{path}");
    };
    query(&varve, TENANT, r#"{__name__=~"rea."}"#);
    assert_eq!(get(&varve, TENANT, "/api/v1/label/cluster/values", &[]).status, 200);
    list("/api/v1/label/namespace/values", r#"{cluster="eu"}"#);
    list("/api/v1/labels", r#"{cluster="us"}"#);
    assert_eq!(unused_names(&varve), ["redundant", "unlisted"]);
    let mut queried = rows(&varve, "/api/v1/status/usage");
    queried.retain(|row| row["lastQueriedMs"].is_i64());
    assert_eq!(queried.iter().map(|row| &row["value"]).collect::<Vec<_>>(), ["read"]);

    // The result of a series request contains every matching metric.
    list("/api/v1/series", r#"{namespace=~"a|d"}"#);
    let (_, output, _) = run(&varve, "30d");
    assert!(output.starts_with("0 metrics"), "{output}");
    for row in
        [r#"2        {namespace=~"a|d"}"#, r#"1        label_values({cluster="eu"}, namespace)"#]
    {
        assert!(output.lines().any(|line| line == row), "{output}");
    }
}

#[test]
fn variables_that_select_all_series_keep_the_metrics_that_provide_their_values() {
    let all = [["up", "eu", "a"], ["only_b", "eu", "b"], ["redundant", "eu", "a"]];
    // The second request is a variable that depends on another variable, which is set to "All".
    for params in [&[][..], &[("match[]", r#"{__name__=~".+",cluster=~".*"}"#)]] {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let varve = start_with(dir.path(), &all);
        assert_eq!(get(&varve, TENANT, "/api/v1/label/namespace/values", params).status, 200);
        assert_eq!(unused_names(&varve), ["redundant"], "{params:?}");
        let (_, output, _) = run(&varve, "30d");
        assert!(output.contains("1        label_values(namespace)"), "{output}");
    }
}

#[test]
fn variable_with_too_many_values_keeps_all_metrics_that_have_its_label() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let values: Vec<_> = (0..300).map(|n| format!("{n:01000}")).collect();
    let mut all = vec![["up", "eu", "a"], ["redundant", "eu", "a"], ["unlabeled", "eu", ""]];
    all.extend(values.iter().map(|value| ["many", "eu", value.as_str()]));
    let varve = start_with(dir.path(), &all);
    let params = [("match[]", r#"{cluster="eu"}"#)];
    assert_eq!(get(&varve, TENANT, "/api/v1/label/namespace/values", &params).status, 200);
    assert_eq!(unused_names(&varve), ["unlabeled"]);
}

#[test]
fn builtin_checks_and_web_ui_of_another_cluster_do_not_count_as_use() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let all = [["browsed", "eu", "a"], ["checked", "eu", "b"], ["by_variable", "eu", "c"]];
    let member = start_with(dir.path(), &all);
    let rules = dir.path().join("rules.yml");
    let text = "groups: [{name: g, rules: [{alert: Always, expr: vector(1)}]}]";
    std::fs::write(&rules, text).expect("write rules");
    let remote =
        json!({"label_value": "eu", "kind": "varve", "url": member.url(""), "tenant": TENANT});
    let config = json!({
        "federation": {"label": "site", "label_value": "us", "clusters": [remote]},
        "ruler": {"rule_files": [{"path": rules, "for_each": "namespace"}], "evaluation_interval": "1s"},
    });
    let global = Varve::new(BINARY, "global", dir.path()).config(&config.to_string()).started();
    wait_for("the global ruler has checked all namespaces", TIMEOUT, || {
        let response = http::get(&global.url("/api/v1/rules"), &[]).json();
        let groups = response["data"]["groups"].as_array()?;
        (groups.iter().filter(|group| group["rules"][0]["name"] == "Always").count() == 3)
            .then_some(())
    });
    let from_ui = http::client().get(global.url("/api/v1/series?match[]=browsed"));
    assert_eq!(http::send(from_ui.header("X-Varve-UI", "1")).status, 200);
    let sites =
        http::get(&global.url("/api/v1/label/site/values"), &[("match[]", r#"{namespace="c"}"#)]);
    assert_eq!(sites.json()["data"], json!(["eu"]));
    assert_eq!(unused_names(&member), ["browsed", "checked"]);
}

#[test]
fn exported_and_young_metrics_are_not_unused() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let names = ["by_parquet", "by_tsdb", "by_read_only_export", "mixed_count", "unread"];
    let mut varve = start_with(dir.path(), &names.map(|name| [name, "eu", "a"]));
    // The first samples are on both sides of the start of the period, usually in one block.
    let ages = [("old", 60_000), ("young", -60_000), ("mixed_bucket", -60_000)];
    let all = ages.map(|(name, ms)| series(&[("__name__", name)], &points(30 * DAY_MS + ms)));
    assert_eq!(send(&varve.write_url(), TENANT, body(all.into())).status, 204);
    let before_exports = ["by_parquet", "by_read_only_export", "by_tsdb", "old", "unread"];
    assert_eq!(unused_names(&varve), before_exports);
    varve.ship();
    varve.kill();
    varve.start();
    assert_eq!(unused_names(&varve), before_exports);

    let export = |bucket: &Path, format: &str, selector: &str| {
        let mut command = crate::tools(dir.path());
        command.args(["export", selector, "--tenant", TENANT, "--format", format]);
        let output = command.args(["--match", selector, "--bucket-url"]).arg(bucket).output();
        let output = output.expect("run varve");
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    };
    let bucket = varve.data_dir().join("bucket");
    export(&bucket, "parquet", "by_parquet");
    export(&bucket, "tsdb", "by_tsdb");
    // This copy of the bucket has a file in place of the directory for the records.
    let read_only = dir.path().join("read-only");
    varve.snapshot_dir(&bucket, &read_only);
    let records = read_only.join("__varve/queried");
    std::fs::remove_dir_all(&records).expect("remove the records");
    std::fs::write(records, "").expect("block the directory");
    export(&read_only, "parquet", "by_read_only_export");
    assert_eq!(unused_names(&varve), ["old", "unread"]);
}

#[test]
fn metric_that_has_reached_a_retention_shorter_than_the_period_is_not_young() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let limits =
        json!({"retention": "15d", "retention_rules": [{"series": "brief", "keep": "2d"}]});
    let config = json!({"limits": {"inline": {"defaults": limits}}});
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config.to_string()).started();
    let all = [("old", 15), ("brief", 2), ("young", 14)]
        .map(|(name, days)| series(&[("__name__", name)], &points(days * DAY_MS - 600_000)));
    assert_eq!(send(&varve.write_url(), TENANT, body(all.into())).status, 204);
    assert_eq!(unused_names(&varve), ["brief", "old"]);
}
