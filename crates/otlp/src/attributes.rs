//! Conversion of OpenTelemetry attributes to labels.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::Options;
use crate::message::messages::any_value::Value;
use crate::message::messages::{AnyValue, KeyValue};
use crate::names::label_name;
use crate::output::LABEL_OVERHEAD;

/// A map from label names to values.
pub(crate) type LabelMap = BTreeMap<String, String>;

/// Returns the number of bytes that count for a copy of `labels`.
pub(crate) fn labels_size(labels: &LabelMap) -> usize {
    labels.iter().map(|(name, value)| name.len() + value.len() + LABEL_OVERHEAD).sum()
}

/// Converts attributes to labels.
///
/// If several attributes translate to the same label name, their values are joined with `;` in the
/// order of their keys.
///
/// # Errors
/// Fails if an attribute key does not translate to a valid label name.
pub(crate) fn labels<'a>(
    attributes: impl IntoIterator<Item = &'a KeyValue>,
    options: &Options,
) -> Result<LabelMap, String> {
    let mut sorted: Vec<&KeyValue> = attributes.into_iter().collect();
    sorted.sort_by(|a, b| a.key.cmp(&b.key));
    let mut labels = LabelMap::new();
    for attribute in sorted {
        let value = text(attribute.value.as_ref());
        match labels.entry(label_name(&attribute.key, options)?) {
            Entry::Vacant(new) => drop(new.insert(value)),
            Entry::Occupied(mut joined) => {
                let existing = joined.get_mut();
                if !existing.is_empty() {
                    existing.push(';');
                }
                existing.push_str(&value);
            }
        }
    }
    Ok(labels)
}

/// Formats an attribute value as a label value. Arrays and maps are encoded as JSON, and bytes as
/// base64.
pub(crate) fn text(value: Option<&AnyValue>) -> String {
    match value.and_then(|value| value.value.as_ref()) {
        None => String::new(),
        Some(Value::StringValue(text)) => text.clone(),
        Some(Value::BytesValue(bytes)) => STANDARD.encode(bytes),
        Some(value) => json(Some(value)),
    }
}

/// Formats a value as JSON, the same way as Go.
fn json(value: Option<&Value>) -> String {
    let of = |value: &AnyValue| json(value.value.as_ref());
    match value {
        None => "null".to_owned(),
        Some(Value::StringValue(text)) => quoted(text),
        Some(Value::BytesValue(bytes)) => quoted(&STANDARD.encode(bytes)),
        Some(Value::BoolValue(on)) => on.to_string(),
        Some(Value::IntValue(number)) => number.to_string(),
        Some(Value::DoubleValue(number)) => number_text(*number),
        Some(Value::ArrayValue(list)) => {
            format!("[{}]", list.values.iter().map(of).collect::<Vec<_>>().join(","))
        }
        Some(Value::KvlistValue(map)) => {
            let of = |pair: &KeyValue| pair.value.as_ref().map_or("null".to_owned(), of);
            let sorted: BTreeMap<&str, String> =
                map.values.iter().map(|pair| (&*pair.key, of(pair))).collect();
            let pairs: Vec<_> =
                sorted.iter().map(|(key, value)| format!("{}:{value}", quoted(key))).collect();
            format!("{{{}}}", pairs.join(","))
        }
    }
}

fn quoted(text: &str) -> String {
    let json = serde_json::Value::from(text).to_string();
    json.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026")
}

/// Formats a float, using an exponent in the same cases as JavaScript.
fn number_text(number: f64) -> String {
    let size = number.abs();
    if size != 0.0 && !(1e-6..1e21).contains(&size) && number.is_finite() {
        let text = format!("{number:e}");
        return if size >= 1.0 { text.replace('e', "e+") } else { text };
    }
    number.to_string()
}
