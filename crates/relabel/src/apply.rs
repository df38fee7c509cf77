//! Applies relabeling rules to a label set.

use md5::{Digest, Md5};
use varve_model::{Labels, LabelsBuilder, expand};

use crate::{Action, Rule};

/// Applies `rules` in order and returns the new labels, or `None` if a rule drops the series.
///
/// Labels that start with `__` get no special treatment.
pub fn relabel(labels: &Labels, rules: &[Rule]) -> Option<Labels> {
    if rules.is_empty() {
        return Some(labels.clone());
    }
    let mut builder = labels.builder();
    let kept = rules.iter().all(|rule| apply(&mut builder, rule));
    kept.then(|| builder.build())
}

/// Applies one rule and returns whether the series is kept.
fn apply(labels: &mut LabelsBuilder, rule: &Rule) -> bool {
    let config = &rule.config;
    let values: Vec<&str> = config.source_labels.iter().map(|name| labels.get(name)).collect();
    let source = values.join(&config.separator);
    let target = &config.target_label;
    match config.action {
        Action::Keep => return rule.regex.is_match(source.as_bytes()),
        Action::Drop => return !rule.regex.is_match(source.as_bytes()),
        Action::KeepEqual => return labels.get(target) == source,
        Action::DropEqual => return labels.get(target) != source,
        Action::Replace => {
            if let Some(captures) = rule.regex.captures(source.as_bytes()) {
                let name = expand(target, &rule.regex, &captures);
                let value = expand(&config.replacement, &rule.regex, &captures);
                if !name.is_empty() {
                    labels.set(&name, &value);
                }
            }
        }
        Action::Lowercase => drop(labels.set(target, &source.to_lowercase())),
        Action::Uppercase => drop(labels.set(target, &source.to_uppercase())),
        Action::HashMod => {
            let digest = Md5::digest(source.as_bytes());
            let half = digest.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
            labels.set(target, &(half % config.modulus).to_string());
        }
        Action::LabelMap => {
            for (name, value) in &labels.build() {
                if let Some(captures) = rule.regex.captures(name.as_bytes()) {
                    labels.set(&expand(&config.replacement, &rule.regex, &captures), value);
                }
            }
        }
        Action::LabelDrop | Action::LabelKeep => {
            let drops = config.action == Action::LabelDrop;
            for (name, _) in &labels.build() {
                if rule.regex.is_match(name.as_bytes()) == drops {
                    labels.remove(name);
                }
            }
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(json: &str) -> Vec<Rule> {
        serde_json::from_str(json).expect("valid rules")
    }

    #[test]
    fn relabeling_matches_prometheus() {
        let labels = Labels::from_pairs([("a", "foo"), ("b", "bar"), ("c", "baz")]).unwrap();
        let cases = [
            (
                r#"[{"source_labels":["a"],"regex":"f(.*)","target_label":"d","replacement":"ch${1}-ch${1}"}]"#,
                Some(r#"{a="foo", b="bar", c="baz", d="choo-choo"}"#),
            ),
            (
                r#"[{"source_labels":["a","b"],"regex":"f(.*);(.*)r","target_label":"a","replacement":"b${1}${2}m"},
                 {"source_labels":["c","a"],"regex":"(b).*b(.*)ba(.*)","target_label":"d","replacement":"$1$2$2$3"}]"#,
                Some(r#"{a="boobam", b="bar", c="baz", d="boooom"}"#),
            ),
            (r#"[{"source_labels":["a"],"regex":".*o.*","action":"drop"}]"#, None),
            (
                r#"[{"source_labels":["a"],"regex":"no-match","action":"drop"}]"#,
                Some(r#"{a="foo", b="bar", c="baz"}"#),
            ),
            (r#"[{"source_labels":["a"],"regex":"f|o","action":"keep"}]"#, None),
            (r#"[{"source_labels":["a"],"target_label":"b","action":"keepequal"}]"#, None),
            (r#"[{"source_labels":["b"],"target_label":"b","action":"dropequal"}]"#, None),
            (
                r#"[{"source_labels":["c"],"target_label":"d","action":"hashmod","modulus":1000}]"#,
                Some(r#"{a="foo", b="bar", c="baz", d="976"}"#),
            ),
            (
                r#"[{"regex":"(b.*)","replacement":"bar_${1}","action":"labelmap"}]"#,
                Some(r#"{a="foo", b="bar", bar_b="bar", c="baz"}"#),
            ),
            (r#"[{"regex":"a|b","action":"labeldrop"}]"#, Some(r#"{c="baz"}"#)),
            (r#"[{"regex":"a|b","action":"labelkeep"}]"#, Some(r#"{a="foo", b="bar"}"#)),
            (
                r#"[{"source_labels":["a"],"target_label":"a","action":"uppercase"}]"#,
                Some(r#"{a="FOO", b="bar", c="baz"}"#),
            ),
            (r#"[{"target_label":"a","replacement":""}]"#, Some(r#"{b="bar", c="baz"}"#)),
        ];
        for (json, expected) in cases {
            let result = relabel(&labels, &rules(json)).map(|labels| labels.to_string());
            assert_eq!(result.as_deref(), expected, "{json}");
        }
    }

    #[test]
    fn constant_type_label_must_be_a_metric_type() {
        let is_valid = |replacement: &str| {
            let rule = serde_json::json!({"target_label": "__type__", "replacement": replacement});
            serde_json::from_value::<Rule>(rule).is_ok()
        };
        assert_eq!(["counter", "unknown", "", "gauge$1"].map(is_valid), [true; 4]);
        assert_eq!(["untyped", "Counter"].map(is_valid), [false; 2]);
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for json in [
            r#"{"action":"replace"}"#,
            r#"{"action":"hashmod","target_label":"a"}"#,
            r#"{"regex":"("}"#,
            r#"{"action":"other"}"#,
            r#"{"source_label":["a"]}"#,
        ] {
            assert!(serde_json::from_str::<Rule>(json).is_err(), "{json}");
        }
    }
}
