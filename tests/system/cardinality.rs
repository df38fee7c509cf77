//! Tests Mimir's cardinality routes over several partitions, and their access control.

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::http::{self, Response};
use varve_tests::remote_write::{body, series};
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::access::{auth_config, token};

fn get(varve: &Varve, user: &str, path: &str) -> Response {
    http::send(http::client().get(varve.url(path)).bearer_auth(token(user)))
}

/// Returns the result of a cardinality request, which must be the same for GET and POST.
fn analyze(varve: &Varve, user: &str, route: &str, params: &str) -> Value {
    let path = format!("/api/v1/cardinality/{route}");
    let post = http::client().post(varve.url(&format!("/prometheus{path}")));
    let post = post.header("Content-Type", "application/x-www-form-urlencoded");
    let posted = http::send(post.bearer_auth(token(user)).body(params.to_owned()));
    let [got, posted] = [get(varve, user, &format!("{path}?{params}")), posted].map(|response| {
        assert_eq!(response.status, 200, "{route} {params}: {}", response.body);
        let mut result = response.json();
        if let Some(Value::Array(series)) = result.get_mut("data") {
            series.sort_by_key(Value::to_string);
        }
        result
    });
    assert_eq!(got, posted);
    got
}

fn names(total: u64, count: u64, top: &[(&str, u64)]) -> Value {
    let top = top.iter().map(|(name, n)| json!({"label_name": name, "label_values_count": n}));
    let top: Vec<Value> = top.collect();
    json!({"label_values_count_total": total, "label_names_count": count, "cardinality": top})
}

fn label(name: &str, values: u64, series: u64, top: &[(&str, u64)]) -> Value {
    let top = top.iter().map(|(value, n)| json!({"label_value": value, "series_count": n}));
    let top: Vec<Value> = top.collect();
    json!({"label_name": name, "label_values_count": values, "series_count": series, "cardinality": top})
}

#[test]
fn counts_are_exact_and_cover_only_readable_series() {
    let dir = tempfile::tempdir().expect("create a directory");
    let users = [
        ("ann", "tenants: [a], allow: [read, write]"),
        ("eu", "tenants: [a], allow: [read], matchers: '{cluster=\"eu\"}'"),
        ("bob", "tenants: [b], allow: [read]"),
    ];
    let config = format!(
        "cluster: {{partitions: 4}}\nlimits: {{inline: {{defaults: {{partitions: 4}}}}}}\n\
         ingester: {{cut_delay: 100000h}}\n{}",
        auth_config(dir.path(), &users)
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let now = SystemClock.now_ms();
    // The values of `id` need more than one page, and most are in two partitions.
    let mut all = Vec::new();
    for (cluster, count) in [("eu", 1100), ("us", 1200)] {
        for id in (0..count).map(|id: u32| id.to_string()) {
            let labels = [("__name__", "requests"), ("cluster", cluster), ("id", &id)];
            all.push(series(&labels, &[(now, 1.0)]));
        }
        all.push(series(&[("__name__", "up"), ("cluster", cluster)], &[(now, 1.0)]));
    }
    let idle = [("__name__", "up"), ("cluster", "old"), ("zone", "z")];
    all.push(series(&idle, &[(now - 30 * 60_000, 1.0)]));
    let write = http::client().post(varve.write_url()).bearer_auth(token("ann"));
    let write = write.header("Content-Type", "application/x-protobuf");
    let written = http::send(write.header("Content-Encoding", "snappy").body(body(all)));
    assert_eq!(written.status, 204, "{}", written.body);

    let all_names = [("id", 1200), ("cluster", 3), ("__name__", 2), ("zone", 1)];
    for (user, params, expected) in [
        ("ann", "", names(1206, 4, &all_names)),
        ("ann", "limit=0", names(1206, 4, &[])),
        ("ann", "count_method=active&limit=2", names(1204, 3, &[("id", 1200), ("__name__", 2)])),
        ("ann", "selector=up", names(5, 3, &[("cluster", 3), ("__name__", 1), ("zone", 1)])),
        ("eu", "", names(1103, 3, &[("id", 1100), ("__name__", 2), ("cluster", 1)])),
        ("bob", "", names(0, 0, &[])),
    ] {
        assert_eq!(analyze(&varve, user, "label_names", params), expected, "{user} {params}");
    }

    let clusters = label("cluster", 3, 2303, &[("us", 1201), ("eu", 1101)]);
    let ids = label("id", 1200, 2300, &[("0", 2), ("1", 2)]);
    let active = label("cluster", 2, 2, &[("eu", 1), ("us", 1)]);
    for (user, params, total, labels) in [
        ("ann", "&label_names[]=id&label_names[]=none&limit=2", 2303, json!([clusters, ids])),
        ("ann", "&selector=up&count_method=active", 2302, json!([active])),
        ("eu", "&selector=up", 1101, json!([label("cluster", 1, 1, &[("eu", 1)])])),
        ("bob", "", 0, json!([])),
    ] {
        let got = analyze(&varve, user, "label_values", &format!("label_names[]=cluster{params}"));
        assert_eq!(got, json!({"series_count_total": total, "labels": labels}), "{user} {params}");
    }

    let [eu, us] = ["eu", "us"].map(|cluster| json!({"__name__": "up", "cluster": cluster}));
    for (user, data) in [("ann", json!([eu, us])), ("eu", json!([eu])), ("bob", json!([]))] {
        assert_eq!(analyze(&varve, user, "active_series", "selector=up"), json!({"data": data}));
    }
    for route in ["label_names", "label_values", "active_series"] {
        let path = format!("/tenant/a/api/v1/cardinality/{route}?selector=up&label_names[]=id");
        assert_eq!(["ann", "bob"].map(|user| get(&varve, user, &path).status), [200, 403]);
    }
}
