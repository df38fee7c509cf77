//! Generates the definition `config` in the schema of the Helm chart's values.
//!
//! The definition is the last entry of `charts/varve/values.schema.json`. The rest of the file is
//! written by hand, and includes the definitions of scalar types such as `duration`.
//!
//! The derived schema is too strict for values files. Every key is optional in them, a value may be
//! quoted or contain a variable, and Helm uses null to remove a key.

use serde_json::{Map, Value, json};
use varve_config::DEPRECATED_KEYS;

use super::schema::{self, REFERENCE_MEMORY, enum_values, has_type, keys};
use super::{assert_file, source};

const SCHEMA: &str = "charts/varve/values.schema.json";
/// The text that precedes the generated definition.
const START: &str = "\n    \"config\": ";

fn reference(definition: &str) -> Value {
    json!({"$ref": format!("#/definitions/{definition}")})
}

/// Converts the derived schema to the chart's schema.
#[derive(Default)]
struct Converter<'a> {
    /// The derived properties and the JSON pointer of each section that is already converted.
    sections: Vec<(&'a Value, String)>,
}

impl<'a> Converter<'a> {
    /// Converts the schema of the setting at `path`. The result is stored at `pointer`.
    fn convert(&mut self, schema: &'a Value, path: &str, pointer: &str) -> Value {
        if schema.get("properties").is_some() {
            self.convert_section(schema, path, pointer)
        } else if let Some(items) = schema.get("items") {
            let items = self.convert(items, &format!("{path}[]"), &format!("{pointer}/items"));
            json!({"type": ["array", "null"], "items": items})
        } else if let Some(values) = schema.get("additionalProperties") {
            let pointer = format!("{pointer}/additionalProperties");
            let values = self.convert(values, &format!("{path}.*"), &pointer);
            json!({"type": ["object", "null"], "additionalProperties": values})
        } else {
            convert_scalar(schema, path)
        }
    }

    fn convert_section(&mut self, schema: &'a Value, path: &str, pointer: &str) -> Value {
        let derived = &schema["properties"];
        if let Some((_, first)) = self.sections.iter().find(|(seen, _)| *seen == derived) {
            return reference(first);
        }
        self.sections.push((derived, pointer.to_owned()));

        let mut properties = Map::new();
        for (key, schema) in keys(schema) {
            let path = if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
            let value = self.convert(schema, &path, &format!("{pointer}/properties/{key}"));
            properties.insert(key.to_owned(), value);
        }
        for key in DEPRECATED_KEYS.iter().filter(|key| key.section == path) {
            properties.insert(key.old.to_owned(), json!({"deprecated": true}));
        }
        let types = ["object", "string", "null"].into_iter();
        let types: Vec<_> =
            types.filter(|&name| name == "null" || has_type(schema, name)).collect();
        json!({"type": types, "additionalProperties": false, "properties": properties})
    }
}

fn convert_scalar(schema: &Value, path: &str) -> Value {
    let mut values = enum_values(schema);
    if !values.is_empty() {
        let is_numeric = has_type(schema, "integer");
        values.push(&Value::Null);
        // Varve checks the values that it must first expand or parse.
        let unchecked = reference(if is_numeric { "quotedNumber" } else { "variable" });
        return json!({"if": unchecked, "else": {"enum": values}});
    }
    match schema["format"].as_str() {
        Some(unit @ ("duration" | "size")) => reference(unit),
        _ if has_type(schema, "boolean") => reference("boolean"),
        _ if has_type(schema, "integer") || has_type(schema, "number") => reference("number"),
        _ if has_type(schema, "string") => reference("text"),
        _ => panic!("{path} has an unsupported schema: {schema}"),
    }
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

#[test]
fn chart_schema_is_up_to_date() {
    let current = std::fs::read_to_string(source::root().join(SCHEMA)).expect("read the schema");
    let (manual, _) = current.rsplit_once(START).expect("find the generated definition");
    let derived = schema::derive(REFERENCE_MEMORY);
    let mut config = Converter::default().convert(&derived, "", "config");
    config["$comment"] = json!("Generated from the settings by `make reference`. Do not edit.");
    assert_file(SCHEMA, &format!("{manual}{START}{}\n  }}\n}}\n", format_json(&config, 4)));
}
