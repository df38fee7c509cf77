//! Settings as a user writes them: what `varve config check` refuses, and what it
//! prints.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use varve_runtime::config::{parse, to_yaml};

use crate::BINARY;

/// Checks a file with these settings; gives what is in force, or the error.
fn check(dir: &Path, yaml: &str, args: &[&str]) -> Result<String, String> {
    let file = dir.join("varve.yaml");
    std::fs::write(&file, yaml).expect("write settings");
    let output = Command::new(BINARY)
        .args(["config", "check", "--config-file"])
        .arg(&file)
        .args(args)
        .output()
        .expect("run varve");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[test]
fn the_default_is_valid_and_survives_its_own_yaml() {
    let dir = tempfile::tempdir().expect("make a folder");
    let shown = check(dir.path(), "{}\n", &[]).expect("the default is valid");
    assert_eq!(check(dir.path(), &shown, &[]).as_ref(), Ok(&shown));
}

#[test]
fn refusals_name_the_setting() {
    let dir = tempfile::tempdir().expect("make a folder");
    for (yaml, expected) in [
        ("sever: {}", "did you mean `server`"),
        ("server: {http_listn: 1}", "did you mean `http_listen`"),
        ("roles: []", "roles"),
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

/// Kubernetes only appends the port to the address of a pod.
#[test]
fn addresses_of_pods_need_no_brackets() {
    let dir = tempfile::tempdir().expect("make a folder");
    let listen = |address| check(dir.path(), "{}", &["--grpc-listen", address]);
    for (address, listens) in
        [("10.0.0.7:9095", "10.0.0.7:9095"), ("fd00::7:9095", "[fd00::7]:9095")]
    {
        let shown: Value = parse(&listen(address).expect(address)).expect("YAML");
        assert_eq!(shown["server"]["grpc_listen"], listens);
    }
    assert!(listen("10.0.0.7").expect_err("has no port").contains("use an IP address and a port"));
}

#[test]
fn secrets_are_masked() {
    let dir = tempfile::tempdir().expect("make a folder");
    let yaml = "bucket: {client: {options: {aws_secret_access_key: hush}}}";
    assert!(!check(dir.path(), yaml, &[]).expect("is valid").contains("hush"));
}

#[test]
fn features_of_the_command_line_add_to_those_of_the_file() {
    let dir = tempfile::tempdir().expect("make a folder");
    let yaml = "querier: {features: [use-start-timestamps]}";
    let flags = [
        "--enable-feature=promql-experimental-functions, promql-delayed-name-removal",
        "--enable-feature=promql-binop-fill-modifiers",
    ];
    let shown = check(dir.path(), yaml, &flags).expect("all are known");
    let plain: Vec<&str> = shown.lines().map(str::trim).collect();
    let expected = [
        "features:",
        "- promql-binop-fill-modifiers",
        "- promql-delayed-name-removal",
        "- promql-experimental-functions",
        "- use-start-timestamps",
    ];
    assert!(plain.windows(expected.len()).any(|lines| lines == expected), "{shown}");
    let error = check(dir.path(), yaml, &["--enable-feature=promql-fill-modifiers"]);
    let error = error.expect_err("not known");
    assert!(error.contains("did you mean \"promql-binop-fill-modifiers\""), "{error}");
}

#[test]
fn the_helm_chart_uses_flags_and_variables_that_are_there() {
    let template = include_str!("../../charts/varve/templates/_pod.tpl");
    let lines = template.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words =
        lines.flat_map(|l| l.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_'));
    let used: Vec<&str> =
        words.filter(|word| word.starts_with("--") || word.starts_with("VARVE_")).collect();
    assert!(!used.is_empty());
    let output = Command::new(BINARY).args(["run", "--help"]).output().expect("run varve");
    let help = String::from_utf8_lossy(&output.stdout);
    for word in used {
        assert!(help.contains(word), "varve run knows no {word}");
    }
}

#[test]
fn the_helm_chart_s_examples_are_valid_settings() {
    let dir = tempfile::tempdir().expect("make a folder");
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../charts/varve/examples");
    for name in ["varve.yaml", "varve-trial.yaml"] {
        let text = std::fs::read_to_string(examples.join(name)).expect("read an example");
        let values: Value = parse(&text).expect("is YAML");
        let mut settings = values["config"].as_object().cloned().unwrap_or_default();
        settings.insert("limits".into(), json!({"inline": values["limits"]}));
        let yaml = to_yaml(&settings).expect("is YAML again");
        check(dir.path(), &yaml, &[]).unwrap_or_else(|error| panic!("{name}: {error}"));
    }
}

#[test]
fn files_that_are_named_are_read() {
    let dir = tempfile::tempdir().expect("make a folder");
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
        check(dir.path(), &to_yaml(&yaml).expect("is YAML"), &[])
    };
    let error = settings(rules, limits, web, auth, &missing).expect_err("all are wrong");
    for (file, place) in [
        (rules, "group \"g\", rule 2: \"b\": could not parse expression: 1:"),
        (rules, "group \"g\", rule 3: \"c\""),
        (limits, "max_serie"),
        (&dir.path().join("none.crt").display().to_string(), ""),
        (auth, "tenant"),
        (&missing, "No such file"),
    ] {
        let told = error.lines().any(|line| line.contains(&**file) && line.contains(place));
        assert!(told, "{file} {place}: {error}");
    }
    let [limits, web] = [write("limits.yml", "defaults: {}"), write("web.yml", "{}")];
    let auth = write("auth.yml", "users: [{name: a, tenants: [b]}]");
    settings(good, &limits, &web, &auth, &files[5]).expect("all are right");
}
