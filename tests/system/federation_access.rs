//! Tests that no request parameter, setting or federated source weakens a user's access matchers.
//!
//! Each series has its own value of the label `owner`, which identifies the series in any response.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;
use varve_runtime::{Clock, SystemClock};
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::prometheus::Prometheus;
use varve_tests::remote_write::{body, send, series};
use varve_tests::thanos::Thanos;
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::access::{auth_config, token};
use crate::federation_sources::fake_cluster;

/// The timestamp of all samples, in seconds.
const TIME: i64 = 1_700_000_000;
/// The requests that return the owners of all readable series.
const REQUESTS: [(&str, &[(&str, &str)]); 6] = [
    ("query", &[("query", "cost")]),
    ("query", &[("query", "cost[5m]")]),
    ("query", &[("query", "sum by (owner) (cost)")]),
    ("query_range", &[("query", "max by (owner) (cost)"), ("step", "60")]),
    ("series", &[("match[]", "cost")]),
    ("label/owner/values", &[]),
];

/// Writes one series for each label and owner.
fn write(url: &str, tenant: &str, all: &[((&str, &str), &str)]) {
    let one = |(label, owner): &((&str, &str), &str)| {
        let owner = format!("owner-{owner}");
        series(&[("__name__", "cost"), *label, ("owner", &owner)], &[(TIME * 1000, 1.0)])
    };
    let response = send(url, tenant, body(all.iter().map(one).collect()));
    assert_eq!(response.status / 100, 2, "{url}: {}", response.body);
}

fn reader(matchers: &str) -> String {
    format!("tenants: ['*'], allow: [read], matchers: '{matchers}'")
}

fn request(varve: &Varve, user: &str, path: &str) -> reqwest::RequestBuilder {
    let times = [("time", TIME), ("start", TIME - 60), ("end", TIME + 60)];
    let request = http::client().get(varve.url(&format!("/api/v1/{path}")));
    request.bearer_auth(token(user)).query(&times)
}

#[track_caller]
fn assert_owners(Response { status, body, .. }: Response, expected: &[&str], context: &str) {
    assert_eq!(status, 200, "{context}: {body}");
    let owners = body.split('"').filter_map(|text| text.strip_prefix("owner-"));
    assert_eq!(
        BTreeSet::from_iter(owners),
        expected.iter().copied().collect(),
        "{context}: {body}"
    );
}

#[test]
fn replica_labels_do_not_change_which_remote_series_a_user_reads() {
    let dir = tempfile::tempdir().expect("create a directory");
    let dir = dir.path();
    let Some(stored) = Prometheus::start("stored", dir, "global: {}", "") else { return };
    let config = "global:\n  external_labels: {namespace: payroll}";
    let Some(external) = Prometheus::start("external", dir, config, "") else { return };
    let Some((receiver, url)) = Thanos::receive("receiver", dir, &["--label=site=\"a\""]) else {
        return;
    };
    let endpoint = format!("--endpoint={}", receiver.address());
    let Some(querier) = Thanos::start("querier", dir, "query", &[&endpoint]) else { return };
    let (shop, payroll) = (("namespace", "shop"), ("namespace", "payroll"));
    write(&stored.write_url(), "a", &[(shop, "a"), (payroll, "b"), (("region", "x"), "c")]);
    write(&external.write_url(), "a", &[(("job", "app"), "d")]);
    write(&url, "a", &[(shop, "e"), (payroll, "f")]);
    wait_for("the querier has found the receiver's series", Duration::from_secs(60), || {
        let values = http::get(&format!("{}/api/v1/label/owner/values", querier.url()), &[]);
        values.body.contains("owner-e").then_some(())
    });

    let users = [
        ("negative", r#"{namespace!="payroll"}"#, &["a", "c", "e"][..]),
        ("positive", r#"{namespace="shop"}"#, &["a", "e"]),
        ("two", r#"{namespace!~"pay.*", region!="thanos"}"#, &["a", "c"]),
        ("renamed", r#"{original_region!="x"}"#, &["a", "b", "d", "e", "f"]),
    ];
    let entries = users.map(|(name, matchers, _)| (name, reader(matchers)));
    let auth = auth_config(dir, &entries.each_ref().map(|(name, rest)| (*name, rest.as_str())));
    let clusters = json!([
        {"label_value": "stored", "kind": "prometheus", "url": stored.url("")},
        {"label_value": "external", "kind": "prometheus", "url": external.url("")},
        {"label_value": "thanos", "kind": "thanos", "url": format!("http://{}", querier.address())},
    ]);
    let overrides: [&[(&str, &str)]; 5] = [
        &[],
        &[("dedup", "false")],
        &[("replicaLabels[]", "namespace")],
        &[("replicaLabels[]", "region"), ("replicaLabels[]", "original_region")],
        &[("local_history", "true"), ("partial_response", "true")],
    ];
    for (name, configured) in [("default", json!(["replica"])), ("all", json!(["namespace"]))] {
        let federation = json!({
            "label": "region", "label_value": "eu", "replica_labels": configured, "clusters": clusters
        });
        let config = format!("federation: {federation}\n{auth}");
        let varve = Varve::new(BINARY, name, dir).config(&config).started();
        for (user, _, expected) in users {
            for (more, (path, params)) in overrides.iter().flat_map(|o| REQUESTS.map(|r| (o, r))) {
                let response = http::send(request(&varve, user, path).query(params).query(more));
                let context = format!("{configured} {user} {path} {params:?} {more:?}");
                assert_owners(response, expected, &context);
            }
        }
    }
}

#[test]
fn source_with_a_fixed_tenant_belongs_only_to_its_tenants() {
    let dir = tempfile::tempdir().expect("create a directory");
    let old = Varve::new(BINARY, "old", dir.path()).started();
    write(&old.write_url(), "history", &[(("job", "app"), "history")]);
    write(&old.write_url(), "teams", &[(("job", "app"), "teams")]);
    let clusters = json!([
        {"label_value": "eu", "url": old.url(""), "tenant": "history", "max_time": "2024-01-01T00:00:00Z"},
        {"label_value": "us", "url": old.url("/prometheus"), "tenant": "teams", "tenants": ["a", "b"]},
    ]);
    let auth = auth_config(dir.path(), &[("root", "tenants: ['*'], allow: [read, write]")]);
    let config =
        format!("federation: {{label: region, label_value: eu, clusters: {clusters}}}\n{auth}");
    let varve = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    // This sample is older than the bound of a source that its tenant does not read.
    let own = series(&[("__name__", "cost"), ("owner", "owner-c")], &[(TIME * 1000, 1.0)]);
    let post = http::client().post(varve.url("/tenant/c/api/v1/write")).bearer_auth(token("root"));
    assert_eq!(http::send(post.body(body(vec![own]))).status, 204);
    let send = |tenants: &str, path: &str, params: &[(&str, &str)]| {
        http::send(request(&varve, "root", path).query(params).header("X-Scope-OrgID", tenants))
    };
    for (tenants, expected) in [
        ("anonymous", &["history"][..]),
        ("a", &["teams"]),
        ("c", &["c"]),
        ("d", &[]),
        ("c|d", &["c"]),
        ("anonymous|c", &["history", "c"]),
        ("a|b|c", &["teams", "c"]),
    ] {
        for (path, params) in REQUESTS {
            assert_owners(send(tenants, path, params), expected, &format!("{tenants} {path}"));
        }
        let sum = send(tenants, "query", &[("query", "sum(cost) or vector(0)")]).json();
        assert_eq!(sum["data"]["result"][0]["value"][1], expected.len().to_string(), "{tenants}");
    }

    // A global endpoint lacks the old period only for the tenant of the bounded source.
    let headers = json!({"Authorization": format!("Bearer {}", token("root"))});
    let clusters = json!([{"label_value": "eu", "url": varve.url(""), "headers": headers}]);
    let config = format!("federation: {{label: region, label_value: all, clusters: {clusters}}}");
    let global = Varve::new(BINARY, "global", dir.path()).config(&config).started();
    let query = |tenant| {
        http::send(request(&global, "root", "query?query=cost").header("X-Scope-OrgID", tenant))
    };
    assert_ne!(query("anonymous").status, 200);
    assert_owners(query("c"), &["c"], "global");
}

#[test]
fn source_that_ignores_matchers_reveals_no_hidden_series() {
    let has_config = Arc::new(AtomicBool::new(true));
    let serves_config = Arc::clone(&has_config);
    let url = fake_cluster(move |head: &str| {
        let all = [("shop", "owner-a"), ("payroll", "owner-b")]
            .map(|(namespace, owner)| json!({"__name__": "cost", "namespace": namespace, "owner": owner}));
        let exemplars = json!([{"labels": {}, "value": "1", "timestamp": TIME}]);
        let data = match head.split(['?', ' ']).nth(1).unwrap_or_default() {
            "/api/v1/series" => json!(all),
            "/api/v1/label/owner/values" => json!(["owner-a", "owner-b"]),
            "/api/v1/labels" => json!(["owner-hidden-label"]),
            "/api/v1/query_exemplars" => {
                json!(all.map(|labels| json!({"seriesLabels": labels, "exemplars": exemplars})))
            }
            _ if serves_config.load(Ordering::Relaxed) => json!({}),
            _ => return (404, "", String::new()),
        };
        (200, "", json!({"status": "success", "data": data}).to_string())
    });
    let dir = tempfile::tempdir().expect("create a directory");
    let auth = auth_config(dir.path(), &[("staff", &reader(r#"{namespace!="payroll"}"#))]);
    let clusters = json!([{"label_value": "old", "kind": "prometheus", "url": url}]);
    let config =
        format!("federation: {{label: region, label_value: eu, clusters: {clusters}}}\n{auth}");
    let varve = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    for (path, expected) in [
        ("series?match[]=cost", &["a"][..]),
        ("label/owner/values", &["a"]),
        ("labels", &[]),
        ("query_exemplars?query=cost", &["a"]),
    ] {
        assert_owners(http::send(request(&varve, "staff", path)), expected, path);
    }

    has_config.store(false, Ordering::Relaxed);
    wait_for("unknown external labels are refused", Duration::from_secs(30), || {
        let response = http::send(request(&varve, "staff", "series?match[]=cost"));
        (response.status == 403 && response.body.contains("status/config")).then_some(())
    });
}

#[test]
fn request_without_an_added_label_cannot_avoid_the_matchers_on_it() {
    let dir = tempfile::tempdir().expect("create a directory");
    let us = Varve::new(BINARY, "us", dir.path()).started();
    let users = [
        ("not-b", &*reader(r#"{__tenant_id__!="b"}"#)),
        ("not-x", &reader(r#"{original_region!="x"}"#)),
        ("us-only", &reader(r#"{region=~"us.*"}"#)),
    ];
    let clusters = json!([{"label_value": "us", "url": us.url("")}]);
    let auth = auth_config(dir.path(), &users);
    let config =
        format!("federation: {{label: region, label_value: eu, clusters: {clusters}}}\n{auth}");
    let config = config + "querier: {features: [query-cost]}\n";
    let eu = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    write(&us.write_url(), "a", &[(("job", "app"), "a"), (("region", "x"), "b")]);
    write(&us.write_url(), "b", &[(("job", "app"), "c")]);
    write(&us.write_url(), "platform", &[(("__tenant_id__", "b"), "d")]);
    for (path, params) in REQUESTS {
        let send = |user, tenants: &str, is_own_data: bool| {
            let request = request(&eu, user, path).query(params).header("X-Scope-OrgID", tenants);
            http::send(if is_own_data {
                request.header("X-Varve-Own-Data", "true")
            } else {
                request
            })
        };
        assert_owners(send("not-b", "a|b", false), &["a", "b"], path);
        assert_owners(send("not-x", "a", false), &["a"], path);
        assert_eq!(send("not-b", "b", false).status, 403, "{path}");
        assert_eq!(send("not-x", "a", true).status, 403, "{path}");
        assert_eq!(send("us-only", "a", true).status, 403, "{path}");
        assert_owners(send("not-b", "a|platform", false), &["a", "b"], path);
    }
    for path in
        ["query_cost?query=cost", "query?query=cost&explain=true", "query?query=cost&analyze=true"]
    {
        for (user, status) in [("not-b", 200), ("not-x", 403), ("us-only", 403)] {
            let response = http::send(request(&eu, user, path).header("X-Scope-OrgID", "a"));
            assert_eq!(response.status, status, "{user} {path}: {}", response.body);
        }
    }
}

#[test]
fn progress_lists_the_senders_of_readable_series() {
    let dir = tempfile::tempdir().expect("create a directory");
    let users = [
        ("writer", "tenants: ['*'], allow: [write]"),
        ("api", &*reader(r#"{job="api"}"#)),
        ("elm", &reader(r#"{cluster="elm"}"#)),
    ];
    let varve =
        Varve::new(BINARY, "varve", dir.path()).config(&auth_config(dir.path(), &users)).started();
    for (cluster, job) in [("oak", "api"), ("elm", "payroll")] {
        let up = series(
            &[("__name__", "up"), ("cluster", cluster), ("job", job)],
            &[(SystemClock.now_ms(), 1.0)],
        );
        let request = http::client().post(varve.write_url()).bearer_auth(token("writer"));
        assert_eq!(http::send(request.body(body(vec![up]))).status, 204);
    }
    for (user, visible, hidden) in [("elm", "elm", "oak"), ("api", "oak", "elm")] {
        let progress = wait_for("the sender is listed", Duration::from_secs(30), || {
            Some(http::send(request(&varve, user, "senders/progress")).body)
                .filter(|body| body.contains(visible))
        });
        assert!(!progress.contains(hidden), "{user}: {progress}");
    }
}
