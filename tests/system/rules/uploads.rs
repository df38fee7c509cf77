//! Tests rule uploads through the Mimir-compatible ruler API.

use varve_tests::http::{self, Response};
use varve_tests::varve::Varve;

use crate::BINARY;

fn call(varve: &Varve, method: &str, path: &str, body: &str) -> Response {
    let url = varve.url(&format!("/prometheus/config/v1/rules{path}"));
    let method = method.parse().expect("parse the HTTP method");
    let request = http::client().request(method, url).header("X-Scope-OrgID", "team-a");
    http::send(request.body(body.to_owned()))
}

/// A rule group whose expressions would change if they were parsed and reformatted.
const GROUP: &str = r#"name: my group
interval: 2m
rules:
  - alert: "Down: or so"
    expr: |
      # who is down
      up{job=~"a|b"}   ==
        0

    for: 10m
    labels:
      severity: "1"
    annotations:
      summary: "{{ $labels.instance }}: \"down\""
  - record: job:up:sum
    metadata: {type: gauge, help: Healthy targets.}
    expr: "sum by(job)(up) # \t \\d \u00e9"
"#;

#[test]
fn uploaded_rules_are_returned_verbatim_and_evaluated() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).started();
    assert_eq!(call(&varve, "GET", "", "").status, 404);
    let response = call(&varve, "POST", "/ns%2Fone", GROUP);
    assert_eq!(response.status, 202, "{}", response.body);
    assert!(call(&varve, "GET", "", "").body.contains("help: Healthy targets."));
    for (body, expected_error) in [
        ("name: g\nrules:\n- record: a\n  expr: sum(\n", "could not parse expression"),
        ("name: g\nrules:\n- record: a\n  exprr: a\n", "exprr"),
        ("name: g\nrules:\n- alert: a\n  expr: a\n  annotations: {a: '{{ nofunc }}'}\n", "nofunc"),
        ("name: g\nrules: [{alert: a, expr: a, metadata: {}}]", "invalid field 'metadata'"),
        ("name: g\nrules: [{record: a, expr: a, metadata: {type: x}}]", "invalid metric type"),
        ("name: g\nrules: [{record: a, expr: a, metadata: {units: x}}]", "units"),
        ("rules: []\n", "group name must not be empty"),
    ] {
        let response = call(&varve, "POST", "/other", body);
        assert_eq!(response.status, 400, "{body}: {}", response.body);
        assert!(response.body.contains(expected_error), "{}", response.body);
    }

    let expressions = |yaml: &str| -> Vec<String> {
        let parsed: serde_json::Value = varve_runtime::config::parse(yaml).expect("YAML");
        let groups = match parsed.get("rules") {
            Some(_) => vec![parsed.clone()],
            None => parsed["ns/one"].as_array().expect("the namespace is an array").clone(),
        };
        let rules = groups.iter().flat_map(|group| group["rules"].as_array().expect("rules"));
        rules.map(|rule| rule["expr"].as_str().expect("expr is a string").to_owned()).collect()
    };
    let sent = expressions(GROUP);
    for restarted in [false, true] {
        if restarted {
            varve.terminate();
            varve.start();
        }
        for path in ["", "/ns%2Fone", "/ns%2Fone/my%20group"] {
            let response = call(&varve, "GET", path, "");
            assert_eq!(
                (response.status, expressions(&response.body)),
                (200, sent.clone()),
                "{path}"
            );
        }
        varve_tests::process::wait_for(
            "the group is evaluated",
            std::time::Duration::from_secs(20),
            || {
                let request = http::client()
                    .get(varve.url("/api/v1/rules"))
                    .header("X-Scope-OrgID", "team-a");
                let rules = http::send(request).json()["data"]["groups"][0]["rules"].take();
                (rules[0]["name"] == "Down: or so" && rules[1]["type"] == "recording").then_some(())
            },
        );
    }

    let response = call(&varve, "DELETE", "/ns%2Fone/my%20group", "");
    assert_eq!(response.status, 202, "{}", response.body);
    assert_eq!(call(&varve, "DELETE", "/ns%2Fone", "").status, 404);
    assert_eq!(call(&varve, "GET", &format!("/ns%2Fone/{}", "x".repeat(300)), "").status, 404);
    assert_eq!(call(&varve, "GET", "", "").status, 404);
}

#[test]
fn mimir_groups_keep_their_fields_and_label_text() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let group = "name: g\nevaluation_delay: 3m\nalign_evaluation_time_on_interval: true\n\
                 source_tenants: [team-a]\nrules: [{record: r, expr: up, labels: {v: 1.10}}]";
    assert_eq!(call(&varve, "POST", "/ns", group).status, 202);

    let large = format!("- &a {{record: r, expr: up, labels: {{a: {}}}}}\n", "x".repeat(1 << 16));
    for (body, expected_error) in [
        (group.replace("team-a", "team-b"), "rule_source_tenants of tenant team-a"),
        (format!("{group}\n---\nname: h"), "single YAML document"),
        (format!("name: g\nrules:\n{large}{}", "- *a\n".repeat(64)), "split the group"),
    ] {
        let response = call(&varve, "POST", "/ns", &body);
        assert_eq!(response.status, 400, "{}", response.body);
        assert!(response.body.contains(expected_error), "{}", response.body);
    }
    let parse = |yaml: &str| varve_runtime::config::parse::<serde_json::Value>(yaml).expect("YAML");
    assert_eq!(parse(&call(&varve, "GET", "/ns/g", "").body), parse(group));
}

#[test]
fn upload_cannot_replace_a_group_from_a_file() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = dir.path().join("platform.yml");
    let config = format!("ruler: {{rule_files: [{{path: {}, tenant: team-a}}]}}", file.display());
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let namespace = format!("/{}", file.display().to_string().replace('/', "%2F"));
    let upload = "{name: g, rules: [{record: uploaded, expr: vector(1)}]}";
    assert_eq!(call(&varve, "POST", &namespace, upload).status, 202);

    varve.terminate();
    let text = "groups: [{name: g, rules: [{record: configured, expr: vector(1)}]}]";
    std::fs::write(&file, text).expect("write the rules");
    varve.start();
    let response = call(&varve, "POST", &namespace, upload);
    assert_eq!(response.status, 409, "{}", response.body);
    let listed = http::get(&varve.url("/tenant/team-a/api/v1/rules"), &[]).body;
    assert!(listed.contains("configured") && !listed.contains("uploaded"), "{listed}");
    assert_eq!(call(&varve, "DELETE", &namespace, "").status, 202);
}

#[test]
fn uploads_beyond_the_limits_are_rejected() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "limits: {inline: {defaults: {max_rule_groups: 1, max_rules_per_group: 2}}}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    for (name, interval, rules, limit) in [
        ("a/1", "1m", 3, "max_rules_per_group"),
        ("a/1", "10ms", 1, "min_rule_interval"),
        ("a/1", "1s", 2, ""),
        ("b", "1m", 1, "max_rule_groups"),
        ("a/1", "1m", 1, ""),
    ] {
        let rules = vec!["{record: one, expr: vector(1)}"; rules].join(", ");
        let group = format!("{{name: {name}, interval: {interval}, rules: [{rules}]}}");
        let response = call(&varve, "POST", "/team", &group);
        assert_eq!(response.status, if limit.is_empty() { 202 } else { 400 }, "{}", response.body);
        assert!(response.body.contains(limit), "{}", response.body);
    }
}
