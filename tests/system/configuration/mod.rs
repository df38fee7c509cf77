//! Tests for configuration loading, mostly through `varve config check`.

mod checks;
mod environment;
mod variables;

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use serde_json::{Value, json};
use varve_runtime::config::{ByteSize, parse, to_yaml};
use varve_runtime::{Clock, SystemClock};
use varve_tests::http;
use varve_tests::process::{Process, free_port, wait_for};
use varve_tests::remote_write::{body, send, series};

use crate::BINARY;

/// Runs `varve config check` on a file with the given content. Returns the effective configuration,
/// or the error output.
pub(crate) fn check(dir: &Path, yaml: &str, args: &[&str]) -> Result<String, String> {
    let output = run_check(dir, yaml, args, &[]);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn run_check(dir: &Path, yaml: &str, args: &[&str], env: &[(&str, &str)]) -> Output {
    let file = dir.join("varve.yaml");
    std::fs::write(&file, yaml).expect("write the configuration file");
    Command::new(BINARY)
        .args(["config", "check", "--print", "--config-file"])
        .arg(&file)
        .args(args)
        .envs(env.iter().copied())
        .output()
        .expect("run varve")
}

/// Returns the effective configuration for a valid file, flags and environment.
fn effective(yaml: &str, args: &[&str], env: &[(&str, &str)]) -> Value {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let output = run_check(dir.path(), yaml, args, env);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    parse(&String::from_utf8_lossy(&output.stdout)).expect("the output is YAML")
}

/// Starts a server with a configuration file and waits until it is ready on `http_port`.
fn start_server(dir: &Path, yaml: &str, args: &[&str], http_port: u16) -> Process {
    let file = dir.join("varve.yaml");
    std::fs::write(&file, yaml).expect("write the configuration file");
    let mut command = Command::new(BINARY);
    command.arg("--config-file").arg(&file).arg("--data-dir").arg(dir.join("data")).args(args);
    let mut process = Process::start("varve", dir, &mut command);
    wait_for("varve is ready", Duration::from_secs(60), || {
        process.assert_running();
        let response = http::get(&format!("http://127.0.0.1:{http_port}/-/ready"), &[]);
        (response.status == 200).then_some(())
    });
    process
}

#[test]
fn default_configuration_round_trips() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let printed = check(dir.path(), "{}\n", &[]).expect("the default is valid");
    assert_eq!(check(dir.path(), &printed, &[]).as_ref(), Ok(&printed));
}

#[test]
fn configuration_file_can_be_a_pipe() {
    let (reader, mut writer) = std::io::pipe().expect("create a pipe");
    writer.write_all(b"ruler: {concurrency: 3}").expect("write the configuration");
    drop(writer);
    let output = Command::new(BINARY)
        .args(["config", "check", "--print", "--config-file", "/dev/stdin"])
        .stdin(reader)
        .output()
        .expect("run varve");
    let config: Value =
        parse(&String::from_utf8_lossy(&output.stdout)).expect("the output is YAML");
    assert_eq!(config["ruler"]["concurrency"], "3");
}

#[test]
fn errors_name_the_setting() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    for (yaml, expected) in [
        ("sever: {}", "did you mean `server`"),
        ("server: {http_listn: 1}", "did you mean `server.http_listen`"),
        ("catalog: {fresh_ms: 100}", "unknown key `catalog.fresh_ms`"),
        ("cluster: {replication: 3}", "did you mean `cluster.replication_factor`"),
        ("roles: []", "roles"),
        ("auth: {inline: {users: [{name: a, matchers: }]}}", "matchers: expected a selector"),
        ("cluster: {store_gateways: ['a:1']}", "store_gateways"),
        (
            "querier: {features: [promql-duration-expression]}",
            "did you mean \"promql-duration-expr\"",
        ),
        ("limits: {inline: {defaults: {max_serie: 1}}}", "max_series"),
        (
            "ruler: {alerting: {alertmanagers: [{static_configs: [{targets: ['http://a:1']}]}]}}",
            "must be HOST:PORT",
        ),
    ] {
        let error = check(dir.path(), yaml, &[]).expect_err(yaml);
        assert!(error.contains(expected), "{yaml}: {error}");
    }
}

#[test]
fn misplaced_key_error_suggests_the_full_path() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    for (yaml, unknown, suggestion) in [
        ("retention: 1y", "retention", "limits.inline.defaults.retention"),
        ("retenton: 1y", "retenton", "limits.inline.defaults.retention"),
        ("compactor: {retention: 1y}", "compactor.retention", "limits.inline.defaults.retention"),
        ("auth: {users: []}", "auth.users", "auth.inline.users"),
        ("limits: {defaults: {}}", "limits.defaults", "limits.inline.defaults"),
        ("querier.timeout: 1m", "querier.timeout", "querier.timeout"),
        ("querier: {max_memory: 1Gi}", "querier.max_memory", "querier.reads.max_memory"),
        ("querier: {reads: {timeout: 1m}}", "querier.reads.timeout", "querier.timeout"),
        ("ruler: {for_each: cluster}", "ruler.for_each", "ruler.rule_files[].for_each"),
        (
            "ruler: {rule_files: [a, {path: b, foreach: c}]}",
            "ruler.rule_files[1].foreach",
            "ruler.rule_files[1].for_each",
        ),
        (
            "limits: {inline: {tenants: {a: {max_serie: 1}}}}",
            "limits.inline.tenants.a.max_serie",
            "limits.inline.tenants.a.max_series",
        ),
    ] {
        let error = check(dir.path(), yaml, &[]).expect_err(yaml);
        assert!(error.contains(&format!("unknown key `{unknown}`")), "{yaml}: {error}");
        assert!(error.contains(&format!("did you mean `{suggestion}`")), "{yaml}: {error}");
    }
}

#[test]
fn memory_is_divided_among_the_roles_of_the_process() {
    let bytes = |size: &Value| parse::<ByteSize>(size.as_str().expect("is a size")).expect("parse");
    let queries = |yaml, args| bytes(&effective(yaml, args, &[])["querier"]["reads"]["max_memory"]);
    let alone = queries("roles: [querier]", &[]);
    assert_eq!(queries("", &["--roles", "querier"]), alone);
    assert!(alone.0 > 2 * queries("", &[]).0);

    let series = |yaml| bytes(&effective(yaml, &[], &[])["ingester"]["max_series_memory"]);
    assert!(series("querier: {reads: {max_memory: 1MiB}}").0 > series("").0);
    // The alerts need this memory once, and the queues of the Alertmanagers need it three times.
    let [more, less] =
        ["ruler: {max_alert_memory: 1MiB}", "ruler: {max_alert_memory: 2MiB}"].map(series);
    assert_eq!(more.0 - less.0, 4 << 20);

    let dir = tempfile::tempdir().expect("create a temporary directory");
    for (yaml, warns) in [("", false), ("querier: {results_cache_size: 100TiB}", true)] {
        let output = run_check(dir.path(), yaml, &[], &[]);
        let log = String::from_utf8_lossy(&output.stderr);
        assert_eq!(log.contains("can run out of memory"), warns, "{yaml}: {log}");
    }
}

#[test]
fn sizes_accept_kubernetes_quantities() {
    let config = effective("store_gateway: {cache: {memory_size: 2Gi}}", &[], &[]);
    assert_eq!(config["store_gateway"]["cache"]["memory_size"], "2GiB");
}

#[test]
fn retention_flag_overrides_only_the_default_retention() {
    let yaml = "limits: {inline: {defaults: {retention: 1d}, tenants: {a: {retention: 2d}}}}";
    let from_flag = effective(yaml, &["--retention", "1y"], &[]);
    let expected = json!({"defaults": {"retention": "1y"}, "tenants": {"a": {"retention": "2d"}}});
    assert_eq!(from_flag["limits"]["inline"], expected);
    assert_eq!(effective(yaml, &[], &[("VARVE_RETENTION", "1y")]), from_flag);
}

#[test]
fn retention_flag_overrides_the_limits_file() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let limits = dir.path().join("limits.yaml");
    std::fs::write(&limits, "defaults: {retention: 1y}").expect("write the limits file");
    let port = free_port();
    let yaml = format!(
        "server: {{http_listen: '127.0.0.1:{port}', grpc_listen: '127.0.0.1:0'}}\n\
         limits: {{file: '{}'}}\n",
        limits.display()
    );
    let _server = start_server(dir.path(), &yaml, &["--retention", "3h"], port);
    let four_hours_ago = SystemClock.now_ms() - 4 * 3_600_000;
    let request = body(vec![series(&[("__name__", "up")], &[(four_hours_ago, 1.0)])]);
    let response = send(&format!("http://127.0.0.1:{port}/api/v1/write"), "a", request);
    assert!(response.status == 400 && response.body.contains("too_old"), "{response:?}");
}

#[test]
fn listen_addresses_accept_a_bare_port_and_a_host_name() {
    for (address, expected) in [(":9009", "0.0.0.0:9009"), ("localhost:9009", "localhost:9009")] {
        let yaml = format!(
            "server:\n  http_listen: {address}\n  grpc_listen: {address}\n\
             federation:\n  label: region\n  label_value: eu\n  store_api:\n    listen: {address}\n"
        );
        let from_file = effective(&yaml, &[], &[]);
        assert_eq!(from_file["federation"]["store_api"]["listen"], expected);
        let flags = ["--http-listen", address, "--grpc-listen", address];
        let env = [("VARVE_HTTP_LISTEN", address), ("VARVE_GRPC_LISTEN", address)];
        for config in [from_file, effective("{}", &flags, &[]), effective("{}", &[], &env)] {
            assert_eq!(config["server"]["http_listen"], expected);
            assert_eq!(config["server"]["grpc_listen"], expected);
        }
    }
}

#[test]
fn server_binds_a_bare_port_and_a_host_name() {
    for host in ["", "localhost"] {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let port = free_port();
        let (http, grpc) = (format!("{host}:{port}"), format!("{host}:0"));
        start_server(dir.path(), "{}", &["--http-listen", &http, "--grpc-listen", &grpc], port);
    }
}

/// An IPv6 listen address is accepted without brackets. A Kubernetes manifest builds the address by
/// appending the port to the pod's IP address, and cannot add brackets only for IPv6.
#[test]
fn ipv6_listen_address_needs_no_brackets() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let listen = |address| check(dir.path(), "{}", &["--grpc-listen", address]);
    for (address, expected) in
        [("10.0.0.7:9095", "10.0.0.7:9095"), ("fd00::7:9095", "[fd00::7]:9095")]
    {
        let printed: Value = parse(&listen(address).expect(address)).expect("YAML");
        assert_eq!(printed["server"]["grpc_listen"], expected);
    }
    assert!(listen("10.0.0.7").expect_err("the port is missing").contains("expected [host]:port"));
}

#[test]
fn secrets_are_masked() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let yaml = "bucket: {client: {options: {aws_secret_access_key: hush}}}";
    assert!(!check(dir.path(), yaml, &[]).expect("the configuration is valid").contains("hush"));
    let yaml = "ruler: {external_url: 'https://ann:hush@varve.example.org/a?token=hush'}";
    let printed = check(dir.path(), yaml, &[]).expect("the configuration is valid");
    let printed: Value = parse(&printed).expect("YAML");
    assert_eq!(printed["ruler"]["external_url"], "https://<secret>@varve.example.org/a?<secret>");
}

#[test]
fn passwords_in_inline_limits_are_not_shown_if_a_file_replaces_them() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let file = dir.path().join("limits.yaml");
    std::fs::write(&file, "defaults: {}").expect("write the limits file");
    let alertmanager = json!({"basic_auth": {"username": "ann", "password": "hush"}});
    let inline = json!({"defaults": {"alertmanagers": [alertmanager]}});
    let yaml = json!({"limits": {"file": file, "inline": inline}}).to_string();
    assert!(!check(dir.path(), &yaml, &[]).expect("the configuration is valid").contains("hush"));
}

#[test]
fn feature_flags_add_to_the_file() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let yaml = "querier: {features: [use-start-timestamps]}";
    let flags = [
        "--enable-feature=promql-experimental-functions, promql-delayed-name-removal",
        "--enable-feature=promql-binop-fill-modifiers",
    ];
    let printed = check(dir.path(), yaml, &flags).expect("all features exist");
    let plain: Vec<&str> = printed.lines().map(str::trim).collect();
    let expected = [
        "features:",
        "- promql-binop-fill-modifiers",
        "- promql-delayed-name-removal",
        "- promql-experimental-functions",
        "- use-start-timestamps",
    ];
    assert!(plain.windows(expected.len()).any(|lines| lines == expected), "{printed}");
    let error = check(dir.path(), yaml, &["--enable-feature=promql-fill-modifiers"]);
    let error = error.expect_err("unknown feature");
    assert!(error.contains("did you mean \"promql-binop-fill-modifiers\""), "{error}");
}

#[test]
fn check_rejects_invalid_log_filter() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let error = check(dir.path(), "", &["--log=debgu"]).expect_err("misspelled level");
    assert!(error.contains("log.filter: invalid log filter"), "{error}");
}

#[test]
fn helm_chart_uses_only_supported_flags_and_variables() {
    let template = include_str!("../../../charts/varve/templates/_pod.tpl");
    let lines = template.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words =
        lines.flat_map(|l| l.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_'));
    let used: Vec<&str> =
        words.filter(|word| word.starts_with("--") || word.starts_with("VARVE_")).collect();
    assert!(!used.is_empty());
    let output = Command::new(BINARY).args(["run", "--help"]).output().expect("run varve");
    let help = String::from_utf8_lossy(&output.stdout);
    for word in used {
        assert!(help.contains(word), "varve run does not support {word}");
    }
}

#[test]
fn helm_chart_examples_are_valid_configurations() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../charts/varve/examples");
    for name in ["varve.yaml", "varve-trial.yaml"] {
        let text = std::fs::read_to_string(examples.join(name)).expect("read an example");
        let values: Value = parse(&text).expect("the example is YAML");
        let mut settings = values["config"].as_object().cloned().unwrap_or_default();
        settings.insert("limits".into(), json!({"inline": values["limits"]}));
        let yaml = to_yaml(&settings).expect("serialize the settings");
        check(dir.path(), &yaml, &[]).unwrap_or_else(|error| panic!("{name}: {error}"));
    }
}

#[test]
fn referenced_files_are_validated() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let write = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).expect("write a file");
        dir.path().join(name).display().to_string()
    };
    let rules = "groups: [{name: g, rules: [{record: a, expr: up}, {record: b, expr: 'sum('}, {record: c, expr: 'x y'}]}]";
    let files = [
        write("rules.yml", rules),
        write("good.yml", "groups: [{name: g, rules: [{record: a, expr: up}]}]"),
        write("limits.yml", "defaults: {max_serie: 1}"),
        write("web.yml", "tls_server_config: {cert_file: none.crt, key_file: none.key}"),
        write("auth.yml", "users: [{name: a, tenant: b}]"),
        write("user", "user"),
    ];
    let [rules, good, limits, web, auth, _] = &files;
    let missing = dir.path().join("missing").display().to_string();
    let settings = |rules: &str, limits: &str, web: &str, auth: &str, password: &str| {
        let manager = json!({"basic_auth": {"username": "u", "password_file": password}});
        let yaml = json!({
            "limits": {"file": limits},
            "server": {"web_config_file": web},
            "auth": {"file": auth},
            "ruler": {"rule_files": [rules], "alerting": {"alertmanagers": [manager]}},
        });
        check(dir.path(), &to_yaml(&yaml).expect("serialize the settings"), &[])
    };
    let error = settings(rules, limits, web, auth, &missing).expect_err("all files are invalid");
    for (file, expected) in [
        (rules, "group \"g\", rule 2: \"b\": could not parse expression: 1:"),
        (rules, "group \"g\", rule 3: \"c\""),
        (limits, "max_serie"),
        (&dir.path().join("none.crt").display().to_string(), ""),
        (auth, "tenant"),
        (&missing, "No such file"),
    ] {
        let reported = error.lines().any(|line| line.contains(&**file) && line.contains(expected));
        assert!(reported, "{file} {expected}: {error}");
    }
    let [limits, web] = [write("limits.yml", "defaults: {}"), write("web.yml", "{}")];
    let auth = write("auth.yml", "users: [{name: a, tenants: [b]}]");
    settings(good, &limits, &web, &auth, &files[5]).expect("all files are valid");
}
