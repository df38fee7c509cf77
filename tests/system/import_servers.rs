//! Tests an import by remote read from a server that requires TLS, a password and a tenant header.

use std::path::Path;

use varve_runtime::{Clock, SystemClock};
use varve_testkit::blocks::sample_blocks;
use varve_tests::certificates::Authority;
use varve_tests::http;
use varve_tests::prometheus::Prometheus;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::import_export::{Fixture, kind_dir, read};

#[test]
fn killed_import_from_a_protected_server_resumes() {
    let (old, new) = (Fixture::new(), Fixture::new());
    let range = ["--start", "2026-12-01T01:00:00Z", "--end", "2026-12-01T07:00:00Z"];
    let blocks = kind_dir(&sample_blocks(), "thanos-raw");
    old.import(&blocks, &["--tenant", "team-a"]);
    new.import(&blocks, &[&range[..], &["--tenant", "from-blocks"]].concat());

    let dir = old.dir.path();
    let authority = Authority::new(dir, "ca");
    authority.issue(dir, "server", &["127.0.0.1"], 2100);
    let web = serde_json::json!({
        "tls_server_config": {"cert_file": "server.pem", "key_file": "server.key"},
        "basic_auth_users": {"ann": bcrypt::hash("sesame", 4).expect("hash")},
    });
    std::fs::write(dir.join("web.yml"), web.to_string()).expect("write the web configuration");
    let config = serde_json::json!({
        "server": {"web_config_file": dir.join("web.yml")},
        "auth": {"inline": {"users": [{"name": "ann", "tenants": ["*"], "allow": ["read", "admin"]}]}},
    });
    let server = Varve::new(BINARY, "old", dir).https().config(&config.to_string());
    let server = server.bucket(&dir.join("bucket").to_string_lossy()).started();

    let ca = format!("--source-ca-file={}", authority.file.display());
    let import = |password: &str, flags: &[&str], failpoints: &str| {
        let url = server.url("").replace("://", &format!("://ann:{password}@"));
        let common = ["--source-header", "X-Scope-OrgID: team-a", "--jobs=1"];
        let output =
            new.run("import", Path::new(&url), &[&range, &common[..], flags].concat(), failpoints);
        assert!(!output.text.contains(password), "{}", output.text);
        output
    };
    for (output, error) in
        [(import("sesame", &[], ""), "certificate"), (import("barley", &[&ca], ""), "401")]
    {
        assert!(!output.ok && output.text.contains(error), "{}", output.text);
    }
    assert!(!import("sesame", &[&ca], "catalog.after-manifest=exit").ok);
    let resumed = import("sesame", &[&ca], "");
    assert!(
        resumed.ok && resumed.text.contains("3 blocks; 1 already imported"),
        "{}",
        resumed.text
    );

    let varve = new.varve();
    let stored = read(&varve.url("/api/v1/read"));
    assert!(!stored.is_empty() && stored == read(&varve.url("/tenant/from-blocks/api/v1/read")));
}

#[test]
fn changed_external_label_is_reported_only_for_the_same_server_and_tenant() {
    let (old, new) = (Fixture::new(), Fixture::new());
    for tenant in ["one", "two"] {
        old.import(&kind_dir(&sample_blocks(), "thanos-raw"), &["--tenant", tenant]);
    }
    let server = old.varve();
    let warns = |path: &str, tenant: &str, zone: &str| {
        let header = format!("--source-header=X-Scope-OrgID: {tenant}");
        let label = format!("--external-label=zone={zone}");
        let flags = ["--start=2026-12-01T01:00:00Z", "--end=2026-12-01T03:00:00Z", &header, &label];
        new.import(Path::new(&server.url(path)), &flags).contains("an earlier import has series")
    };
    assert!(!warns("", "one", "a"));
    assert!(!warns("", "one", "a"));
    assert!(!warns("", "two", "b"));
    assert!(!warns("/prometheus", "one", "c"));
    assert!(warns("", "one", "d"));
}

#[test]
fn import_applies_the_relabeling_of_the_tenant() {
    let dir = tempfile::tempdir().expect("create a directory");
    let rules = "[{source_labels: [__name__], regex: secret, action: drop}, {regex: prometheus, action: labeldrop}]";
    let bucket = format!("bucket: {{url: '{}'}}\n", dir.path().join("destination").display());
    let config =
        format!("{bucket}limits: {{inline: {{defaults: {{write_relabel_configs: {rules}}}}}}}\n");
    let source = Varve::new(BINARY, "source", dir.path()).started();
    let varve = Varve::new(BINARY, "varve", dir.path()).config(&config).started();
    let end_s = SystemClock.now_ms() / 1000 - 60;
    let samples: Vec<_> = (0..40).rev().map(|age| ((end_s - 30 * age) * 1000, 1.0)).collect();
    for (server, samples) in [(&source, &samples[..]), (&varve, &samples[20..])] {
        let of = |name| series(&[("__name__", name), ("prometheus", "k8s")], samples);
        assert_eq!(
            send(&server.write_url(), "anonymous", body(vec![of("up"), of("secret")])).status,
            204
        );
    }

    let mut import = crate::tools(dir.path());
    import.args(["import", &source.url(""), "--config-file", "varve.yaml"]);
    let output = import.arg(format!("--start={}", end_s - 3600)).output().expect("run varve");
    assert!(output.status.success(), "{output:?}");
    let query = r#"count_over_time({__name__=~"up|secret"}[1h])"#;
    let result =
        &http::get(&varve.url("/api/v1/query"), &[("query", query)]).json()["data"]["result"];
    assert!(result[0]["value"][1] == "40" && result[1].is_null(), "{result}");
}

#[test]
fn plan_shows_the_external_labels_that_the_series_of_prometheus_get() {
    let fixture = Fixture::new();
    let config = "global: {external_labels: {cluster: eu, prometheus_replica: a}}";
    let Some(server) = Prometheus::start("source", fixture.dir.path(), config, "") else { return };
    let now = SystemClock.now_ms();
    let request = body(vec![series(&[("__name__", "up")], &[(now - 1000, 1.0)])]);
    assert_eq!(send(&server.write_url(), "anonymous", request).status, 204);
    let start = format!("--start={}", now / 1000 - 60);
    let flags = [&start, "--external-label=cluster=us", "--external-label=zone=z"];
    let output = fixture.import(Path::new(&server.url("")), &flags);
    assert!(output.contains(" {cluster=\"eu\", zone=\"z\"}\n"), "{output}");
    let stored = read(&fixture.varve().url("/api/v1/read"));
    assert_eq!(Vec::from_iter(stored.keys()), [r#"__name__="up",cluster="eu",zone="z","#]);
}

#[test]
fn second_prometheus_with_the_same_external_labels_causes_a_warning() {
    let (fixture, now) = (Fixture::new(), SystemClock.now_ms());
    let start = |(name, cluster): (&str, &str)| {
        let config = format!("global: {{external_labels: {{cluster: {cluster}}}}}");
        Prometheus::start(name, fixture.dir.path(), &config, "")
    };
    let servers = [("a", "eu"), ("b", "us"), ("c", "eu")].map(start);
    for (server, is_merged) in servers.iter().flatten().zip([false, false, true]) {
        let request = body(vec![series(&[("__name__", "up")], &[(now - 1000, 1.0)])]);
        assert_eq!(send(&server.write_url(), "anonymous", request).status, 204);
        let start = format!("--start={}", now / 1000 - 60);
        let output = fixture.import(Path::new(&server.url("")), &[&start]);
        assert_eq!(output.contains("from another source"), is_merged, "{output}");
    }
}

#[test]
fn repeated_match_imports_each_matching_series_once() {
    let (old, new) = (Fixture::new(), Fixture::new());
    let blocks = kind_dir(&sample_blocks(), "thanos-raw");
    let range = ["--start=2026-12-01T01:00:00Z", "--end=2026-12-01T02:00:00Z"];
    old.import(&blocks, &range);
    let server = old.varve();
    let selectors =
        ["--match=node_load1", "--match=http_requests_total", "--match={__name__=~'node_load.'}"];
    new.import(
        &blocks,
        &[&range[..], &["--match={__name__=~'node_load.|http_requests_total'}"]].concat(),
    );
    for (source, tenant) in [(&*blocks, "blocks"), (Path::new(&server.url("")), "server")] {
        let output = new.import(source, &[&range[..], &selectors, &["--tenant", tenant]].concat());
        assert!(!output.contains("repeat data"), "{output}");
    }
    let varve = new.varve();
    let [expected, blocks, server] = ["anonymous", "blocks", "server"]
        .map(|tenant| read(&varve.url(&format!("/tenant/{tenant}/api/v1/read"))));
    assert!(expected.len() > 1 && blocks == expected && server == expected);
}
