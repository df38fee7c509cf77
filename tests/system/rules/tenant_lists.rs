//! Tests the routes that Grafana and the web UI call with a header such as `X-Scope-OrgID: a|b`.

use serde_json::json;
use varve_runtime::{Clock, SystemClock};
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::client::{Client, assert_error, column};
use super::setup::TIMEOUT;
use crate::BINARY;
use crate::access::auth_config;

const TENANT: &str = "/labels/__tenant_id__";
const ROOT: (&str, &str) = ("root", "tenants: ['*'], allow: [read, write, admin]");

#[test]
fn rules_alerts_and_senders_of_several_tenants_are_listed() {
    let dir = tempfile::tempdir().expect("create a directory");
    let users = [
        ROOT,
        ("only-a", "tenants: [a], allow: [read]"),
        ("web", "tenants: [a, b], allow: [read], matchers: '{team=\"web\"}'"),
    ];
    let config = format!(
        "{}server: {{admin_api: true}}\nruler: {{evaluation_interval: 1s, query_offset: 0s}}\n\
         limits: {{inline: {{tenants: {{b: {{retention: 30d}}}}}}}}",
        auth_config(dir.path(), &users)
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let root = Client { varve: &varve, user: "root", tenant: "b|a|empty" };
    for (tenant, labels) in [("a", "team: db"), ("b", "team: web, __tenant_id__: x"), ("c", "")] {
        let alert = format!("{{alert: Same, expr: vector(1), labels: {{{labels}}}}}");
        for (name, rule) in [("alerts", &*alert), ("records", "{record: one, expr: vector(1)}")] {
            let group = format!("{{name: {name}, rules: [{rule}]}}");
            assert_eq!(root.with_tenant(tenant).upload(&group).status, 202);
        }
    }

    // The alerts have the same labels as their series in a query over these tenants.
    let (alerts, series) = wait_for("the alerts are stored", TIMEOUT, || {
        let series = root.data("query", &[("query", "sum without (alertstate) (ALERTS)")]);
        (series["result"].as_array()?.len() == 2).then(|| (root.data("alerts", &[]), series))
    });
    assert_eq!(column(&alerts["alerts"], TENANT), ["a", "b"]);
    assert_eq!(alerts["alerts"][1]["labels"]["original___tenant_id__"], "x");
    for series in series["result"].as_array().expect("a vector") {
        let index = usize::from(series["metric"]["__tenant_id__"] == "b");
        assert_eq!(alerts["alerts"][index]["labels"], series["metric"]);
    }

    let groups = |client: Client<'_>, params: &[(&str, &str)]| {
        let mut data = client.data("rules", params);
        let names =
            column(&data["groups"], "/file").into_iter().zip(column(&data["groups"], "/name"));
        let names: Vec<_> = names.map(|(file, name)| format!("{file} {name}")).collect();
        (names, data["groupNextToken"].take())
    };
    let all = ["a: ns alerts", "a: ns records", "b: ns alerts", "b: ns records"];
    for (params, expected) in [
        (("file[]", "ns"), &all[..]),
        (("file[]", "b: ns"), &all[2..]),
        (("match[]", "{__tenant_id__='a'}"), &all[..2]),
        (("rule_group[]", "records"), &[all[1], all[3]]),
        (("type", "alert"), &[all[0], all[2]]),
    ] {
        assert_eq!(groups(root, &[params]).0, expected, "{params:?}");
    }
    let single = root.with_tenant("a|a");
    assert_eq!(groups(single, &[]).0, ["ns alerts", "ns records"]);
    assert_eq!(column(&single.data("alerts", &[])["alerts"], TENANT), [""]);

    let mut token = String::new();
    for expected in all {
        let params = [("group_limit", "1"), ("group_next_token", &token)];
        if expected == all[3] {
            let response = root.with_tenant("a|c").get("/api/v1/rules", &params);
            assert_error(&response, 400, "invalid group_next_token");
        }
        let (page, next) = groups(root, &params);
        assert_eq!((page, next.is_null()), (vec![expected.to_owned()], expected == all[3]));
        next.as_str().unwrap_or_default().clone_into(&mut token);
    }

    let restricted = root.with_user("web").with_tenant("a|b");
    assert_eq!(groups(restricted, &[]).0, all[1..]);
    assert_eq!(column(&restricted.data("alerts", &[])["alerts"], TENANT), ["b"]);

    for tenant in ["a", "b", "c"] {
        let labels = [("__name__", "up"), ("cluster", "eu")];
        root.with_tenant(tenant).write(&labels, &[(SystemClock.now_ms(), 1.0)]);
    }
    wait_for("the senders are listed", TIMEOUT, || {
        (column(&root.data("senders", &[]), "/tenant") == ["a", "b"]).then_some(())
    });
    assert_eq!(root.data("status/flags", &[])["storage.tsdb.retention.time"], "30d");
    assert_eq!(root.data("status/runtimeinfo", &[])["storageRetention"], "30d");
    assert_eq!(root.data("alertmanagers", &[])["activeAlertmanagers"], json!([]));

    // Grafana calls the ruler configuration API only if the build information announces it.
    for (tenant, expected) in [("a", "true"), ("a|b", "false")] {
        let build = root.with_tenant(tenant).data("status/buildinfo", &[]);
        assert_eq!(build["features"]["ruler_config_api"], expected);
    }
    for path in ["/config/v1/rules", "/api/v1/status/tenant", "/api/v1/admin/queries"] {
        assert_error(&root.get(path, &[]), 400, "supports only one tenant");
    }

    root.with_tenant("c").delete_tenant();
    for route in ["rules", "alerts", "alertmanagers", "senders", "status/flags"] {
        let path = format!("/api/v1/{route}");
        assert_eq!(root.with_user("only-a").with_tenant("a|b").get(&path, &[]).status, 403);
        // The flags contain no data of a tenant.
        if route != "status/flags" {
            assert_error(&root.with_tenant("a|c").get(&path, &[]), 403, "scheduled for deletion");
        }
    }
}

#[test]
fn rules_of_several_tenants_count_as_request_memory() {
    let dir = tempfile::tempdir().expect("create a directory");
    let config = "server: {max_inflight_request_bytes: 4MiB}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let client = Client { varve: &varve, user: "", tenant: "a|b" };
    let rule = format!("{{alert: A, expr: up, annotations: {{a: {}}}}}", "x".repeat(200_000));
    for tenant in ["a", "b"] {
        for name in 0..5 {
            let response =
                client.with_tenant(tenant).upload(&format!("{{name: g{name}, rules: [{rule}]}}"));
            assert_eq!(response.status, 202, "{}", response.body);
        }
    }
    assert_error(&client.get("/api/v1/rules", &[]), 413, "server.max_inflight_request_bytes");
    let page = client.data("rules", &[("group_limit", "6")]);
    assert_eq!(column(&page["groups"], "/name"), ["g0", "g1", "g2", "g3", "g4", "g0"]);
}
