//! Converts the `spec` of a `PrometheusRule` object to rule groups.

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::rules::{GroupConfig, RuleFile};

/// Parses a `spec`, without validating its expressions and templates.
///
/// A `spec` has the format of a rule file, but the Prometheus Operator's schema also allows empty
/// durations, an integer as `expr`, and any capitalization of `partial_response_strategy`.
pub(super) fn parse(mut spec: Value) -> Result<Vec<GroupConfig>, String> {
    if spec.is_null() {
        return Ok(Vec::new());
    }
    for group in objects(spec.get_mut("groups")) {
        group.retain(|_, value| *value != "");
        if let Some(Value::String(strategy)) = group.get_mut("partial_response_strategy") {
            strategy.make_ascii_lowercase();
        }
        for rule in objects(group.get_mut("rules")) {
            rule.retain(|_, value| *value != "");
            if let Some(expr) = rule.get_mut("expr").filter(|expr| expr.is_number()) {
                *expr = Value::String(expr.to_string());
            }
        }
    }
    RuleFile::deserialize(spec).map_err(|e| e.to_string())?.into_groups("object")
}

fn objects(list: Option<&mut Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    list.and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn operator_notations_equal_their_rule_file_form() {
        let spec = json!({"groups": [{
            "name": "g", "interval": "", "limit": 5, "partial_response_strategy": "wArN",
            "rules": [{"alert": "A", "expr": 1, "for": "", "labels": {"removed": ""}},
                      {"record": "b", "expr": 1, "metadata": {"type": "gauge", "unit": ""}}],
        }]});
        let file = "groups: [{name: g, limit: 5, partial_response_strategy: warn, \
                    rules: [{alert: A, expr: '1', labels: {removed: ''}}, \
                    {record: b, expr: '1', metadata: {type: gauge}}]}]";
        assert_eq!(parse(spec).unwrap(), RuleFile::parse(file.as_bytes()).unwrap());
        assert_eq!(parse(Value::Null).unwrap(), []);
    }

    #[test]
    fn invalid_specs_are_rejected() {
        for (spec, expected) in [
            (json!({"groups": [{"name": "g"}, {"name": "g"}]}), "repeated"),
            (json!({"groups": [{"name": "g", "intervall": "1m"}]}), "intervall"),
            (json!({"groups": [{"name": "g", "interval": "1.5m"}]}), "invalid duration"),
            (json!({"groups": 1}), "invalid type"),
        ] {
            let error = parse(spec).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
