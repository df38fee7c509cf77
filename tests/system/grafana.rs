//! Compares Varve with Prometheus on the requests that Grafana's data source sends, with the same
//! methods and parameters (grafana/grafana-prometheus-datasource, August 2026).

use std::time::Duration;

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::http::{Response, get, post};
use varve_tests::process::wait_for;

use crate::recent_data;

type Method = fn(&str, &[(&str, &str)]) -> Response;

#[test]
fn grafana_requests_match_prometheus() {
    let dir = tempfile::tempdir().expect("create a directory");
    let Some((varve, oracle)) = recent_data::start(dir.path(), "anonymous") else { return };
    let ours = |path: &str| varve.url(&format!("/prometheus/api/v1/{path}"));
    let check = |method: Method, path: &str, params: &[&[(&str, &str)]]| {
        let [ours, theirs] = [ours(path), format!("{}/api/v1/{path}", oracle.url())]
            .map(|url| normalized_data(&method(&url, &params.concat())));
        assert_eq!(ours, theirs, "{path} {params:?}");
        ours
    };
    let now = SystemClock.now_ms() / 1000 + 1;
    let [start, end] = [now - 60, now].map(|seconds| seconds.to_string());
    let (range, limit) = (&[("start", &*start), ("end", &*end)], &[("limit", "40000")]);

    // Send Grafana's health check and its probe for exemplar support. The probe specifies times in
    // milliseconds.
    assert_eq!(check(post, "query", &[&[("query", "1+1"), ("time", "4")]])["result"][1], "2");
    let in_ms =
        [("query", "test"), ("start", &format!("{start}000")), ("end", &format!("{end}000"))];
    assert_eq!(check(get, "query_exemplars", &[&in_ms]), json!([]));

    // Send the requests of the metrics browser and of template variables. UTF-8 label names are
    // escaped in paths.
    let all = &[("match[]", "{__name__!=\"\"}")];
    let utf8_name = &[("match[]", "{\"odd.metric_total\"}")];
    let lists: [(Method, &str, &[_]); 8] = [
        (get, "labels", &[]),
        (post, "labels", utf8_name),
        (get, "label/__name__/values", &[]),
        (get, "label/job/values", &[("match[]", "{__name__=~\"gen_.*\"}")]),
        (get, "label/U__a_2e_b/values", utf8_name),
        (get, "series", utf8_name),
        (post, "series", all),
        (post, "query_exemplars", &[("query", "sum(rate(gen_counter_total[1m]))")]),
    ];
    for (method, path, params) in lists {
        assert_ne!(check(method, path, &[params, range, limit]), json!([]), "{path}");
    }
    let metadata = get(&ours("metadata"), limit).json();
    assert_eq!(metadata["data"]["gen_counter_total"][0]["type"], "counter", "{metadata}");

    // A panel query. The step is in fractional seconds.
    let panel = [("query", "sum by (job) (gen_decimal)"), ("step", "0.5"), ("timeout", "60s")];
    assert_ne!(check(post, "query_range", &[&panel, range])["result"], json!([]));

    // Check the feature flag that enables rule editing in Grafana, and the endpoints of Grafana's
    // alerting pages.
    let features = &get(&ours("status/buildinfo"), &[]).json()["data"]["features"];
    assert_eq!(features["ruler_config_api"], "true", "{features}");
    for (path, list) in [("rules", "groups"), ("alerts", "alerts")] {
        wait_for(path, Duration::from_secs(60), || {
            get(&ours(path), &[]).json()["data"][list].is_array().then_some(())
        });
    }
}

/// Returns the `data` field of a response. Lists of objects are sorted, because their order is
/// unspecified.
fn normalized_data(response: &Response) -> Value {
    assert_eq!(response.status, 200, "{}", response.body);
    let mut data = response.json()["data"].take();
    if let Some(list) = data.as_array_mut().filter(|list| list.iter().all(Value::is_object)) {
        list.sort_by_key(Value::to_string);
    }
    data
}
