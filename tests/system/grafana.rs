//! What Grafana's data source asks, by the methods and with the parameters that it uses
//! (grafana/grafana-prometheus-datasource, August 2026), is answered as Prometheus answers it.

use std::time::Duration;

use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::http::{Response, get, post};
use varve_tests::process::wait_for;

use crate::recent;

type Method = fn(&str, &[(&str, &str)]) -> Response;

#[test]
fn grafana_is_answered_as_by_prometheus() {
    let dir = tempfile::tempdir().expect("make a folder");
    let Some((varve, judge)) = recent::start(dir.path(), "anonymous") else { return };
    let ours = |path: &str| varve.url(&format!("/prometheus/api/v1/{path}"));
    let check = |method: Method, path: &str, params: &[&[(&str, &str)]]| {
        let [ours, theirs] = [ours(path), format!("{}/api/v1/{path}", judge.url())]
            .map(|url| in_any_order(&method(&url, &params.concat())));
        assert_eq!(ours, theirs, "{path} {params:?}");
        ours
    };
    let now = SystemClock.now_ms() / 1000 + 1;
    let [start, end] = [now - 60, now].map(|seconds| seconds.to_string());
    let (range, limit) = (&[("start", &*start), ("end", &*end)], &[("limit", "40000")]);

    // Health, and the probe for exemplars, whose times are milliseconds.
    assert_eq!(check(post, "query", &[&[("query", "1+1"), ("time", "4")]])["result"][1], "2");
    let in_ms =
        [("query", "test"), ("start", &format!("{start}000")), ("end", &format!("{end}000"))];
    assert_eq!(check(get, "query_exemplars", &[&in_ms]), json!([]));

    // The metrics browser and variables. Names that are not plain are escaped in paths.
    let all = &[("match[]", "{__name__!=\"\"}")];
    let odd = &[("match[]", "{\"odd.metric_total\"}")];
    let lists: [(Method, &str, &[_]); 8] = [
        (get, "labels", &[]),
        (post, "labels", odd),
        (get, "label/__name__/values", &[]),
        (get, "label/job/values", &[("match[]", "{__name__=~\"gen_.*\"}")]),
        (get, "label/U__a_2e_b/values", odd),
        (get, "series", odd),
        (post, "series", all),
        (post, "query_exemplars", &[("query", "sum(rate(gen_counter_total[1m]))")]),
    ];
    for (method, path, params) in lists {
        assert_ne!(check(method, path, &[params, range, limit]), json!([]), "{path}");
    }
    let metadata = get(&ours("metadata"), limit).json();
    assert_eq!(metadata["data"]["gen_counter_total"][0]["type"], "counter", "{metadata}");

    // A panel: steps are seconds with a fraction.
    let panel = [("query", "sum by (job) (gen_decimal)"), ("step", "0.5"), ("timeout", "60s")];
    assert_ne!(check(post, "query_range", &[&panel, range])["result"], json!([]));

    // The pages of alerts, and what tells Grafana that rules can be edited.
    let features = &get(&ours("status/buildinfo"), &[]).json()["data"]["features"];
    assert_eq!(features["ruler_config_api"], "true", "{features}");
    for (path, list) in [("rules", "groups"), ("alerts", "alerts")] {
        wait_for(path, Duration::from_secs(60), || {
            get(&ours(path), &[]).json()["data"][list].is_array().then_some(())
        });
    }
}

/// The data of an answer. Lists of objects have no order.
fn in_any_order(answer: &Response) -> Value {
    assert_eq!(answer.status, 200, "{}", answer.body);
    let mut data = answer.json()["data"].take();
    if let Some(list) = data.as_array_mut().filter(|list| list.iter().all(Value::is_object)) {
        list.sort_by_key(Value::to_string);
    }
    data
}
