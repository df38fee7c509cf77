//! Runs the command line of the Helm chart's import Job, with the values from the guide.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use varve_testkit::blocks::sample_blocks;
use varve_testkit::dependency::{HELM, Program};
use varve_tests::certificates::Authority;
use varve_tests::guide::{merge, parse_yaml, yaml_example};
use varve_tests::http;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use crate::BINARY;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../charts/varve");
/// The time of the first of the sample block's 2,880 scrapes, which are a minute apart.
const BLOCK_START: i64 = 1_796_083_200_000;

/// Renders the object of one kind in a template. The pod's files and the bucket are moved to `dir`.
fn render(helm: &Program, dir: &Path, values: &Value, template: &str, kind: &str) -> Value {
    let file = dir.join("values.json");
    std::fs::write(&file, values.to_string()).expect("write the values");
    let mut command = helm.command();
    command.args(["template", "varve", CHART, "-s", template, "-f"]).arg(file);
    let output = command.output().expect("run Helm");
    assert!(output.status.success(), "{output:?}");
    let dir = dir.display();
    let text = String::from_utf8_lossy(&output.stdout)
        .replace("=/data\n", &format!("={dir}/scratch\n"))
        .replace("/etc/varve", &format!("{dir}/etc/varve"))
        .replace("s3://", &format!("file://{dir}/"));
    text.split("\n---\n").map(parse_yaml).find(|object| object["kind"] == kind).expect(kind)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Creates the directory at which the pod mounts the ConfigMap or Secret `name`.
fn mount<'a>(pod: &'a Value, name: &str) -> &'a Path {
    let volume = items(&pod["volumes"])
        .find(|v| v["configMap"]["name"] == name || v["secret"]["secretName"] == name)
        .expect(name);
    let mount = items(&pod["containers"][0]["volumeMounts"]).find(|m| m["name"] == volume["name"]);
    let path = Path::new(text(&mount.expect(name)["mountPath"]));
    std::fs::create_dir_all(path).expect("create a directory");
    path
}

fn run(pod: &Value) {
    let container = &pod["containers"][0];
    let args = items(&container["command"]).skip(1).chain(items(&container["args"])).map(text);
    let env =
        items(&container["env"]).filter_map(|v| Some((text(&v["name"]), v["value"].as_str()?)));
    let output = Command::new(BINARY).args(args).envs(env).output().expect("run the import");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn import_job_fills_the_gaps_of_a_cluster_with_tls() {
    let Some(helm) = HELM.require() else { return };
    let dir = tempfile::tempdir().expect("create a directory");
    let dir = dir.path();
    let block = sample_blocks().into_iter().find(|b| b.kind == "thanos-raw").expect("find a block");
    let secret = |key: &str| format!("/etc/varve-secrets/tls/{key}");
    let tls = json!({
        "ca_file": secret("ca.pem"), "cert_file": secret("node.pem"),
        "key_file": secret("node.key"), "server_name": "varve",
    });
    let mut values = json!({
        "bucket": {"url": "s3://metrics"},
        "access": {"secrets": ["tls"]},
        "config": {"rpc": {"tls": tls}, "catalog": {"max_staleness": 0}},
        "import": {"env": [{"name": "SOURCE", "value": block.path.parent()}]},
    });
    merge(&mut values, yaml_example("docs/operations/kubernetes.md", "objstoreSecret:"));
    let render_pod = |values: &Value| {
        render(helm, dir, values, "templates/import.yaml", "Job")["spec"]["template"]["spec"].take()
    };

    let pod = render_pod(&values);
    let config_map = render(helm, dir, &values, "templates/config.yaml", "ConfigMap");
    let config = text(&config_map["data"]["varve.yaml"]);
    std::fs::write(mount(&pod, "varve").join("varve.yaml"), config).expect("write the settings");
    let objstore = "type: FILESYSTEM\nconfig:\n  directory: $(SOURCE)\n";
    std::fs::write(mount(&pod, "thanos-objstore").join("objstore.yml"), objstore)
        .expect("write the objstore file");
    let certificates = mount(&pod, "tls");
    Authority::new(certificates, "ca").issue(certificates, "node", &["varve"], 2100);

    // Only the ingester has these scrapes of the other HA replica. An import that cannot connect to
    // the ingester stores them twice.
    let bucket = format!("file://{}/metrics", dir.display());
    let varve = Varve::new(BINARY, "varve", dir).bucket(&bucket).config(config).started();
    let labels = [("__name__", "node_load1"), ("cluster", "eu1"), ("instance", "web-1")];
    let live: Vec<_> = (2870..2880).map(|n| (BLOCK_START + n * 60_000 + 1000, 1.0)).collect();
    let response = send(&varve.write_url(), "anonymous", body(vec![series(&labels, &live)]));
    assert_eq!(response.status, 204, "{}", response.body);
    let count = || {
        let query = "sum(count_over_time(node_load1[3d]))";
        let params = [("query", query), ("time", "2026-12-03T00:00:00Z")];
        let mut response = http::get(&varve.url("/api/v1/query"), &params).json();
        response["data"]["result"][0]["value"][1].take()
    };

    run(&pod);
    assert_eq!(count(), "10");
    values["import"]["args"].as_array_mut().expect("find the flags").retain(|a| a != "--dry-run");
    let pod = render_pod(&values);
    for attempt in 1..=2 {
        run(&pod);
        assert_eq!(count(), "2880", "attempt {attempt}");
    }
}
