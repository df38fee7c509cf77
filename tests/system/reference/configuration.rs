//! Generates `docs/reference/configuration.md`.
//!
//! The keys and descriptions come from the fields and doc comments of the configuration structs.
//! The defaults come from the output of `varve config check`.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::process::Command;

use serde::Serialize;
use serde_json::Value;
use varve_distributor::{Limits, LimitsPatch};
use varve_runtime::config::{ByteSize, Conversion, parse};

use super::source::{File, production_code};
use super::{DEPRECATED_KEYS, assert_page, table_cell};
use crate::BINARY;

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated from the doc comments of the settings by `make reference`. Do not edit. -->

This page lists every key of the YAML configuration file (`--config-file`). \
[Flags and environment variables](cli.md) take precedence over the file. Unknown keys are rejected.

Run `varve config check` to validate the file and the rule, limits, auth and certificate files that \
it references. The command prints the effective configuration.

A dotted key on this page denotes nested YAML, and `[]` denotes the elements of a list:

```yaml
querier:
  timeout: 5m                           # querier.timeout
  reads: {max_memory_per_query: 2GiB}   # querier.reads.max_memory_per_query
```

| Value | Format |
|---|---|
| Duration | `100ms`, `90s`, `1h30m`, `15d`, `4w` or `1y`. Zero is `0`. |
| Size | A number of bytes, optionally with a unit: `1048576`, `64MiB`, `2GB` or `2Gi`. |
| Listen address | `10.0.0.7:9009`, `[::]:9009`, `localhost:9009`, or `:9009` for all IPv4 interfaces. |

Defaults marked with † [scale with the memory of the process](../operations/overload.md). The \
values shown are for 8GiB.
";

const DEPRECATED_INTRODUCTION: &str = "
## Deprecated keys

These keys were renamed. They still work in the configuration file and the limits file, and Varve \
logs a warning that names the replacement. Setting both a deprecated key and its replacement is an \
error.

| Deprecated key | Replacement | Value |
|---|---|---|
";

const TABLE_HEADER: &str = "| Key | Default | Description |\n|---|---|---|\n";

// Example YAML for the settings that are empty by default. Each list and optional section gets one
// element, so that the defaults of the element's fields can be read.
const AUTH_EXAMPLE: &str = "inline: {users: [{}], jwt: {}}";
const FEDERATION_EXAMPLE: &str = "clusters: [{label_value: '', url: ''}]";
const LIMITS_EXAMPLE: &str = "
blocked_queries: [{dashboard: ' '}]
retention_rules: [{series: up, keep: 1d}]
alertmanagers:
  - basic_auth: {}
    authorization: {}
    static_configs: [{}]
    dns_sd_configs: [{}]
    relabel_configs: [{target_label: ' '}]
    alert_relabel_configs: [{target_label: ' '}]
write_relabel_configs: [{target_label: ' '}]";
const RULER_EXAMPLE: &str = "
rule_files: [{path: ''}]
kubernetes: {prometheus_rules: [{}]}
alerting:
  alert_relabel_configs: [{target_label: ' '}]
  alertmanagers:
    - basic_auth: {}
      authorization: {}
      static_configs: [{}]
      dns_sd_configs: [{}]
      relabel_configs: [{target_label: ' '}]
      alert_relabel_configs: [{target_label: ' '}]";

/// The value of `ByteSize::memory_share(1)` in a process with 8 GiB of memory, in bytes.
const MEMORY_PART: u64 = 64 << 20;

/// A key of the configuration file.
pub(super) struct Setting {
    pub(super) path: String,
    pub(super) description: String,
    /// The type of the field, as written in the source code.
    pub(super) rust_type: String,
    /// Whether the value is a map with user-defined keys.
    pub(super) is_map: bool,
    /// The default as Markdown. Empty for a section.
    default: String,
    /// Whether the key is omitted from the page, because another list with the same element type
    /// already documents it.
    is_repeat: bool,
}

/// A struct that supports serde, as declared in the source code.
struct Struct {
    name: String,
    file: String,
    docs: String,
    fields: Vec<Field>,
}

struct Field {
    key: String,
    docs: String,
    rust_type: String,
    is_required: bool,
    /// The argument of `ByteSize::memory_share`, if the field's default is computed with that
    /// function.
    memory_parts: Option<u64>,
}

/// Extracts the serde structs of a file. Relies on rustfmt's layout of one item per line.
fn parse_structs(file: &File) -> Vec<Struct> {
    let memory_parts: BTreeMap<&str, u64> = file
        .text
        .lines()
        .filter_map(|line| line.trim().split_once(": ByteSize::memory_share("))
        .filter_map(|(name, parts)| Some((name, parts.split_once(')')?.0.parse().ok()?)))
        .collect();
    let mut structs = Vec::new();
    let (mut docs, mut attributes) = (String::new(), String::new());
    // The struct being parsed, and whether all of its fields have defaults.
    let mut current: Option<(Struct, bool)> = None;
    for line in file.text.lines().map(str::trim) {
        if let Some(doc) = line.strip_prefix("///") {
            docs.push_str(doc);
            continue;
        }
        if line.starts_with("#[") {
            attributes.push_str(line);
            continue;
        }
        let docs = std::mem::take(&mut docs).trim().to_owned();
        let attributes = std::mem::take(&mut attributes);
        let public = line.strip_prefix("pub(crate) ").or(line.strip_prefix("pub "));
        let Some((parent, has_defaults)) = &mut current else {
            // The `limits!` macro declares `LimitsPatch` with lines like `name: Type = default;`.
            let is_limits = line == "limits! {";
            let name = public.and_then(|line| line.strip_prefix("struct ")?.strip_suffix(" {"));
            let name = name.filter(|_| attributes.contains("erialize"));
            if let Some(name) = name.or(is_limits.then_some("LimitsPatch")) {
                let (name, file) = (name.to_owned(), file.path.clone());
                let has_defaults = is_limits || attributes.contains("default");
                current = Some((Struct { name, file, docs, fields: Vec::new() }, has_defaults));
            }
            continue;
        };
        if line == "}" {
            structs.extend(current.take().map(|(parsed, _)| parsed));
            continue;
        }
        let field = public.or((parent.name == "LimitsPatch").then_some(line));
        if let Some((name, rest)) = field.and_then(|field| field.split_once(": "))
            && !name.contains('$')
            && !attributes.contains("serde(skip)")
        {
            let renamed =
                attributes.split_once("rename = \"").and_then(|(_, r)| r.split('"').next());
            let rust_type = rest.split(" = ").next().unwrap_or(rest).trim_end_matches(',');
            parent.fields.push(Field {
                key: renamed.unwrap_or(name).to_owned(),
                docs,
                rust_type: rust_type.to_owned(),
                is_required: !*has_defaults
                    && !attributes.contains("default")
                    && !rust_type.starts_with("Option<"),
                memory_parts: memory_parts.get(name).copied(),
            });
        }
    }
    structs.retain(|parsed| !parsed.fields.is_empty());
    structs
}

/// Finds the struct that serializes to `value`, by comparing field names with the keys of `value`.
///
/// This approach works regardless of which crate declares the struct, and also for types that are
/// serialized through another struct. `rust_type` is used only if several structs match.
fn find_struct<'a>(structs: &'a [Struct], rust_type: &str, value: &Value) -> Option<&'a Struct> {
    let keys = value.as_object().filter(|keys| !keys.is_empty())?;
    let has_all_keys =
        |candidate: &&Struct| keys.keys().all(|key| candidate.fields.iter().any(|f| f.key == *key));
    let name = rust_type.trim_end_matches('>').rsplit(['<', ':']).next().unwrap_or(rust_type);
    structs.iter().filter(has_all_keys).min_by_key(|c| (c.name != name, c.fields.len()))
}

/// Collects the settings of a struct and of all structs below it.
struct Collector<'a> {
    structs: &'a [Struct],
    settings: Vec<Setting>,
    /// For each struct that is used as a list element, the configuration key under which it was
    /// first documented. The map is keyed by the struct's file and name.
    documented_elements: BTreeMap<(&'a str, &'a str), String>,
}

impl<'a> Collector<'a> {
    fn collect(&mut self, prefix: &str, parent: &'a Struct, values: &Value, is_repeat: bool) {
        for field in &parent.fields {
            let path = format!("{prefix}{}", field.key);
            let value = &values[&field.key];
            let is_list = field.rust_type.starts_with("Vec<");
            let example = if is_list { &value[0] } else { value };
            let is_map = example
                .as_object()
                .is_some_and(|o| o.is_empty() || field.rust_type.contains("Map<"));
            let child = find_struct(self.structs, &field.rust_type, example).filter(|_| !is_map);
            assert!(
                is_map || child.is_some() || !example.is_object(),
                "no struct found for {path}"
            );

            let mut description = field.docs.clone();
            if description.is_empty() {
                description = child.map(|child| child.docs.clone()).unwrap_or_default();
            }
            assert!(!description.is_empty(), "{path} has no doc comment in {}", parent.file);
            let mut repeats = false;
            if let Some(element) = child.filter(|_| is_list) {
                let id = (element.file.as_str(), element.name.as_str());
                let first_path = self.documented_elements.entry(id).or_insert_with(|| path.clone());
                repeats = *first_path != path;
                if repeats {
                    let _ = write!(description, " Elements have the same keys as `{first_path}`.");
                }
            }

            let is_optional = is_list || field.rust_type.starts_with("Option<");
            let default = match (child, field.memory_parts) {
                (Some(_), _) if is_optional => format_default(&Value::Null),
                (Some(_), _) => String::new(),
                (None, _) if field.is_required => "*required*".to_owned(),
                (None, Some(parts)) => format!("`{}` †", ByteSize(parts * MEMORY_PART)),
                (None, None) => format_default(value),
            };
            let prefix = format!("{path}{}.", if is_list { "[]" } else { "" });
            let rust_type = field.rust_type.clone();
            self.settings.push(Setting {
                path,
                description,
                rust_type,
                is_map,
                default,
                is_repeat,
            });
            if let Some(child) = child {
                self.collect(&prefix, child, example, is_repeat || repeats);
            }
        }
    }
}

fn format_default(value: &Value) -> String {
    let text = match value {
        Value::String(text) => text.trim().to_owned(),
        other => other.to_string().replace('"', "").replace(',', ", ").replace(':', ": "),
    };
    match text.as_str() {
        "" | "null" | "[]" | "{}" => "*empty*".to_owned(),
        _ => format!("`{text}`"),
    }
}

/// Returns the default configuration, with an example element in each list of structs.
fn defaults() -> Value {
    fn example<T: Default + Serialize + serde::de::DeserializeOwned>(yaml: &str) -> Value {
        serde_json::to_value(parse::<T>(yaml).expect(yaml)).expect("serialize the example")
    }
    let output = Command::new(BINARY).env_clear().args(["config", "check"]).output();
    let yaml = String::from_utf8(output.expect("run varve").stdout).expect("the output is UTF-8");
    let mut all: Value = parse(&yaml).expect("the output is YAML");
    all["auth"] = example::<varve_auth::Section>(AUTH_EXAMPLE);
    all["federation"] = example::<varve_federation::Config>(FEDERATION_EXAMPLE);
    all["ruler"] = example::<varve_ruler::Config>(RULER_EXAMPLE);
    let patch: LimitsPatch = parse(LIMITS_EXAMPLE).expect("the example is valid");
    let limits = Limits::default().with(&patch);
    all["limits"]["inline"]["defaults"] = serde_json::to_value(limits).expect("serialize limits");
    all
}

/// Returns all keys of the configuration file, including sections, in declaration order.
pub(super) fn settings() -> Vec<Setting> {
    let structs: Vec<Struct> = production_code().iter().flat_map(parse_structs).collect();
    let defaults = defaults();
    let root = find_struct(&structs, "Config", &defaults).expect("find the top-level struct");
    let mut collector =
        Collector { structs: &structs, settings: Vec::new(), documented_elements: BTreeMap::new() };
    collector.collect("", root, &defaults, false);
    collector.settings
}

#[test]
fn configuration_page_is_up_to_date() {
    let settings = settings();
    let mut page = format!("{INTRODUCTION}\n## Top-level keys\n\n{TABLE_HEADER}");
    for Setting { path, description, default, .. } in settings.iter().filter(|s| !s.is_repeat) {
        let _ = if default.is_empty() && !path.contains('.') {
            write!(page, "\n## {path}\n\n{description}\n\n{TABLE_HEADER}")
        } else {
            writeln!(page, "| `{path}` | {default} | {} |", table_cell(description))
        };
    }

    page.push_str(DEPRECATED_INTRODUCTION);
    for key in DEPRECATED_KEYS {
        let (old, new) =
            (format!("{}.{}", key.section, key.old), format!("{}.{}", key.section, key.new));
        let documented = new.replace("tenants.*", "defaults");
        assert!(settings.iter().any(|s| s.path == documented), "{new} is not a setting");
        let value = match key.conversion {
            Conversion::Unchanged => "Unchanged.".to_owned(),
            Conversion::AppendUnit(unit) => format!("Add the unit: `100` becomes `100{unit}`."),
            Conversion::BoolToNumber { if_true, if_false } => {
                format!("`true` becomes `{if_true}`, and `false` becomes `{if_false}`.")
            }
        };
        let _ = writeln!(page, "| `{old}` | `{new}` | {value} |");
    }
    assert_page("configuration.md", &page);
}
