//! Reads configuration examples from the documentation, so that tests run them as users would.

use std::path::Path;

use serde_json::Value;

const PROMETHEUS_GUIDE: &str = "docs/send-data/prometheus.md";

/// The configuration of a Prometheus server, assembled from the examples in the guides.
pub struct SenderConfig {
    /// The content of `prometheus.yml`.
    pub file: Value,
    /// The comma-separated feature flags.
    pub features: String,
}

impl SenderConfig {
    /// Returns the basic remote write example.
    pub fn basic() -> Self {
        Self { file: yaml_example(PROMETHEUS_GUIDE, "external_labels"), features: String::new() }
    }

    /// Applies the steps that enable remote write 2.0.
    pub fn use_remote_write_2(&mut self) {
        merge(&mut self.file, yaml_example(PROMETHEUS_GUIDE, "protobuf_message"));
        let command = example(PROMETHEUS_GUIDE, "prometheus --");
        let flags = command.split_whitespace().filter_map(|w| w.strip_prefix("--enable-feature="));
        self.features = flags.collect::<Vec<_>>().join(",");
    }

    /// Applies the example for a server of an HA pair.
    pub fn use_ha_pair(&mut self) {
        merge(&mut self.file, yaml_example("docs/send-data/ha-pairs.md", "external_labels"));
    }

    /// Applies the example that selects a tenant, with `tenant` as its name.
    pub fn use_tenant(&mut self, tenant: &str) {
        merge(&mut self.file["remote_write"][0], yaml_example(PROMETHEUS_GUIDE, "headers:"));
        self.replace("/remote_write/0/headers/X-Scope-OrgID", tenant);
    }

    /// Replaces the example's address of Varve with `base_url`, such as `http://127.0.0.1:1234`.
    pub fn use_url(&mut self, base_url: &str) {
        let url = self.file["remote_write"][0]["url"].as_str().expect("the example has a URL");
        self.replace("/remote_write/0/url", &url.replace("http://varve:9009", base_url));
    }

    /// Replaces the value at a JSON pointer. Panics if the examples do not set that value.
    pub fn replace(&mut self, pointer: &str, value: &str) {
        let documented = self.file.pointer_mut(pointer);
        *documented.unwrap_or_else(|| panic!("the guides do not set {pointer}")) = value.into();
    }
}

/// Merges the mappings of `overlay` into `base`. All other values replace the values in `base`.
pub fn merge(base: &mut Value, overlay: Value) {
    match (base, overlay) {
        (Value::Object(base), Value::Object(overlay)) => {
            for (key, value) in overlay {
                merge(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (base, overlay) => *base = overlay,
    }
}

/// Parses a YAML document. Each scalar that is a valid boolean or number becomes one.
pub fn parse_yaml(text: &str) -> Value {
    fn resolve_scalars(value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(resolve_scalars),
            Value::Object(entries) => entries.values_mut().for_each(resolve_scalars),
            Value::String(text) => {
                if let Ok(scalar @ (Value::Bool(_) | Value::Number(_))) = text.parse() {
                    *value = scalar;
                }
            }
            _ => {}
        }
    }
    let mut value = varve_runtime::config::parse(text)
        .unwrap_or_else(|e| panic!("failed to parse YAML: {e}\n{text}"));
    resolve_scalars(&mut value);
    value
}

/// Returns the first YAML example in `page` that contains `marker`.
pub fn yaml_example(page: &str, marker: &str) -> Value {
    parse_yaml(&example(page, marker))
}

/// Returns the content of each code block in `page`.
pub fn examples(page: &str) -> Vec<String> {
    read(page).split("```").skip(1).step_by(2).map(without_language).collect()
}

fn read(page: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page);
    std::fs::read_to_string(path).unwrap_or_else(|e| panic!("failed to read {page}: {e}"))
}

/// Returns the first code block or code span in `page` that contains `marker`.
fn example(page: &str, marker: &str) -> String {
    let text = read(page);
    let code = text.split('`').skip(1).step_by(2).find(|code| code.contains(marker));
    let code = code.unwrap_or_else(|| panic!("{page} has no example that contains {marker:?}"));
    without_language(code)
}

/// Removes the first line of a code block, which names its language.
fn without_language(code: &str) -> String {
    code.split_once('\n').map_or(code, |(_, content)| content).to_owned()
}
