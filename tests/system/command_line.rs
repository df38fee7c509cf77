//! Tests the argument forms and output formats that several commands share.

use std::path::Path;
use std::process::Command;

use serde_json::Value;
use varve_model::date::CivilTime;
use varve_model::shell::{operand, option};
use varve_runtime::{Clock, SystemClock};
use varve_tests::http;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

/// Runs a command in `dir`, asserts its exit code, and returns its standard output and error.
#[track_caller]
pub(crate) fn run(dir: &Path, args: &str, code: i32) -> [String; 2] {
    let output =
        Command::new(BINARY).args(args.split(' ')).current_dir(dir).output().expect("run varve");
    let texts =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert_eq!(output.status.code(), Some(code), "{args}: {texts:?}");
    texts
}

#[test]
fn config_check_takes_a_file_name_and_prints_one_line() {
    let temporary = tempfile::tempdir().expect("create a directory");
    let dir = temporary.path();
    std::fs::write(dir.join("good.yml"), "{}").expect("write the file");
    std::fs::write(dir.join("bad.yml"), "sever: {}").expect("write the file");
    let [output, _] = run(dir, "config check good.yml", 0);
    assert!(output.contains("good.yml is valid") && output.lines().count() == 1, "{output}");
    assert!(run(dir, "config check bad.yml", 1)[1].contains("sever"));
    assert!(run(dir, "config check good.yml --config-file bad.yml", 1)[1].contains("either"));

    let mut command = Command::new(BINARY);
    command.args(["config", "check", "good.yml"]).env("VARVE_CONFIG_FILE", "bad.yml");
    assert!(command.current_dir(dir).output().expect("run varve").status.success());
}

#[test]
fn config_check_warns_about_relabeling_that_can_merge_series() {
    let temporary = tempfile::tempdir().expect("create a directory");
    let rules = [
        ("{action: labeldrop, regex: pod}", true),
        ("{action: labelkeep, regex: '__name__|job'}", true),
        ("{target_label: id, replacement: ''}", true),
        ("{target_label: id}", true),
        ("{target_label: pod, replacement: all}", true),
        ("{source_labels: [path], regex: '(/users)/.*', target_label: path}", true),
        ("{source_labels: [pod], regex: a, action: drop}", false),
        ("{source_labels: [namespace], target_label: team}", false),
        ("{target_label: env, replacement: prod}", false),
        ("{action: labeldrop, regex: '__tmp.*'}", false),
    ];
    let limits = format!("{{write_relabel_configs: [{}]}}", rules.map(|(rule, _)| rule).join(","));
    let config = format!("limits: {{inline: {{defaults: {limits}, tenants: {{a: {limits}}}}}}}");
    std::fs::write(temporary.path().join("varve.yml"), config).expect("write the file");
    let [_, warnings] = run(temporary.path(), "config check varve.yml", 0);
    for (i, (rule, can_merge)) in rules.into_iter().enumerate() {
        for owner in ["the defaults", "tenant a"] {
            let is_named = warnings.contains(&format!("{owner}: write_relabel_configs[{i}]"));
            assert_eq!(is_named, can_merge, "{rule}: {warnings}");
        }
    }
}

#[test]
fn bucket_name_without_a_scheme_is_rejected() {
    let temporary = tempfile::tempdir().expect("create a directory");
    let dir = temporary.path();
    for (url, status) in [("acme", 1), ("acme/prefix", 1), ("./acme", 0), ("/acme", 0)] {
        let [_, error] = run(dir, &format!("config check --bucket-url {url}"), status);
        assert_eq!(error.contains(&format!("s3://{url}")), status == 1, "{url}: {error}");
    }
    for command in ["check", "ls", "rebuild-catalog"] {
        let [_, error] = run(dir, &format!("tools bucket {command} --bucket-url acme"), 1);
        assert!(error.contains("s3://acme") && !dir.join("acme").exists(), "{error}");
    }
    std::fs::create_dir(dir.join("acme")).expect("create the bucket");
    run(dir, "tools bucket check --bucket-url acme", 0);
}

#[test]
fn commands_accept_short_addresses_and_dates_and_print_json() {
    let temporary = tempfile::tempdir().expect("create a directory");
    let dir = temporary.path();
    let bucket = format!("file://{}/bucket", dir.display());
    let varve = Varve::new(BINARY, "varve", dir).bucket(&bucket);
    let varve = varve.config("server: {admin_api: true}").started();
    let (url, now) = (varve.url("").replace("http://", "--url "), SystemClock.now_ms());
    let sample = body(vec![series(&[("__name__", "up")], &[(now, 1.0)])]);
    assert_eq!(send(&varve.write_url(), "a", sample).status, 204);
    varve.ship();

    let midnight = (now / 86_400_000 - 3) * 86_400;
    let [start, end] = [midnight, midnight + 86_400].map(|s| CivilTime::from_unix(s).to_string());
    let rules = "groups: [{name: g, interval: 1h, query_offset: 0s, rules: [{record: r, expr: vector(1)}]}]";
    std::fs::write(dir.join("rules.yml"), rules).expect("write the rules");
    run(dir, &format!("rules backfill rules.yml --start {start:.10} --end {end:.10} {url}"), 0);
    let compact = start[..10].replace('-', "");
    for command in [format!("rules backfill rules.yml {url}"), "tools export out".to_owned()] {
        let [_, error] = run(dir, &format!("{command} --start {compact}"), 1);
        assert!(error.contains("not a plausible Unix timestamp"), "{error}");
    }
    for (route, name, value) in [
        ("rules/backfill?end=2000-01-01", "start", &*compact),
        ("senders/dismiss_gaps", "start", &compact),
        ("tenants/a/delete?confirm=a", "grace_period", "7"),
    ] {
        let response = http::post(&varve.url(&format!("/api/v1/admin/{route}")), &[(name, value)]);
        assert!(response.status == 400 && response.body.contains(name), "{}", response.body);
    }
    let query = format!("count_over_time(r[1d] @ {})", midnight + 86_400);
    let count = http::get(&varve.url("/api/v1/query"), &[("query", &query)]).json();
    assert_eq!(count["data"]["result"][0]["value"][1], "24");

    let json = |args: String| -> Value {
        serde_json::from_str(&run(dir, &format!("{args} --json"), 0)[0])
            .expect("the output is JSON")
    };
    let keys =
        |value: &Value| value.as_object().expect("an object").keys().cloned().collect::<Vec<_>>();
    for (command, route) in [
        ("cluster status", "cluster"),
        ("cluster nodes", "cluster/nodes"),
        ("cluster queries", "queries"),
        ("tenants list", "tenants"),
    ] {
        let response = http::get(&varve.url(&format!("/api/v1/admin/{route}")), &[]).json();
        assert_eq!(keys(&json(format!("{command} {url}"))), keys(&response["data"]), "{command}");
    }
    assert_eq!(json(format!("tenants show anonymous {url}"))["tenants"][0]["tenant"], "anonymous");
    let blocks = json(format!("tools bucket ls --bucket-url {bucket} --tenants a,anonymous"));
    assert!(blocks[0]["tenant"] == "a" && blocks[1]["block"]["id"].is_string(), "{blocks}");

    // A printed tenant name is not parsed as a flag.
    let command = format!("tools bucket ls --bucket-url {bucket} {}", option("--tenants", "-h"));
    assert!(run(dir, &command, 1)[1].contains("has no tenant -h"));
    let [shown, _] = run(dir, &format!("tenants show {url} --json {}", operand("-h")), 0);
    assert!(shown.contains("gracePeriodSeconds"), "{shown}");
}

#[test]
fn errors_contain_no_password_or_token() {
    let temporary = tempfile::tempdir().expect("create a directory");
    let (dir, import) = (temporary.path(), "tools import --bucket-url ./bucket --start 2026-01-01");
    for (command, url, expected) in [
        ("cluster status --url", "ann:sesame@127.0.0.1:1", "failed to reach"),
        ("tenants list --url", "http://ann:sesame@127.0.0.1:1", "failed to reach"),
        (import, "ann:sesame@127.0.0.1:1", "no such directory"),
        (import, "htps://ann:sesame@127.0.0.1:1", "scheme"),
        (import, "HTTP://ann:sesame@127.0.0.1:1", "error sending request"),
        (import, "http://localhost:1/sesame@127.0.0.1:1", "percent-encode"),
        (import, "http://127.0.0.1:1/?token=sesame", "no query"),
    ] {
        let output = run(dir, &format!("{command} {url}"), 1).concat();
        assert!(output.contains(expected) && !output.contains("sesame"), "{url}: {output}");
    }

    let file = "type: FILESYSTEM\nconfig:\n  directory: $(SECRET)\n";
    std::fs::write(dir.join("objstore.yml"), file).expect("write the file");
    let mut command = crate::tools(dir);
    command.args(["bucket", "check", "--objstore-config-file", "objstore.yml"]);
    let error = command.env("SECRET", "*sesame").output().expect("run varve").stderr;
    let error = String::from_utf8_lossy(&error);
    assert!(error.contains("$(SECRET)") && !error.contains("sesame"), "{error}");
}
