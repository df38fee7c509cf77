//! Generates `docs/reference/configuration.md` from the schema of the settings.
//!
//! A setting is basic if its field has the attribute `schemars(extend("x-basic" = true))`, and
//! advanced otherwise.

use std::fmt::Write;

use serde_json::Value;
use varve_runtime::config::ByteSize;

use super::schema::{self, REFERENCE_MEMORY, enum_values, has_type, keys};
use super::{assert_page, table_cell};

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated from the doc comments of the settings by `make reference`. Do not edit. -->

This page lists every key of the YAML configuration file (`--config-file`). \
[Flags and environment variables](cli.md) take precedence over the file. Unknown keys are rejected.

Run `varve config check` to validate the file and the rule, limits, auth and certificate files that \
it references. With `--print`, the command prints the effective configuration.

A dotted key on this page denotes nested YAML, and `[]` denotes the elements of a list:

```yaml
querier:
  timeout: 5m                           # querier.timeout
  reads: {max_memory_per_query: 2GiB}   # querier.reads.max_memory_per_query
```

| Value | Format |
|---|---|
| Duration | `100ms`, `90s`, `1h30m`, `15d`, `4w` or `1y`. Zero is `0`. |
| Size | `64MiB`, `2GB`, `1.5Gi`, `500B` or a number of bytes, such as `1048576`. A number that is implausibly small for its setting, such as `500`, needs a unit. |
| Listen address | `10.0.0.7:9009`, `[::]:9009`, `localhost:9009`, or `:9009` for all IPv4 interfaces. |

0 disables a timeout or a limit only if the description of the setting or of its section states \
this. Varve rejects 0 for settings with which it could not work.

Defaults marked with † [scale with the memory of the process](../operations/overload.md). The \
values shown are for 8GiB.
";

const BASIC_INTRODUCTION: &str = "
## Basic settings

Most installations need only these settings. All other settings are advanced, and their defaults \
suit most workloads. The later sections list both kinds.
";

const TABLE_HEADER: &str = "| Key | Default | Description |\n|---|---|---|\n";

/// A key of the configuration file.
pub(super) struct Setting {
    pub(super) path: String,
    pub(super) description: String,
    /// Whether the value is a map with user-defined keys.
    pub(super) is_map: bool,
    is_basic: bool,
    /// The default as Markdown. Empty for a section.
    default: String,
    /// Whether the key is omitted from the page, because another list with the same element type
    /// already documents it.
    is_repeat: bool,
}

/// Collects the settings of a section and of all sections below it.
#[derive(Default)]
struct Collector<'a> {
    settings: Vec<Setting>,
    /// The element schema and the path of each list of sections that is already documented.
    lists: Vec<(&'a Value, String)>,
}

impl<'a> Collector<'a> {
    fn collect(&mut self, prefix: &str, section: &'a Value, is_repeat: bool) {
        for (key, schema) in keys(section) {
            let path = format!("{prefix}{key}");
            let is_list = has_type(schema, "array");
            let element = if is_list { &schema["items"] } else { schema };
            let has_keys = element.get("properties").is_some();

            let mut description = describe(&path, schema, element);
            let mut repeats = false;
            if is_list && has_keys {
                if let Some((_, first)) = self.lists.iter().find(|(seen, _)| *seen == element) {
                    let _ = write!(description, " Elements have the same keys as `{first}`.");
                    repeats = true;
                } else {
                    self.lists.push((element, path.clone()));
                }
            }

            // A section's default may differ from the defaults of its type.
            let default = match section["default"].get(key).or(schema.get("default")) {
                Some(Value::Object(_)) if has_keys => String::new(),
                Some(default) => format_value(default),
                None if has_type(schema, "null") => format_value(&Value::Null),
                None => "*required*".to_owned(),
            };
            let prefix = format!("{path}{}.", if is_list { "[]" } else { "" });
            let is_map = schema["additionalProperties"].is_object();
            let is_basic = schema["x-basic"] == true;
            self.settings.push(Setting { path, description, is_map, is_basic, default, is_repeat });
            self.collect(&prefix, element, is_repeat || repeats);
        }
    }
}

/// Returns the doc comment of a setting on one line. Appends the values of an enumeration, unless
/// the comment names all of them.
fn describe(path: &str, schema: &Value, element: &Value) -> String {
    let comment = schema["description"].as_str();
    let text = comment.unwrap_or_else(|| panic!("{path} has no doc comment")).replace('\n', " ");
    let values: Vec<String> = enum_values(element).into_iter().map(format_value).collect();
    if values.iter().all(|value| text.contains(value)) {
        return text;
    }
    format!("{text} Valid values: {}.", values.join(", "))
}

fn format_value(value: &Value) -> String {
    let text = match value {
        Value::String(text) => text.clone(),
        other => other.to_string().replace('"', "").replace(',', ", ").replace(':', ": "),
    };
    match text.as_str() {
        "" | "null" | "[]" | "{}" => "*empty*".to_owned(),
        _ => format!("`{text}`"),
    }
}

fn settings_for(memory: ByteSize) -> Vec<Setting> {
    let schema = schema::derive(memory);
    let mut collector = Collector::default();
    collector.collect("", &schema, false);
    collector.settings
}

/// Returns all keys of the configuration file, including sections, in declaration order.
pub(super) fn settings() -> Vec<Setting> {
    let mut settings = settings_for(REFERENCE_MEMORY);
    for (setting, small) in settings.iter_mut().zip(settings_for(ByteSize(1 << 30))) {
        if setting.default != small.default {
            setting.default.push_str(" †");
        }
    }
    settings
}

fn table_row(Setting { path, default, description, .. }: &Setting) -> String {
    format!("| `{path}` | {default} | {} |\n", table_cell(description))
}

#[test]
fn configuration_page_is_up_to_date() {
    let mut settings = settings();
    settings.retain(|setting| !setting.is_repeat);
    let mut page = format!("{INTRODUCTION}{BASIC_INTRODUCTION}\n{TABLE_HEADER}");
    page.extend(settings.iter().filter(|setting| setting.is_basic).map(table_row));

    let _ = write!(page, "\n## Top-level keys\n\n{TABLE_HEADER}");
    for setting @ Setting { path, description, default, .. } in &settings {
        if default.is_empty() && !path.contains('.') {
            let _ = write!(page, "\n## {path}\n\n{description}\n\n{TABLE_HEADER}");
        } else {
            page.push_str(&table_row(setting));
        }
    }
    assert_page("configuration.md", &page);
}
