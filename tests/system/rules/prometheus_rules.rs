//! Tests rules from `PrometheusRule` objects. The Helm chart is installed in a real API server, and
//! Varve runs with the chart's configuration and service account.

use std::path::Path;

use reqwest::Method;
use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::alertmanager::Receiver;
use varve_tests::api_server::ApiServer;
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;

use super::setup::{TIMEOUT, alerts, notified, write};
use crate::BINARY;

const INVALID_OBJECTS: &str = "varve_ruler_kubernetes_invalid_objects";
const FAILED_LISTINGS: &str = "varve_ruler_kubernetes_failed_listings";

/// Returns the API path of the object `<namespace>/<name>`.
fn path(object: &str) -> String {
    let (namespace, name) = object.split_once('/').expect("a namespace and a name");
    format!("/apis/monitoring.coreos.com/v1/namespaces/{namespace}/prometheusrules/{name}")
}

fn apply(api: &ApiServer, object: &str, owner: &str, groups: Value) {
    let rule = json!({
        "apiVersion": "monitoring.coreos.com/v1",
        "kind": "PrometheusRule",
        "metadata": {"labels": {"evaluated-by": owner}},
        "spec": {"groups": groups},
    });
    api.apply(&path(object), &rule);
}

/// Returns a group with one alert, whose label `id` is the name followed by the cluster.
fn alert(name: &str, expr: &str) -> Value {
    let labels = json!({"id": format!("{name}{{{{ $labels.cluster }}}}")});
    json!([{"name": "g", "rules": [{"alert": name, "expr": expr, "labels": labels}]}])
}

/// Installs the chart and returns the configuration file that it has generated.
fn install(api: &ApiServer, receiver: &Receiver, token_file: &Path) -> String {
    let (ca_file, token_file) = (api.ca_file.display(), token_file.display());
    let values = format!(
        "
replicas: 1
defaultRules: {{create: false}}
rules:
  prometheusRules:
    - selector: {{matchLabels: {{evaluated-by: varve}}}}
      namespaces: [team-a, team-b]
    - selector: {{matchExpressions: [{{key: evaluated-by, operator: In, values: [x, each]}}]}}
      forEach: cluster
config:
  ruler:
    evaluation_interval: 1s
    query_offset: 0s
    resend_delay: 1s
    kubernetes:
      refresh_interval: 1s
      ca_file: '{ca_file}'
      token_file: '{token_file}'
      # The chart grants no permission for this entry.
      prometheus_rules: [{{namespaces: [forbidden]}}]
    alerting: {{alertmanagers: [{{static_configs: [{{targets: ['{}']}}]}}]}}
",
        receiver.address()
    );
    api.install_chart("monitoring", &values);
    let files = api.call(Method::GET, "/api/v1/namespaces/monitoring/configmaps/varve", None);
    files["data"]["varve.yaml"].as_str().expect("the configuration file").to_owned()
}

fn issue_token(api: &ApiServer, token_file: &Path) {
    let path = "/api/v1/namespaces/monitoring/serviceaccounts/varve/token";
    let response = api.call(Method::POST, path, Some(&json!({})));
    let token = response["status"]["token"].as_str().expect("a token");
    std::fs::write(token_file, token).expect("write the token");
}

fn wait_for_alerts(varve: &Varve, ids: &[&str]) {
    wait_for(&format!("the alerts are {ids:?}"), TIMEOUT, || {
        alerts(varve, "id").keys().eq(ids).then_some(())
    });
}

/// Waits until a metric has the given value and the cluster status contains `text`.
fn wait_for_problem(varve: &Varve, (metric, value): (&str, f64), text: &str) {
    wait_for(&format!("{metric} is {value}"), TIMEOUT, || {
        (varve.metric(metric) == value).then_some(())
    });
    wait_for(&format!("the status contains {text:?}"), TIMEOUT, || {
        varve.cluster(&["status"]).ok()?.contains(text).then_some(())
    });
}

/// Waits until the given number of groups has been evaluated again.
fn wait_for_evaluations(varve: &Varve, count: usize) {
    let times = || -> Vec<Value> {
        let rules = http::get(&varve.url("/api/v1/rules"), &[]).json();
        let groups = rules["data"]["groups"].as_array().into_iter().flatten();
        let groups = groups.filter(|group| group["name"] == "g");
        groups.map(|group| group["lastEvaluation"].clone()).collect()
    };
    let before = times();
    assert_eq!(before.len(), count);
    wait_for("all groups are evaluated", TIMEOUT, || {
        let now = times();
        (now.len() == count && now.iter().zip(&before).all(|(a, b)| a != b)).then_some(())
    });
}

#[test]
fn selected_objects_are_evaluated_despite_invalid_objects_and_outages() {
    let (temporary, receiver) =
        (tempfile::tempdir().expect("create a directory"), Receiver::start());
    let (dir, token_file) = (temporary.path(), temporary.path().join("token"));
    let Some(mut api) = ApiServer::start(dir) else { return };
    for name in ["monitoring", "team-a", "team-b", "other", "forbidden"] {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace"});
        api.apply(&format!("/api/v1/namespaces/{name}"), &namespace);
    }
    let config = install(&api, &receiver, &token_file);
    issue_token(&api, &token_file);
    // These objects fill the first page of their namespace.
    (0..100).for_each(|i| apply(&api, &format!("team-a/empty-{i}"), "varve", json!([])));
    apply(&api, "team-a/last", "varve", alert("A", "vector(1)"));
    apply(&api, "team-b/edited", "varve", alert("B", "vector(1)"));
    apply(&api, "team-b/deleted", "varve", alert("Deleted", "vector(1)"));
    apply(&api, "team-b/malformed", "varve", json!("no list"));
    apply(&api, "monitoring/each", "each", alert("Up-", "sum(up)"));
    apply(&api, "team-a/other-label", "prometheus", alert("OtherLabel", "vector(1)"));
    apply(&api, "other/other-namespace", "varve", alert("OtherNamespace", "vector(1)"));
    apply(&api, "forbidden/forbidden", "varve", alert("Forbidden", "vector(1)"));

    let (_, port) = api.url.rsplit_once(':').expect("a port");
    let varve = Varve::new(BINARY, "varve", dir).config(&config);
    let varve = varve.env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
    let mut varve = varve.env("KUBERNETES_SERVICE_PORT", port).started();
    for cluster in ["eu", "us"] {
        let labels = [("__name__", "up"), ("cluster", cluster), ("instance", "a"), ("job", "j")];
        write(&varve, &labels, &[(SystemClock.now_ms(), 1.0)]);
    }
    wait_for_alerts(&varve, &["A", "B", "Deleted", "Up-eu", "Up-us"]);
    wait_for_problem(&varve, (INVALID_OBJECTS, 1.0), "PrometheusRule team-b/malformed");
    wait_for_problem(&varve, (FAILED_LISTINGS, 1.0), "403 Forbidden");
    let mut expected = alerts(&varve, "id");

    // An invalid token fails the listings, and a new token takes effect without a restart.
    std::fs::write(&token_file, "expired").expect("write the token");
    wait_for_problem(&varve, (FAILED_LISTINGS, 4.0), "ruler.kubernetes.token_file");
    issue_token(&api, &token_file);

    // An object that becomes invalid keeps its rules, and other changes are still applied.
    apply(&api, "team-b/edited", "varve", alert("B", "sum("));
    api.call(Method::DELETE, &path("team-b/deleted"), None);
    wait_for_problem(&varve, (INVALID_OBJECTS, 2.0), "PrometheusRule team-b/edited");
    wait_for("the deleted alert is resolved", TIMEOUT, || {
        (!notified(&receiver, "resolved", "id").is_empty()).then_some(())
    });
    expected.remove("Deleted");
    assert_eq!((alerts(&varve, "id"), varve.metric(FAILED_LISTINGS)), (expected.clone(), 1.0));

    // Without the API server, the rules and their alerts continue, also after a restart.
    api.kill();
    for restart in [false, true] {
        if restart {
            varve.terminate();
            varve.start();
        }
        wait_for_problem(&varve, (FAILED_LISTINGS, 4.0), "failed to list PrometheusRule objects");
        wait_for_alerts(&varve, &["A", "B", "Up-eu", "Up-us"]);
        wait_for_evaluations(&varve, 4);
        assert_eq!(alerts(&varve, "id"), expected, "after a restart: {restart}");
    }
    assert_eq!(notified(&receiver, "resolved", "id"), ["Deleted"]);
}
