//! The JSON schema of the configuration file, as schemars derives it from the settings types.
//!
//! The schema describes the serialized form of the settings. In that form, `required` lists all
//! keys of a section in declaration order, whereas `properties` is sorted by name.

use schemars::generate::SchemaSettings;
use serde_json::Value;
use varve_config::Config;
use varve_runtime::config::ByteSize;
use varve_runtime::memory::with_assumed_memory;

/// The memory for which the configuration reference shows the defaults.
pub(super) const REFERENCE_MEMORY: ByteSize = ByteSize(8 << 30);

/// Returns the schema, without references, and with the defaults of a process with `memory`.
pub(super) fn derive(memory: ByteSize) -> Value {
    let options = SchemaSettings::default().for_serialize().with(|s| s.inline_subschemas = true);
    let generator = options.into_generator();
    with_assumed_memory(memory, || generator.into_root_schema_for::<Config>()).to_value()
}

/// Returns the keys of a section with their schemas, in declaration order. Keys that are not always
/// serialized come last, because the schema does not record their position.
pub(super) fn keys(section: &Value) -> Vec<(&str, &Value)> {
    let required: Vec<_> =
        elements(&section["required"]).iter().filter_map(Value::as_str).collect();
    let all = section["properties"].as_object().into_iter().flatten();
    let optional = all.map(|(name, _)| name.as_str()).filter(|name| !required.contains(name));
    let names = required.iter().copied().chain(optional);
    names.map(|name| (name, &section["properties"][name])).collect()
}

/// Returns the values of an enumeration, without null. The result is empty for other types.
pub(super) fn enum_values(schema: &Value) -> Vec<&Value> {
    let variants = elements(&schema["oneOf"]).iter().chain(elements(&schema["anyOf"]));
    let values = elements(&schema["enum"]).iter().chain([&schema["const"]]);
    values.chain(variants.flat_map(enum_values)).filter(|value| !value.is_null()).collect()
}

/// Returns whether the schema allows values of a JSON type, such as `array`.
pub(super) fn has_type(schema: &Value, name: &str) -> bool {
    schema["type"] == name || elements(&schema["type"]).iter().any(|allowed| allowed == name)
}

fn elements(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
