//! Who may do what, on encrypted connections: real senders with passwords, people who see one
//! cluster of several, certificates that are renewed, and processes without one.

use std::path::Path;
use std::time::Duration;

use reqwest::{Certificate, Client};
use serde_json::{Value, json};
use varve_runtime::{Clock, SystemClock};
use varve_tests::certificates::Authority;
use varve_tests::http::{self, Response};
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, series};
use varve_tests::scrape::Scraper;
use varve_tests::varve::Varve;

use crate::BINARY;

const SOON: Duration = Duration::from_secs(60);

/// Writes tokens, and a section `auth` whose users have them.
fn section(dir: &Path, users: &[(&str, &str)]) -> String {
    let user = |(name, rest): &(&str, &str)| {
        let path = dir.join(format!("{name}.token"));
        std::fs::write(&path, token(name)).expect("write a token");
        format!("  - {{name: {name}, token_file: {}, {rest}}}\n", path.display())
    };
    let users: String = users.iter().map(user).collect();
    format!("auth:\n  inline:\n    users:\n{}", users.replace("  - ", "    - "))
}

fn token(name: &str) -> String {
    format!("secret-of-{name}-0123456789")
}

fn get(varve: &Varve, user: &str, path: &str, params: &[(&str, &str)]) -> Response {
    http::send(http::client().get(varve.url(path)).bearer_auth(token(user)).query(params))
}

fn result(varve: &Varve, user: &str, query: &str) -> Vec<Value> {
    let answer = get(varve, user, "/api/v1/query", &[("query", query)]);
    assert_eq!(answer.status, 200, "{query}: {}", answer.body);
    answer.json()["data"]["result"].as_array().cloned().unwrap_or_default()
}

/// A Prometheus writes by https with a password; what it writes is of its cluster, whatever it
/// says. The certificate is renewed meanwhile.
#[test]
fn prometheus_writes_encrypted_with_a_password() {
    let dir = tempfile::tempdir().expect("make a folder");
    let [first, second] = ["first", "second"].map(|name| Authority::new(dir.path(), name));
    first.issue(dir.path(), "server", &["127.0.0.1"], 2100);
    let hash = bcrypt::hash("open sesame", 4).expect("hash");
    let web = format!(
        "tls_server_config: {{cert_file: server.pem, key_file: server.key}}\nbasic_auth_users: {{edge: {hash}}}\n"
    );
    std::fs::write(dir.path().join("web.yml"), web).expect("write the web configuration");
    let users = section(
        dir.path(),
        &[
            ("edge", "tenants: [a], allow: [write], labels: {cluster: eks-01}"),
            ("ann", "tenants: [a], allow: [read]"),
        ],
    );
    let web = dir.path().join("web.yml");
    let config = format!("server: {{web_config_file: {}}}\n{users}", web.display());
    let mut varve = Varve::new(BINARY, "varve", dir.path()).encrypted().config(&config).started();

    let sender = |password: &str| {
        format!(
            "{}\n    basic_auth: {{username: edge, password: {password}}}\n    tls_config: {{ca_file: {}}}\n    write_relabel_configs: [{{target_label: cluster, replacement: another}}]",
            varve.write_url(),
            first.file.display()
        )
    };
    let Some(mut prometheus) = Scraper::start(dir.path(), &[sender("open sesame")]) else { return };
    let clusters = wait_for("samples arrive", SOON, || {
        prometheus.must_run();
        let found = result(&varve, "ann", "count by (cluster) (up)");
        (!found.is_empty()).then_some(found)
    });
    assert_eq!(clusters.len(), 1);
    assert_eq!(clusters[0]["metric"], json!({"cluster": "eks-01"}));

    // Who asks with a password that is wrong, with none, or without encryption.
    let query = |client: &Client, url: &str| {
        http::send(client.get(url).query(&[("query", "up")]).basic_auth("edge", Some("sesame")))
    };
    let url = varve.url("/api/v1/query");
    assert_eq!(query(&http::client(), &url).status, 401);
    assert_eq!(http::get(&url, &[("query", "up")]).status, 401);
    assert_eq!(http::get(&url.replace("https", "http"), &[]).status, 0);
    assert_eq!(http::get(&varve.url("/"), &[]).status, 200);

    // A certificate of another authority comes in place of the first, without a restart.
    let trusts = |authority: &Authority| {
        let pem = std::fs::read(&authority.file).expect("read a certificate");
        let certificate = Certificate::from_pem(&pem).expect("a certificate");
        let builder = Client::builder().pool_max_idle_per_host(0).tls_certs_only([certificate]);
        builder.build().expect("build a client")
    };
    let ready = |client: &Client| http::send(client.get(varve.url("/-/ready"))).status;
    let clients = [&first, &second].map(trusts);
    assert_eq!(clients.each_ref().map(ready), [200, 0]);
    second.issue(dir.path(), "server", &["127.0.0.1"], 2100);
    wait_for("the new certificate is shown", SOON, || (ready(&clients[1]) == 200).then_some(()));
    assert_eq!(ready(&clients[0]), 0);
    // One that has expired is nothing that clients take.
    second.issue(dir.path(), "server", &["127.0.0.1"], 2021);
    wait_for("the old certificate is refused", SOON, || (ready(&clients[1]) == 0).then_some(()));
    varve.process().must_run();
}

/// Two clusters write into one tenant; somebody sees one of them.
#[test]
fn who_sees_one_cluster_finds_no_other() {
    let dir = tempfile::tempdir().expect("make a folder");
    let users = section(
        dir.path(),
        &[
            ("root", "tenants: ['*'], allow: [read, write, admin]"),
            ("ann", "tenants: [a], allow: [read], matchers: '{cluster=\"oak\"}'"),
        ],
    );
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&users).started();
    let now = SystemClock.now_ms();
    let one = |name: &str, cluster: &str| {
        let only = format!("only_{cluster}");
        let labels = [("__name__", name), ("cluster", cluster), ("job", &only), (&only, "x")];
        series(&labels, &[(now - 60_000, 1.0), (now, 2.0)])
    };
    let names = ["up", "target_info", "only_elm_metric"];
    let all = names.iter().flat_map(|name| {
        let clusters: &[&str] = if name.starts_with("only") { &["elm"] } else { &["oak", "elm"] };
        clusters.iter().map(|cluster| one(name, cluster))
    });
    let request = http::client()
        .post(varve.write_url())
        .bearer_auth(token("root"))
        .header("Content-Encoding", "snappy")
        .header("Content-Type", "application/x-protobuf")
        .header("X-Scope-OrgID", "a")
        .body(body(all.collect()));
    let written = http::send(request);
    assert_eq!(written.status, 204, "{}", written.body);

    let check = |path: &str, params: &[(&str, &str)], finds: bool| {
        let answer = get(&varve, "ann", path, params);
        assert_eq!(answer.status, 200, "{path} {params:?}: {}", answer.body);
        let found = ["oak", "elm"].map(|cluster| answer.body.contains(cluster));
        assert_eq!(found, [finds, false], "{path} {params:?}: {}", answer.body);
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
    for (query, finds) in queries {
        check("/api/v1/query", &[("query", query)], finds);
        let range = [
            ("query", query),
            ("start", &*(now / 1000 - 60).to_string()),
            ("end", &*(now / 1000).to_string()),
            ("step", "30"),
        ];
        check("/api/v1/query_range", &range, finds);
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
    wait_for("the error of a rule names series", Duration::from_secs(60), || {
        get(&varve, "root", "/tenant/a/api/v1/rules", &[]).body.contains("elm").then_some(())
    });
    check("/api/v1/rules", &[], false);
    assert!(!get(&varve, "ann", "/api/v1/senders", &[]).body.contains("elm"));
    assert_eq!(get(&varve, "ann", "/api/v1/query", &[("query", "info(up)")]).status / 100, 4);
    assert_eq!(result(&varve, "root", "up").len(), 0, "another tenant");
    let token = token("root");
    let status = std::process::Command::new(BINARY)
        .args(["cluster", "status", "--url", &varve.url(""), "--token", &token])
        .output()
        .expect("run varve");
    assert!(status.status.success(), "{}", String::from_utf8_lossy(&status.stderr));
    assert!(varve.cluster(&["status"]).is_err_and(|error| error.contains("Authorization")));
}

/// Processes that have certificates of one authority are a cluster; another one is not let in.
#[test]
fn processes_know_each_other_by_certificates() {
    let dir = tempfile::tempdir().expect("make a folder");
    let [own, other] = ["own", "other"].map(|name| Authority::new(dir.path(), name));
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
    let mut nodes = ["a", "b", "c"].map(|name| node(name, &own));
    nodes.iter_mut().for_each(Varve::launch);
    nodes.iter_mut().for_each(Varve::wait_until_ready);
    let answering = || http::get(&nodes[0].url("/api/v1/admin/cluster"), &[]).json();
    let three = |status: Value| status["data"]["nodes"].as_array().map_or(0, Vec::len) == 3;
    wait_for("three nodes are there", SOON, || three(answering()).then_some(()));
    wait_for("a write is on two disks", SOON, || {
        let sample = series(&[("__name__", "up")], &[(SystemClock.now_ms(), 1.0)]);
        let sent = varve_tests::remote_write::send(&nodes[1].write_url(), "t", body(vec![sample]));
        (sent.status == 204).then_some(())
    });

    let mut stranger = node("stranger", &other);
    stranger.launch();
    wait_for("it is not let in", SOON, || {
        stranger.process().output().contains("not in the cluster yet").then_some(())
    });
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(http::get(&stranger.url("/-/ready"), &[]).status, 503);
    assert!(three(answering()));
}
