//! Generates the definition `config` in the schema of the Helm chart's values.
//!
//! The definition is the last entry of `charts/varve/values.schema.json`. The rest of the file is
//! written by hand, and includes the definitions of scalar types such as `duration`.

use std::process::Command;

use serde_json::{Map, Value, json};

use super::configuration::{Setting, settings};
use super::{DEPRECATED_KEYS, assert_file, source};
use crate::BINARY;

const SCHEMA: &str = "charts/varve/values.schema.json";
/// The text that precedes the generated definition.
const START: &str = "\n    \"config\": ";
/// A key that resembles no setting, so that Varve lists all keys instead of suggesting one.
const UNKNOWN_KEY: &str = "zzzzzzzzzzzz";

fn reference(definition: &str) -> Value {
    json!({"$ref": format!("#/definitions/{definition}")})
}

/// Returns `T` if `rust_type` is `wrapper<T>`.
fn type_argument<'a>(rust_type: &'a str, wrapper: &str) -> Option<&'a str> {
    let (name, argument) = rust_type.strip_suffix('>')?.split_once('<')?;
    name.ends_with(wrapper).then_some(argument)
}

/// Returns the schema of a value at `path`. Null is always allowed, because a key without a value
/// is common in YAML, and because Helm uses null to remove a key.
fn value_schema(settings: &[Setting], path: &str, rust_type: &str) -> Value {
    if let Some(inner) = type_argument(rust_type, "Option") {
        return value_schema(settings, path, inner);
    }
    if let Some(element) = type_argument(rust_type, "Vec") {
        let items = value_schema(settings, &format!("{path}[]"), element);
        return json!({"type": ["array", "null"], "items": items});
    }
    if let Some((_, value)) = type_argument(rust_type, "Map").and_then(|t| t.split_once(", ")) {
        let values = value_schema(settings, &format!("{path}.*"), value);
        return json!({"type": ["object", "null"], "additionalProperties": values});
    }
    if let Some(mut section) = section_schema(settings, &format!("{path}.")) {
        // An entry of `rule_files` may also be a path.
        if rust_type == "RuleFiles" {
            section["type"] = json!(["object", "string", "null"]);
        }
        return section;
    }
    match rust_type.rsplit("::").next().unwrap_or(rust_type) {
        "LimitsPatch" => {
            reference("config/properties/limits/properties/inline/properties/defaults")
        }
        "bool" => reference("boolean"),
        "u8" | "u16" | "u32" | "u64" | "usize" | "i64" | "f64" => reference("number"),
        "HumanDuration" => reference("duration"),
        "ByteSize" => reference("size"),
        "String" | "PathBuf" => reference("text"),
        // Varve validates the values of other types, such as enums, when it starts.
        _ => json!({}),
    }
}

/// Returns the schema of the mapping whose keys have the paths `<prefix><key>`, if there are any.
fn section_schema(settings: &[Setting], prefix: &str) -> Option<Value> {
    let mut properties = Map::new();
    for Setting { path, rust_type, .. } in settings {
        if let Some(key) = path.strip_prefix(prefix).filter(|key| !key.contains('.')) {
            properties.insert(key.to_owned(), value_schema(settings, path, rust_type));
        }
    }
    if properties.is_empty() {
        return None;
    }
    for key in DEPRECATED_KEYS.iter().filter(|key| prefix.strip_suffix('.') == Some(key.section)) {
        properties.insert(key.old.to_owned(), json!({"deprecated": true}));
    }
    Some(
        json!({"type": ["object", "null"], "additionalProperties": false, "properties": properties}),
    )
}

/// Formats JSON with one line for each setting.
fn format_json(value: &Value, indent: usize) -> String {
    let Some(object) = value.as_object() else { return value.to_string().replace(',', ", ") };
    let entries: Vec<String> = object
        .iter()
        .map(|(key, value)| format!("{key:?}: {}", format_json(value, indent + 2)))
        .collect();
    if !object.values().any(Value::is_object) {
        return format!("{{{}}}", entries.join(", "));
    }
    let margin = " ".repeat(indent);
    format!("{{\n{margin}  {}\n{margin}}}", entries.join(&format!(",\n{margin}  ")))
}

fn config_schema() -> Value {
    section_schema(&settings(), "").expect("the configuration has keys")
}

#[test]
fn chart_schema_is_up_to_date() {
    let current = std::fs::read_to_string(source::root().join(SCHEMA)).expect("read the schema");
    let (manual, _) = current.rsplit_once(START).expect("find the generated definition");
    let mut schema = config_schema();
    schema["$comment"] = json!("Generated from the settings by `make reference`. Do not edit.");
    assert_file(SCHEMA, &format!("{manual}{START}{}\n  }}\n}}\n", format_json(&schema, 4)));
}

/// Asserts that each mapping in `schema` has the keys that Varve accepts there. `document` returns
/// a configuration that has its argument in the place of `schema`.
fn assert_keys_match(schema: &Value, document: &dyn Fn(Value) -> Value) {
    if let Some(items) = schema.get("items") {
        assert_keys_match(items, &|value| document(json!([value])));
    }
    let Some(properties) = schema["properties"].as_object() else { return };
    let config = document(json!({UNKNOWN_KEY: 1})).to_string();
    let file = tempfile::NamedTempFile::new().expect("create a temporary file");
    std::fs::write(&file, &config).expect("write the configuration");
    let mut command = Command::new(BINARY);
    command.env_clear().args(["config", "check", "--config-file"]).arg(file.path());
    let error = String::from_utf8(command.output().expect("run varve").stderr).expect("UTF-8");
    let list = error.split_once("expected one of: ").and_then(|(_, rest)| rest.split_once(')'));
    let mut accepted: Vec<&str> = list.expect(&error).0.split(", ").collect();
    accepted.sort_unstable();
    let current = properties.iter().filter(|(_, schema)| schema.get("deprecated").is_none());
    assert_eq!(current.map(|(key, _)| key).collect::<Vec<_>>(), accepted, "{config}");
    for (key, schema) in properties {
        assert_keys_match(schema, &|value| document(json!({key: value})));
    }
}

/// A key that the source scanner misses would make Helm reject a valid configuration.
#[test]
fn chart_schema_has_the_keys_that_varve_accepts() {
    assert_keys_match(&config_schema(), &|value| value);
}
