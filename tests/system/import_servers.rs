//! Tests an import by remote read from a server that requires TLS, a password and a tenant header.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use varve_runtime::{Clock, SystemClock};
use varve_testkit::blocks::sample_blocks;
use varve_tests::certificates::Authority;
use varve_tests::http;
use varve_tests::process::wait_for;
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
    let web = json!({
        "tls_server_config": {"cert_file": "server.pem", "key_file": "server.key"},
        "basic_auth_users": {"ann": bcrypt::hash("sesame", 4).expect("hash")},
    });
    std::fs::write(dir.join("web.yml"), web.to_string()).expect("write the web configuration");
    let config = json!({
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
fn changed_external_label_is_refused_only_for_the_same_server_and_tenant() {
    let (old, new) = (Fixture::new(), Fixture::new());
    for tenant in ["one", "two"] {
        old.import(&kind_dir(&sample_blocks(), "thanos-raw"), &["--tenant", tenant]);
    }
    let server = old.varve();
    let refuses = |path: &str, tenant: &str, zone: &str| {
        let header = format!("--source-header=X-Scope-OrgID: {tenant}");
        let label = format!("--external-label=zone={zone}");
        let flags = ["--start=2026-12-01T01:00:00Z", "--end=2026-12-01T03:00:00Z", &header, &label];
        let output = new.run("import", Path::new(&server.url(path)), &flags, "");
        assert_ne!(
            output.ok,
            output.text.contains("an earlier import has series"),
            "{}",
            output.text
        );
        !output.ok
    };
    assert!(!refuses("", "one", "a"));
    assert!(!refuses("", "one", "a"));
    assert!(!refuses("", "two", "b"));
    assert!(!refuses("/prometheus", "one", "c"));
    assert!(refuses("", "one", "d"));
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

/// Prometheus is the oracle: each tenant of the import must get the series that it has sent there.
#[test]
fn import_applies_the_relabeling_of_the_matching_remote_write_entry() {
    let (live, imported) = (Fixture::new(), Fixture::new());
    let varve = live.varve();
    let keep = |team| json!({"source_labels": ["team"], "regex": team, "action": "keep"});
    // Prometheus shows empty strings in another form than it reads them.
    let rules = json!([
        keep("shop"),
        {"source_labels": ["cluster", "team"], "separator": "", "target_label": "joined"},
        {"source_labels": ["absent"], "regex": "", "target_label": "secret", "replacement": ""},
        {"source_labels": ["team"], "regex": "", "action": "drop"},
    ]);
    let queue = json!({"batch_send_deadline": "50ms"});
    let config = json!({
        "global": {"external_labels": {"cluster": "eu"}},
        "remote_write": [
            {"url": varve.url("/tenant/shop/api/v1/write"), "write_relabel_configs": rules, "queue_config": queue},
            {"url": varve.write_url(), "name": "pay", "headers": {"X-Scope-OrgID": "pay"},
             "write_relabel_configs": [keep("pay")], "queue_config": queue},
        ],
    });
    let Some(server) = Prometheus::start("source", live.dir.path(), &config.to_string(), "") else {
        return;
    };
    let names = |varve: &Varve, tenant: &str| {
        Vec::from_iter(read(&varve.url(&format!("/tenant/{tenant}/api/v1/read"))).into_keys())
    };
    let start = format!("--start={}", SystemClock.now_ms() / 1000 - 60);
    wait_for("Prometheus sends to both tenants", Duration::from_secs(60), || {
        let sample = [(SystemClock.now_ms(), 1.0)];
        let of = |team| series(&[("__name__", "up"), ("secret", "s"), ("team", team)], &sample);
        send(&server.write_url(), "anonymous", body(vec![of("shop"), of("pay")]));
        ["shop", "pay"].iter().all(|tenant| !names(&varve, tenant).is_empty()).then_some(())
    });

    let url = server.url("");
    let source = Path::new(&url);
    let refusal = imported.refusals(source, &[&start]);
    assert!(refusal.contains("--remote-write pay or --ignore-remote-write"), "{refusal}");
    for flags in [
        &["--tenant=shop"][..],
        &["--tenant=pay"],
        &["--tenant=copy", "--remote-write=pay"],
        &["--tenant=all", "--ignore-remote-write"],
    ] {
        imported.import(source, &[flags, &[&start]].concat());
    }
    let result = imported.varve();
    for (tenant, expected) in [("shop", "shop"), ("pay", "pay"), ("copy", "pay")] {
        assert_eq!(names(&result, tenant), names(&varve, expected), "{tenant}");
    }
    assert_eq!(names(&result, "all").len(), 2);
}

#[test]
fn second_prometheus_with_the_same_external_labels_is_refused() {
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
        let output = fixture.run("import", Path::new(&server.url("")), &[&start], "");
        let outcome = (!output.ok, output.text.contains("from another source"));
        assert_eq!(outcome, (is_merged, is_merged), "{}", output.text);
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
