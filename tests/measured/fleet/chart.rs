//! Renders Varve's configuration with the Helm chart and its example values.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::{Value, json};
use varve_testkit::dependency::Program;
use varve_tests::guide::{merge, parse_yaml};

use super::rules::RuleFile;
use super::scale::{FAILOVER_MS, Scale};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../charts/varve");
/// The name of the bucket in the example values.
pub(super) const BUCKET: &str = "metrics";

/// The settings of a pod.
pub(super) struct Pod {
    /// The content of the configuration file.
    pub(super) config: String,
    pub(super) bucket_url: String,
}

/// Returns the values that the test adds to the example. A real-time run changes no interval.
pub(super) fn values(
    scale: Scale,
    rules: &[RuleFile],
    bucket: SocketAddr,
    alertmanager: SocketAddr,
) -> Value {
    let options = json!({"aws_endpoint": format!("http://{bucket}"), "allow_http": "true"});
    let alertmanager = json!({"static_configs": [{"targets": [alertmanager.to_string()]}]});
    let mut values = json!({"config": {
        "bucket": {"client": {"options": options}},
        "ruler": {"alerting": {"alertmanagers": [alertmanager]}},
    }});
    if scale != Scale::REAL_TIME {
        let (minute, five_minutes) = (scale.duration(1.0), scale.duration(5.0));
        // Alerts expire after four resend delays, which must also cover an unscaled failover.
        let resend_delay = format!("{}ms", scale.minutes(1.0) + FAILOVER_MS / 4);
        let ruler = json!({
            "evaluation_interval": minute, "query_offset": minute, "resend_delay": resend_delay,
            "sender_down_after": five_minutes,
        });
        let querier = json!({"lookback_delta": five_minutes});
        merge(&mut values["config"], json!({"ruler": ruler, "querier": querier}));
    }
    for file in rules {
        let mut entry = json!({"tenant": file.tenant, "groups": file.groups(scale)});
        if file.is_per_cluster {
            entry["forEach"] = "cluster".into();
        } else if scale.minutes(1.0) < FAILOVER_MS {
            // These groups do not wait for senders, so their offset must cover a failover.
            for group in entry["groups"].as_array_mut().into_iter().flatten() {
                group["query_offset"] = format!("{FAILOVER_MS}ms").into();
            }
        }
        values["rules"]["files"][file.name] = entry;
    }
    values
}

/// Renders the chart, and writes its ConfigMaps below `dir`, which replaces the pod's `/etc`.
pub(super) fn render(helm: &Program, dir: &Path, values: &Value) -> Pod {
    let values_file = dir.join("values.json");
    std::fs::write(&values_file, values.to_string()).expect("write the values");
    let template = |name: &str| {
        let mut command = helm.command();
        command.args(["template", "varve", CHART, "--show-only", &format!("templates/{name}")]);
        command.args(["-f", &format!("{CHART}/examples/varve.yaml"), "-f"]).arg(&values_file);
        let output = command.output().expect("run helm");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8_lossy(&output.stdout);
        parse_yaml(&text.replace("/etc/varve", &dir.join("varve").to_string_lossy()))
    };
    for (name, mount) in [("config.yaml", "varve"), ("rules.yaml", "varve-rules/files")] {
        std::fs::create_dir_all(dir.join(mount)).expect("create a directory");
        for (key, content) in template(name)["data"].as_object().expect("the ConfigMap has data") {
            let content = content.as_str().expect("the entry is text");
            std::fs::write(dir.join(mount).join(key), content).expect("write the entry");
        }
    }
    let stateful_set = template("statefulset.yaml");
    let args = stateful_set["spec"]["template"]["spec"]["containers"][0]["args"].as_array();
    let flag = |prefix: &str| {
        let value = args.into_iter().flatten().find_map(|arg| arg.as_str()?.strip_prefix(prefix));
        value.unwrap_or_else(|| panic!("the pod has no argument {prefix}"))
    };
    Pod {
        config: std::fs::read_to_string(flag("--config-file=")).expect("read the configuration"),
        bucket_url: flag("--bucket-url=").to_owned(),
    }
}
