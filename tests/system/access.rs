//! Tests TLS, authentication and authorization: Prometheus writing with a password, users who are
//! restricted to some series, certificate renewal, and mutual TLS between processes.

use std::path::Path;
use std::time::Duration;

use reqwest::Client;
use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::certificates::Authority;
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, series};
use varve_tests::scrape::Scraper;
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::configuration::check;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Writes a token file for each user and returns the `auth` configuration section. Each element of
/// `users` is a user name and that user's remaining settings as YAML.
pub(crate) fn auth_config(dir: &Path, users: &[(&str, &str)]) -> String {
    let user = |(name, rest): &(&str, &str)| {
        let path = dir.join(format!("{name}.token"));
        std::fs::write(&path, token(name)).expect("write a token");
        format!("  - {{name: {name}, token_file: {}, {rest}}}\n", path.display())
    };
    let users: String = users.iter().map(user).collect();
    format!("auth:\n  inline:\n    users:\n{}", users.replace("  - ", "    - "))
}

pub(crate) fn token(name: &str) -> String {
    format!("secret-of-{name}-0123456789")
}

fn get(varve: &Varve, user: &str, path: &str, params: &[(&str, &str)]) -> Response {
    http::send(http::client().get(varve.url(path)).bearer_auth(token(user)).query(params))
}

pub(crate) fn instant_query(varve: &Varve, user: &str, query: &str) -> Vec<Value> {
    let response = get(varve, user, "/api/v1/query", &[("query", query)]);
    assert_eq!(response.status, 200, "{query}: {}", response.body);
    response.json()["data"]["result"].as_array().cloned().unwrap_or_default()
}

/// Prometheus writes over HTTPS with basic auth. The `cluster` label that is configured for the
/// user overrides the label that Prometheus sends. The test also checks that Varve loads a renewed
/// certificate without a restart.
#[test]
fn prometheus_writes_over_tls_with_basic_auth() {
    let dir = tempfile::tempdir().expect("create a directory");
    let [first, second] = ["first", "second"].map(|name| Authority::new(dir.path(), name));
    first.issue(dir.path(), "server", &["127.0.0.1"], 2100);
    let hash = bcrypt::hash("open sesame", 4).expect("hash");
    let web = format!(
        "tls_server_config: {{cert_file: server.pem, key_file: server.key}}\nbasic_auth_users: {{edge: {hash}}}\n"
    );
    std::fs::write(dir.path().join("web.yml"), web).expect("write the web configuration");
    let users = auth_config(
        dir.path(),
        &[
            ("edge", "tenants: [a], allow: [write], labels: {cluster: eks-01}"),
            ("ann", "tenants: [a], allow: [read]"),
        ],
    );
    let web = dir.path().join("web.yml");
    let config = format!("server: {{web_config_file: {}}}\n{users}", web.display());
    let mut varve = Varve::new(BINARY, "varve", dir.path()).https().config(&config).started();

    let sender = |password: &str| {
        format!(
            "{}\n    basic_auth: {{username: edge, password: {password}}}\n    tls_config: {{ca_file: {}}}\n    write_relabel_configs: [{{target_label: cluster, replacement: another}}]",
            varve.write_url(),
            first.file.display()
        )
    };
    let Some(mut prometheus) = Scraper::start(dir.path(), &[sender("open sesame")]) else { return };
    let clusters = wait_for("samples are ingested", WAIT_TIMEOUT, || {
        prometheus.assert_running();
        let result = instant_query(&varve, "ann", "count by (cluster) (up)");
        (!result.is_empty()).then_some(result)
    });
    assert_eq!(clusters.len(), 1);
    assert_eq!(clusters[0]["metric"], json!({"cluster": "eks-01"}));

    // Requests fail with a wrong password, without a password, and over plain HTTP.
    let query = |client: &Client, url: &str| {
        http::send(client.get(url).query(&[("query", "up")]).basic_auth("edge", Some("sesame")))
    };
    let url = varve.url("/api/v1/query");
    assert_eq!(query(&http::client(), &url).status, 401);
    assert_eq!(http::get(&url, &[("query", "up")]).status, 401);
    assert_eq!(http::get(&url.replace("https", "http"), &[]).status, 0);
    assert_eq!(http::get(&varve.url("/"), &[]).status, 200);

    // A certificate from another CA replaces the first certificate without a restart.
    let client_trusting = |authority: &Authority| {
        let pem = std::fs::read_to_string(&authority.file).expect("read a certificate");
        let tls = varve_tls::ClientTls::trusting(&pem, "the CA").expect("parse the certificate");
        let builder = tls.http_client().pool_max_idle_per_host(0);
        builder.build().expect("build a client")
    };
    let ready = |client: &Client| http::send(client.get(varve.url("/-/ready"))).status;
    let clients = [&first, &second].map(client_trusting);
    assert_eq!(clients.each_ref().map(ready), [200, 0]);
    second.issue(dir.path(), "server", &["127.0.0.1"], 2100);
    wait_for("the new certificate is served", WAIT_TIMEOUT, || {
        (ready(&clients[1]) == 200).then_some(())
    });
    assert_eq!(ready(&clients[0]), 0);
    // Clients reject an expired certificate.
    second.issue(dir.path(), "server", &["127.0.0.1"], 2021);
    wait_for("the expired certificate is rejected", WAIT_TIMEOUT, || {
        (ready(&clients[1]) == 0).then_some(())
    });
    varve.process().assert_running();
}

#[test]
fn defaults_are_closed_to_proxied_administration_and_other_origins() {
    let dir = tempfile::tempdir().expect("create a directory");
    let mut varve = Varve::new(BINARY, "varve", dir.path()).started();
    let statuses = |varve: &Varve, (name, value): (&str, &str)| {
        ["/config", "/api/v1/admin/cluster", "/api/v1/labels"]
            .map(|path| http::send(http::client().get(varve.url(path)).header(name, value)).status)
    };
    let proxy = ("X-Forwarded-For", "192.0.2.7");
    assert_eq!(statuses(&varve, ("Accept", "*/*")), [200; 3]);
    assert_eq!(statuses(&varve, proxy), [403, 200, 200]);
    assert_eq!(statuses(&varve, ("Origin", "https://page.example")), [403; 3]);
    varve.kill();
    varve.set_env("VARVE_REMOTE_ADMIN", "true");
    varve.start();
    assert_eq!(statuses(&varve, proxy), [200; 3]);
}

#[test]
fn check_refuses_an_open_store_api_and_unusable_tokens() {
    let dir = tempfile::tempdir().expect("create a directory");
    let dir = dir.path();
    let auth = auth_config(dir, &[("ann", "tenants: [a]"), ("bob", "tenants: [b]")]);
    let store_api = "federation: {label: a, label_value: b, store_api: {listen: '127.0.0.1:0'}}\n";
    check(dir, store_api, &[]).expect("the StoreAPI is open without authentication");
    let error = check(dir, &format!("{store_api}{auth}"), &[]).expect_err("an open StoreAPI");
    assert!(error.contains("must require client certificates"), "{error}");
    for (content, is_valid) in
        [(token("ann"), false), (format!("'{}'", token("bob")), false), (String::new(), true)]
    {
        std::fs::write(dir.join("bob.token"), &content).expect("write the token");
        let error = check(dir, &auth, &[]).err();
        assert_eq!(
            error.map(|e| e.contains("bob.token")),
            (!is_valid).then_some(true),
            "{content}"
        );
    }
}

/// Two clusters write to one tenant, and a user may read only one cluster's series.
#[test]
fn restricted_user_reads_only_matching_series() {
    let dir = tempfile::tempdir().expect("create a directory");
    let users = auth_config(
        dir.path(),
        &[
            ("root", "tenants: ['*'], allow: [read, write, admin]"),
            ("ann", "tenants: [a], allow: [read], matchers: '{cluster=\"oak\"}'"),
        ],
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&users).started();
    let now = SystemClock.now_ms();
    let make_series = |name: &str, cluster: &str| {
        let only = format!("only_{cluster}");
        let labels = [("__name__", name), ("cluster", cluster), ("job", &only), (&only, "x")];
        series(&labels, &[(now - 60_000, 1.0), (now, 2.0)])
    };
    let names = ["up", "target_info", "only_elm_metric"];
    let all = names.iter().flat_map(|name| {
        let clusters: &[&str] = if name.starts_with("only") { &["elm"] } else { &["oak", "elm"] };
        clusters.iter().map(|cluster| make_series(name, cluster))
    });
    let request = http::client()
        .post(varve.write_url())
        .bearer_auth(token("root"))
        .header("Content-Encoding", "snappy")
        .header("Content-Type", "application/x-protobuf")
        .header("X-Scope-OrgID", "a")
        .body(body(all.collect()));
    let write_response = http::send(request);
    assert_eq!(write_response.status, 204, "{}", write_response.body);

    let check = |path: &str, params: &[(&str, &str)], expect_oak: bool| {
        let response = get(&varve, "ann", path, params);
        assert_eq!(response.status, 200, "{path} {params:?}: {}", response.body);
        let found = ["oak", "elm"].map(|cluster| response.body.contains(cluster));
        assert_eq!(found, [expect_oak, false], "{path} {params:?}: {}", response.body);
    };
    let queries = [
        ("up", true),
        ("{cluster=~\"oak|elm\"}", true),
        ("{cluster=\"elm\"}", false),
        ("up{cluster!=\"oak\"} or up", true),
        ("max_over_time(up[5m:1m])", true),
        ("topk(5, up)", true),
        ("up * on (job) group_left () up", true),
        ("count_values(\"cluster\", up{cluster=\"elm\"})", false),
        ("label_replace(up, \"x\", \"$1\", \"cluster\", \"(.*)\")", true),
    ];
    for (query, expect_oak) in queries {
        check("/api/v1/query", &[("query", query)], expect_oak);
        let range = [
            ("query", query),
            ("start", &*(now / 1000 - 60).to_string()),
            ("end", &*(now / 1000).to_string()),
            ("step", "30"),
        ];
        check("/api/v1/query_range", &range, expect_oak);
    }
    check("/api/v1/series", &[("match[]", "{__name__=~\".+\"}")], true);
    check("/api/v1/series", &[("match[]", "up"), ("match[]", "{cluster=\"elm\"}")], true);
    check("/api/v1/labels", &[], true);
    check("/api/v1/label/cluster/values", &[], true);
    check("/api/v1/label/__name__/values", &[], false);
    check("/federate", &[("match[]", "{__name__=~\".+\"}")], true);
    let rule =
        "{name: g, interval: 1s, query_offset: 0s, rules: [{record: r, expr: 'up + on () up'}]}";
    let upload = http::client().post(varve.url("/tenant/a/prometheus/config/v1/rules/n"));
    assert_eq!(http::send(upload.bearer_auth(token("root")).body(rule)).status, 202);
    wait_for("the rule's error contains series labels", Duration::from_secs(60), || {
        get(&varve, "root", "/tenant/a/api/v1/rules", &[]).body.contains("elm").then_some(())
    });
    check("/api/v1/rules", &[], false);
    assert!(!get(&varve, "ann", "/api/v1/senders", &[]).body.contains("elm"));
    assert_eq!(get(&varve, "ann", "/api/v1/query", &[("query", "info(up)")]).status / 100, 4);
    assert_eq!(
        instant_query(&varve, "root", "up").len(),
        0,
        "root reads another tenant by default"
    );
    let token = token("root");
    let status = std::process::Command::new(BINARY)
        .args(["cluster", "status", "--url", &varve.url(""), "--token", &token])
        .output()
        .expect("run varve");
    assert!(status.status.success(), "{}", String::from_utf8_lossy(&status.stderr));
    assert!(varve.cluster(&["status"]).is_err_and(|error| error.contains("Authorization")));
}

/// Rules, alerts and senders are derived from all series of a tenant. Every hidden label value in
/// this test contains the word "secret".
#[test]
fn rules_alerts_and_senders_contain_no_hidden_label_values() {
    let dir = tempfile::tempdir().expect("create a directory");
    let users = auth_config(
        dir.path(),
        &[
            ("root", "tenants: [a], allow: [read, write]"),
            ("oak", "tenants: [a], allow: [read], matchers: '{cluster=\"oak\",team=~\"web|\"}'"),
            ("staff", "tenants: [a], allow: [read], matchers: '{team!=\"secret-team\"}'"),
        ],
    );
    let rules = dir.path().join("rules.yml");
    let text = r#"groups: [{name: g, interval: 1s, query_offset: 0s, rules: [
        {alert: Up, expr: up, labels: {
          teams: '{{ range query "up" | sortByLabel "team" }}{{ .Labels.team }}{{ end }}'}, annotations: {
          own: 'team {{ $labels.team }}', all: '{{ range query "up" }}{{ .Labels.team }}{{ end }}'}},
        {alert: Others, expr: 'up{team!~"secret-team|x"} > 1'},
        {alert: Selected, expr: 'up{team="secret-team"}'},
        {record: labeled, expr: up > 1, labels: {team: secret-team}}]}]"#;
    std::fs::write(&rules, text).expect("write the rules");
    let config = format!(
        "{users}ruler: {{sender_down_after: 5s, \
         rule_files: [{{path: {0}, tenant: a}}, {{path: {0}, tenant: a, for_each: cluster}}]}}\n",
        rules.display()
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let now = SystemClock.now_ms();
    let write = |cluster: &str, team: &str, time: i64| {
        let up =
            series(&[("__name__", "up"), ("cluster", cluster), ("team", team)], &[(time, 1.0)]);
        let request = http::client().post(varve.write_url()).bearer_auth(token("root"));
        http::send(request.body(body(vec![up]))).status
    };
    assert_eq!(write("oak", "web", now), 204);
    assert_eq!(write("secret-cluster", "secret-team", now), 204);
    assert_eq!(write("oak", "secret-team", now + 86_400_000), 400);

    let paths = ["/api/v1/rules", "/api/v1/alerts", "/api/v1/senders"];
    let all = |user| paths.map(|path| get(&varve, user, path, &[]).body);
    wait_for("an unrestricted user sees the hidden values", WAIT_TIMEOUT, || {
        let [rules, alerts, senders] = all("root");
        let is_complete = rules.contains("(cluster=\\\"secret-cluster\\\")")
            && rules.contains("(cluster=\\\"oak\\\")")
            && alerts.contains("team web")
            && alerts.contains("cluster \\\"secret-cluster\\\" since")
            && senders.contains("secret-team");
        is_complete.then_some(())
    });
    for user in ["oak", "staff"] {
        let [rules, alerts, senders] = all(user);
        for body in [&rules, &alerts, &senders] {
            assert!(!body.contains("secret"), "{user}: {body}");
        }
        assert!(
            rules.contains("(cluster=\\\"oak\\\")") && rules.contains("Others"),
            "{user}: {rules}"
        );
        assert!(alerts.contains("team web"), "{user}: {alerts}");
        assert!(senders.contains("\"cluster\":\"oak\""), "{user}: {senders}");
    }
}

#[test]
fn audit_log_names_the_user_tenant_and_client_of_changes_and_denials() {
    let dir = tempfile::tempdir().expect("create a directory");
    let users =
        [("ci", "tenants: [a], allow: [read, rules]"), ("edge", "tenants: [a], allow: [write]")];
    let config = format!(
        "{}server: {{trusted_proxies: [127.0.0.0/8]}}\nlog: {{format: json}}",
        auth_config(dir.path(), &users)
    );
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let group = "{name: g, rules: [{record: one, expr: vector(1)}]}";
    for (user, path, body, status) in [
        ("ci", "/config/v1/rules/team", group, 202),
        ("ci", "/api/v1/query?query=1", "", 200),
        ("edge", "/metrics/job/a", "a 1\n", 200),
        ("edge", "/tenant/a/config/v1/rules/team", group, 403),
        ("edge", "/tenant/b/metrics/job/a", "a 1\n", 403),
        ("unknown", "/tenant/a/api/v1/write", "", 401),
    ] {
        let request = http::client().post(varve.url(path)).bearer_auth(token(user)).body(body);
        let response = http::send(request.header("X-Forwarded-For", "198.51.100.7"));
        assert_eq!(response.status, status, "{user} {path}: {}", response.body);
    }
    let log = varve.process().output();
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let audited = lines.filter(|line| line["target"] == "audit").map(|line| {
        let fields = line.get("fields").unwrap_or(&line);
        assert_eq!(fields["client"], "198.51.100.7", "{line}");
        json!([fields["user"], fields["tenant"], fields["status"]])
    });
    let expected =
        json!([["ci", "a", 202], ["edge", "a", 403], ["edge", "b", 403], [null, "a", 401]]);
    assert_eq!(Value::from_iter(audited), expected);
}

/// Processes with certificates from one CA form a cluster. A process with a certificate from
/// another CA cannot join.
#[test]
fn only_processes_with_trusted_certificates_join_the_cluster() {
    let dir = tempfile::tempdir().expect("create a directory");
    let [trusted_ca, other_ca] = ["own", "other"].map(|name| Authority::new(dir.path(), name));
    let bucket = dir.path().join("bucket").display().to_string();
    let node = |name: &str, authority: &Authority| {
        let files = authority.issue(dir.path(), name, &["varve"], 2100);
        let config = format!(
            "rpc: {{tls: {{ca_file: {}, cert_file: {}, key_file: {}, server_name: varve}}}}\n",
            authority.file.display(),
            files.cert.display(),
            files.key.display()
        );
        Varve::new(BINARY, name, dir.path()).config(&config).bucket(&bucket)
    };
    let mut nodes = ["a", "b", "c"].map(|name| node(name, &trusted_ca));
    nodes.iter_mut().for_each(Varve::launch);
    nodes.iter_mut().for_each(Varve::wait_until_ready);
    let cluster_status = || http::get(&nodes[0].url("/api/v1/admin/cluster"), &[]).json();
    let has_three_nodes =
        |status: Value| status["data"]["nodes"].as_array().map_or(0, Vec::len) == 3;
    wait_for("three nodes have joined", WAIT_TIMEOUT, || {
        has_three_nodes(cluster_status()).then_some(())
    });
    wait_for("a replicated write succeeds", WAIT_TIMEOUT, || {
        let sample = series(&[("__name__", "up")], &[(SystemClock.now_ms(), 1.0)]);
        let sent = varve_tests::remote_write::send(&nodes[1].write_url(), "t", body(vec![sample]));
        (sent.status == 204).then_some(())
    });

    let mut untrusted = node("stranger", &other_ca);
    untrusted.launch();
    wait_for("the untrusted process fails to join", WAIT_TIMEOUT, || {
        untrusted.process().output().contains("not in the cluster yet").then_some(())
    });
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(http::get(&untrusted.url("/-/ready"), &[]).status, 503);
    assert!(has_three_nodes(cluster_status()));
}
