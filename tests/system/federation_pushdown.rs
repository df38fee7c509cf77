//! Tests the cost of a divided query: its requests, its memory, its statistics and its limits.

use std::path::Path;

use serde_json::{Value, json};
use varve_tests::http::{self, Response};
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::access::{auth_config, token};
use crate::federation::{federation_config, time_param, write};

/// Starts the clusters `edge` and `us`, and the cluster `eu` that federates them.
fn start(dir: &Path, config: &str) -> [Varve; 3] {
    let [edge, us] =
        ["edge", "us"].map(|name| Varve::new(BINARY, name, dir).config(config).started());
    let others = [("edge", "varve", &*edge.url("")), ("us", "varve", &*us.url(""))];
    let federation = federation_config("region", "eu", &others).replace("2s", "1m");
    let eu = Varve::new(BINARY, "eu", dir).config(&format!("{federation}{config}")).started();
    let all = [edge, eu, us];
    for (index, varve) in all.iter().enumerate() {
        write((&varve.write_url(), "anonymous"), index, None);
    }
    all
}

fn query(varve: &Varve, text: &str, more: &[(&str, &str)]) -> Response {
    let time = time_param(600);
    http::get(&varve.url("/api/v1/query"), &[&[("query", text), ("time", &time)], more].concat())
}

fn first_value(response: &Response) -> Value {
    assert_eq!(response.status, 200, "{}", response.body);
    response.json()["data"]["result"][0]["value"][1].take()
}

/// Returns the numbers of requests for parts and for samples that a cluster has served.
fn calls(varve: &Varve) -> [f64; 2] {
    let name = |call| format!("varve_querier_queries_total{{call=\"{call}\",outcome=\"ok\"}}");
    ["execute", "read"].map(|call| varve.metric(&name(call)))
}

#[test]
fn query_sends_one_request_to_each_selected_cluster() {
    let dir = tempfile::tempdir().expect("create a directory");
    let [edge, eu, us] = start(dir.path(), "");
    let joined = "avg(rate(requests_total[2m]) * on (region, instance) group_left () up) \
        / max_over_time(sum(up)[5m:1m]) + quantile(0.5, temperature)";
    assert!(first_value(&query(&eu, joined, &[])).is_string());
    assert_eq!([calls(&edge), calls(&us)], [[1.0, 0.0]; 2]);
    let selected = "stddev(up{region=\"us\"} * on (instance) temperature{region=\"us\"})";
    assert!(first_value(&query(&eu, selected, &[])).is_string());
    assert!(first_value(&query(&eu, "sum(up{region=\"eu\"})", &[])).is_string());
    assert_eq!([calls(&edge), calls(&us)], [[1.0, 0.0], [2.0, 0.0]]);
}

#[test]
fn rule_results_affect_only_their_own_selector() {
    let dir = tempfile::tempdir().expect("create a directory");
    let [edge, eu, us] = start(dir.path(), "");
    let time = time_param(590).parse::<i64>().expect("parse the time") * 1000;
    let quota = series(&[("__name__", "region:quota"), ("region", "us")], &[(time, 8.0)]);
    assert_eq!(send(&eu.write_url(), "anonymous", body(vec![quota])).status, 204);
    for quota in ["region:quota", "region:quota{region=\"us\"}"] {
        let text = format!("count by (region) (temperature) / {quota}");
        assert_eq!(first_value(&query(&eu, &text, &[])), "0.25", "{text}");
    }
    // The other clusters have no such rule results, and still evaluate the other operand.
    for [parts, samples] in [calls(&edge), calls(&us)] {
        assert!(parts >= 2.0 && samples == 0.0, "{parts} parts, {samples} reads");
    }
}

#[test]
fn large_sums_are_sharded_in_every_cluster_and_tenant() {
    let dir = tempfile::tempdir().expect("create a directory");
    let [_edge, eu, us] = start(dir.path(), "querier: {reads: {max_memory_per_query: 2MiB}}\n");
    let time = time_param(590).parse::<i64>().expect("parse the time") * 1000;
    for (varve, tenant) in [(&eu, "anonymous"), (&us, "anonymous"), (&eu, "b"), (&us, "b")] {
        let one =
            |id: u32| series(&[("__name__", "load"), ("id", &id.to_string())], &[(time, 1.0)]);
        let response = send(&varve.write_url(), tenant, body((0..10_000).map(one).collect()));
        assert_eq!(response.status, 204, "{}", response.body);
    }
    for (tenants, text, expected) in [
        ("anonymous", "sum(load)", "20000"),
        ("anonymous", "sum(load{region=\"eu\"})", "10000"),
        (
            "anonymous",
            "sum(label_replace(load{region=\"us\"}, \"a\", \"$1\", \"region\", \"(.*)\"))",
            "10000",
        ),
        ("anonymous|b", "sum(load)", "40000"),
        ("anonymous|b", "max(sum by (region, __tenant_id__) (load))", "10000"),
    ] {
        let params = [("query", text), ("time", &time_param(600))];
        let request = http::client().get(eu.url("/api/v1/query")).query(&params);
        let response = http::send(request.header("X-Scope-OrgID", tenants));
        assert_eq!(first_value(&response), expected, "{tenants}: {text}");
        assert!(response.headers["x-varve-coverage"].contains("\"shards\":"), "{tenants}: {text}");
    }
    let unsharded = query(&eu, "quantile(0.5, load{region=\"us\"})", &[]).body;
    assert!(
        unsharded.contains("max_memory_per_query") && unsharded.contains("cluster region="),
        "{unsharded}"
    );
}

#[test]
fn plans_statistics_and_limits_cover_all_clusters() {
    let dir = tempfile::tempdir().expect("create a directory");
    let [_edge, eu, _us] = start(dir.path(), "querier: {features: [query-cost]}\n");
    // Each of the three clusters has two series, with four samples per minute.
    let text = "avg(count_over_time(up[2m]))";
    let samples = query(&eu, text, &[("stats", "true")]).json()["data"]["stats"]["samples"].take();
    assert_eq!(
        (&samples["seriesTouched"], &samples["totalQueryableSamples"]),
        (&json!(6), &json!(48))
    );

    for (parameter, field, costs) in
        [("explain", "explain", "estimated"), ("analyze", "analysis", "measured")]
    {
        let plan = query(&eu, text, &[(parameter, "true")]).json()["data"][field].take();
        let members = ["edge", "eu", "us"].map(|value| format!("{{region=\"{value}\"}}"));
        assert_eq!(plan["evaluatedBy"], json!(members), "{plan}");
        assert_eq!(plan["children"][0]["children"][0][costs]["series"], 6, "{plan}");
    }
    let cost =
        http::get(&eu.url("/api/v1/query_cost"), &[("query", text), ("time", &time_param(600))]);
    assert_eq!(cost.json()["data"]["estimate"]["seriesTouched"], 6, "{}", cost.body);

    for (limit, enough, too_low) in [("max_series", "6", "5"), ("max_samples_read", "48", "47")] {
        assert_eq!(first_value(&query(&eu, text, &[(limit, enough)])), "8");
        let refused = query(&eu, text, &[(limit, too_low)]);
        assert_eq!(refused.json()["errorType"], "cost_limit", "{}", refused.body);
    }
}

#[test]
fn clusters_that_federate_each_other_do_not_wait_for_each_other() {
    let dir = tempfile::tempdir().expect("create a directory");
    let [eu, us] = ["eu", "us"].map(|name| Varve::new(BINARY, name, dir.path()));
    let config = |own, other, url: String| {
        let federation = federation_config("region", own, &[(other, "varve", &url)]);
        format!("{}querier: {{max_concurrent: 1}}\n", federation.replace("2s", "30s"))
    };
    let (of_eu, of_us) = (config("eu", "us", us.url("")), config("us", "eu", eu.url("")));
    let both = [eu.config(&of_eu).started(), us.config(&of_us).started()];
    for (index, varve) in both.iter().enumerate() {
        write((&varve.write_url(), "anonymous"), index, None);
    }
    std::thread::scope(|scope| {
        for varve in both.iter().chain(&both) {
            scope.spawn(|| {
                (0..20).for_each(|_| assert_eq!(first_value(&query(varve, "count(up)", &[])), "4"));
            });
        }
    });
}

#[test]
fn limit_of_a_remote_cluster_is_an_error_also_with_partial_responses() {
    let dir = tempfile::tempdir().expect("create a directory");
    let limits = "limits: {inline: {defaults: {query_max_series: 1}}}\n";
    let us = Varve::new(BINARY, "us", dir.path()).config(limits).started();
    write((&us.write_url(), "anonymous"), 0, None);
    let federation = federation_config("region", "eu", &[("us", "varve", &us.url(""))]);
    let config = federation.replace("2s", "1m");
    let eu = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    for text in ["sum(up)", "up[5m]"] {
        let Response { status, body, .. } = query(&eu, text, &[("partial_response", "true")]);
        assert!(status == 422 && body.contains("cluster region="), "{text}: {status} {body}");
    }
}

#[test]
fn matchers_on_the_cluster_label_also_protect_the_stored_series() {
    let dir = tempfile::tempdir().expect("create a directory");
    let us = Varve::new(BINARY, "us", dir.path()).started();
    let users = [
        ("not-eu", "tenants: [a], allow: [read], matchers: '{region!=\"eu\"}'"),
        ("not-us", "tenants: [a], allow: [read], matchers: '{region!=\"us\"}'"),
    ];
    let federation = federation_config("region", "eu", &[("us", "varve", &us.url(""))]);
    let config = federation.replace("2s", "1m") + &auth_config(dir.path(), &users);
    let eu = Varve::new(BINARY, "eu", dir.path()).config(&config).started();
    let status = |user: &str, path: &str, is_own_data: bool| {
        let request = http::client().get(eu.url(path)).bearer_auth(token(user));
        let request =
            if is_own_data { request.header("X-Varve-Own-Data", "true") } else { request };
        http::send(request).status
    };
    assert_eq!(status("not-eu", "/api/v1/query?query=up", false), 200);
    for (path, is_own_data) in [
        ("/api/v1/query?query=up", true),
        ("/api/v1/series?match[]=up", true),
        ("/api/v1/labels", true),
        ("/federate?match[]=up", false),
        ("/api/v1/cardinality/label_names", false),
    ] {
        let statuses = ["not-eu", "not-us"].map(|user| status(user, path, is_own_data));
        assert_eq!(statuses, [403, 200], "{path}");
    }
}
