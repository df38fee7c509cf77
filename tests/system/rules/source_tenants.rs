//! Tests rule groups that read other tenants.

use std::path::Path;

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::client::{Client, assert_error, column};
use super::queue::{Queue, deliver_until};
use super::setup::{TIMEOUT, config, notified};
use crate::BINARY;
use crate::access::auth_config;
use crate::configuration::check;

const DENIED: &str = "the limit rule_source_tenants of tenant global does not";

/// Atomically replaces the limits file, and returns the configuration section for it.
fn write_limits(dir: &Path, tenants: &str) -> String {
    let (temporary, file) = (dir.join("new"), dir.join("limits.yml"));
    std::fs::write(&temporary, format!("tenants: {{{tenants}}}")).expect("write the limits");
    std::fs::rename(temporary, &file).expect("rename the limits");
    format!("limits: {{file: '{}'}}\n", file.display())
}

/// Returns the series of a query as sorted `<value of __tenant_id__>=<sample value>`.
fn values(client: Client<'_>, query: &str) -> Vec<String> {
    let result = client.data("query", &[("query", query)])["result"].take();
    let pairs =
        column(&result, "/metric/__tenant_id__").into_iter().zip(column(&result, "/value/1"));
    let mut values: Vec<_> = pairs.map(|(tenant, value)| format!("{tenant}={value}")).collect();
    values.sort();
    values
}

fn groups(client: Client<'_>, name: &str) -> Value {
    client.data("rules", &[("rule_group[]", name)])["groups"].take()
}

/// Waits until the first rule of a group reports `error`, or no error if `error` is empty.
fn wait_for_error(client: Client<'_>, group: &str, error: &str) {
    wait_for(&format!("the error of {group} is {error:?}"), TIMEOUT, || {
        let actual = column(&groups(client, group), "/rules/0/lastError").pop()?;
        (actual.contains(error) && actual.is_empty() == error.is_empty()).then_some(())
    });
}

#[test]
fn groups_read_their_source_tenants_while_the_limit_allows_it() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let file = "groups: [{name: file, source_tenants: [c], rules: [{record: from_c, expr: load}]}]";
    std::fs::write(dir.join("one.rules"), file).expect("write the rules");
    let users = [
        ("root", "tenants: ['*'], allow: [read, write, admin]"),
        ("owner", "tenants: [global], allow: [read, rules]"),
    ];
    let config = [
        config(dir, &receiver, "tenant: global", ""),
        auth_config(dir, &users),
        write_limits(dir, "global: {rule_source_tenants: [a, b, unknown]}"),
        "server: {admin_api: true}".to_owned(),
    ]
    .concat();
    let error = check(dir, &config, &[]).expect_err("the file reads a tenant that is not allowed");
    assert!(error.contains("one.rules") && error.contains(DENIED), "{error}");

    let varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    let owner = Client { varve: &varve, user: "owner", tenant: "global" };
    let root = owner.with_user("root");
    for (tenant, value) in [("a", 1.0), ("b", 2.0), ("c", 4.0), ("global", 8.0)] {
        root.with_tenant(tenant).write(&[("__name__", "load")], &[(SystemClock.now_ms(), value)]);
    }
    let several = r#"{name: several, source_tenants: [b, a, unknown], rules: [
        {record: copy, expr: load},
        {alert: High, expr: load > 1, annotations: {total: '{{ query "sum(load)" | first | value }}'}}]}"#;
    for group in [
        several,
        "{name: single, source_tenants: [a, a], rules: [{record: from_a, expr: load}]}",
        "{name: own, source_tenants: [a, global], rules: [{record: total, expr: sum(load)}]}",
    ] {
        let response = owner.upload(group);
        assert_eq!(response.status, 202, "{}", response.body);
    }
    assert_error(&owner.upload("{name: g, source_tenants: [a, c]}"), 400, DENIED);
    assert_error(&owner.upload("{name: g, source_tenants: [a|b]}"), 400, "invalid tenant");
    assert_error(&root.with_tenant("a").upload(several), 400, "rule_source_tenants of tenant a");
    assert_eq!(owner.with_tenant("a").get("/api/v1/query", &[("query", "load")]).status, 403);

    for (query, expected) in
        [("copy", &["a=1", "b=2"][..]), ("from_a", &["=1"]), ("total", &["=9"])]
    {
        let recorded = wait_for("the rule has a result", TIMEOUT, || {
            Some(values(owner, query)).filter(|values| !values.is_empty())
        });
        assert_eq!(recorded, expected, "{query}");
    }
    assert_eq!(values(root.with_tenant("a|b"), "{__name__!='load', __name__!=''}"), [""; 0]);
    let alert = wait_for("the alert fires", TIMEOUT, || receiver.alerts().pop());
    assert_eq!(
        (&alert["tenant"], &alert["labels"]["__tenant_id__"]),
        (&json!("global"), &json!("b"))
    );
    assert_eq!(owner.data("alerts", &[])["alerts"][0]["annotations"]["total"], "3");
    wait_for_error(owner, "file", DENIED);
    assert_eq!(values(owner, "from_c"), [""; 0]);

    // Limits take effect on loaded groups. Both the owner and a source tenant can block a query.
    write_limits(
        dir,
        "global: {rule_source_tenants: [a, c], blocked_queries: [{pattern: sum(load)}]}, \
         a: {blocked_queries: [{pattern: load}]}",
    );
    wait_for_error(owner, "several", DENIED);
    wait_for_error(owner, "own", "query is blocked for tenant global");
    wait_for_error(owner, "single", "query is blocked for tenant a");
    wait_for("the file reads its source", TIMEOUT, || {
        (values(owner, "from_c") == ["=4"]).then_some(())
    });

    write_limits(dir, "global: {rule_source_tenants: ['*'], query_max_series: 1}");
    wait_for_error(owner, "single", "");
    wait_for_error(owner, "own", "query_max_series");
    root.with_tenant("a").delete_tenant();
    wait_for_error(owner, "single", "tenant a is scheduled for deletion");
    assert_error(&owner.upload(several), 400, "tenant a is scheduled for deletion");
    assert_eq!(notified(&receiver, "resolved", "alertname"), [""; 0]);
}

#[test]
fn for_each_groups_follow_the_clusters_of_their_source_tenants() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let dir = temporary.path();
    let file = "groups:\n\
        - {name: sources, source_tenants: [anonymous, b], rules: [{alert: Up, expr: sum(up)}]}\n\
        - {name: denied, source_tenants: [anonymous, c], rules: [{alert: Denied, expr: up}]}\n\
        - {name: own, rules: [{alert: Absent, expr: absent(up)}]}";
    std::fs::write(dir.join("one.rules"), file).expect("write the rules");
    let config = config(dir, &receiver, "tenant: global, for_each: cluster", "")
        + &write_limits(dir, "global: {rule_source_tenants: [anonymous, b]}");
    let varve = Varve::new(BINARY, "varve", dir).config(&config).started();
    let owner = Client { varve: &varve, user: "", tenant: "global" };
    let mut queues = ["eu", "us"].map(|cluster| Queue::new("up", cluster, "a"));
    deliver_until("each cluster has an alert", &varve, &mut queues, || {
        column(&owner.data("alerts", &[])["alerts"], "/labels/cluster") == ["eu", "us"]
    });
    assert_eq!(column(&owner.data("rules", &[])["groups"], "/name"), ["sources", "sources"]);
    deliver_until("the denied group is reported", &varve, &mut queues, || {
        varve.cluster(&["status"]).is_ok_and(|status| status.contains(DENIED))
    });

    deliver_until("only the silent cluster delays its group", &varve, &mut queues[..1], || {
        let awaited = column(&groups(owner, "sources"), "/waiting/for");
        awaited == ["", r#"samples from cluster "us" in tenant anonymous"#]
    });
}

#[test]
fn backfill_reads_source_tenants_and_restores_alerts_from_the_own_tenant() {
    let dir = tempfile::tempdir().expect("create a directory");
    let config = write_limits(dir.path(), "global: {rule_source_tenants: [a, b]}");
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let owner = Client { varve: &varve, user: "", tenant: "global" };
    let start_s = SystemClock.now_ms() / 60_000 * 60 - 3_600;
    for (tenant, cluster, value) in [("a", "eu", 1.0), ("b", "us", 2.0), ("global", "own", 4.0)] {
        let samples: Vec<_> = (-5..30).map(|i| ((start_s + i * 60) * 1_000, value)).collect();
        owner.with_tenant(tenant).write(&[("__name__", "up"), ("cluster", cluster)], &samples);
    }
    let backfill = |sources: &str, minute: i64| {
        let (start, end) = (start_s + minute * 60, start_s + (minute + 10) * 60 - 1);
        let path = format!("/api/v1/admin/rules/backfill?for_each=cluster&start={start}&end={end}");
        // The first rule does not read its own output, which is in another tenant.
        let group = format!(
            "{{name: g, source_tenants: [{sources}], query_offset: 0s, \
             align_evaluation_time_on_interval: true, \
             rules: [{{record: up, expr: up}}, {{alert: Up, expr: up > 1, for: 5m}}]}}"
        );
        owner.post_yaml(&path, &group)
    };
    assert_error(&backfill("a, c", 0), 400, DENIED);
    for minute in [0, 10] {
        let response = backfill("a, b", minute);
        assert_eq!(response.status, 200, "{}", response.body);
    }
    let range = format!("[21m] @ {}", start_s + 20 * 60 - 1);
    let total = |selector: &str| values(owner, &format!("sum_over_time({selector}{range})"));
    assert_eq!(total("up{cluster!='own'}"), ["a=20", "b=40"]);
    assert_eq!(total("ALERTS{alertstate='pending'}"), ["b=5"]);
    assert_eq!(total("ALERTS{alertstate='firing'}"), ["b=15"]);
}
