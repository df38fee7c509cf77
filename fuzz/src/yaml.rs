//! Fuzz checks for YAML: settings, rule groups, and the text that Varve writes and reads again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use varve_bucket::BucketConfig;
use varve_promql::parse::Options;
use varve_runtime::config::{parse, parse_settings, to_yaml};

use crate::seed::{Seeds, with_selector};

pub(crate) const KEYWORDS: &str = r#"
    --- ... %YAML %TAG &a *a <<: ? |+ |2- >- !!str !!int !!float !!bool !!null !!binary !!merge
    ~ null yes off 0x1F 0o17 1_000 .inf .nan 1e3 \' \x41 \u2028 \N \U0001F600 ${A} é
    1y2w3d4h5m6s7ms 9223372036854775807 GiB limit: query_offset: evaluation_delay: source_tenants:
    keep_firing_for: partial_response_strategy: align_evaluation_time_on_interval: metadata:
"#;

const SETTINGS: u8 = 0;
const RULES: u8 = 1;
const STRING: u8 = 2;

const SETTINGS_SEED: &str = "\
ruler:
  evaluation_interval: 1m30s
  max_push_group_size: 64MiB
  concurrency: 0x10
  external_labels: &labels {region: 'eu', zone: \"a\\tb\"}
  rule_files: [a.yaml, {path: b.yaml, tenant: t}]
auth:
  inline:
    users:
    - name: a # A comment.
      allow: [read, write]
      labels: {<<: *labels, team: !!str 1}
otlp: {translation_strategy: NoTranslation, promote_scope_metadata: yes}
bucket: {max_retries: 3}
relabel:
- {source_labels: [a], regex: (.+), target_label: b, action: replace}
";

const RULES_SEED: &str = "\
groups:
- name: g
  interval: 30s
  labels: &labels {team: a}
  rules:
  - record: job:up:sum
    expr: sum by (job) (up)
    metadata: {type: gauge}
  - alert: Down
    expr: |
      job:up:sum == 0
    for: 5m
    labels: *labels
    annotations:
      summary: >-
        {{ $labels.job }} is down
";

/// Sections of the configuration that together have every type of value.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Sections {
    auth: varve_auth::Section,
    bucket: BucketConfig,
    otlp: varve_otlp::Options,
    relabel: Vec<varve_relabel::Rule>,
    ruler: varve_ruler::Config,
}

pub(crate) fn seeds() -> Seeds {
    parse::<Sections>(SETTINGS_SEED).expect("the settings seed is valid");
    assert_eq!(rule_errors(RULES_SEED.as_bytes()), [""; 0]);
    let utf16 = "\u{feff}groups: []".encode_utf16().flat_map(u16::to_le_bytes);
    vec![
        with_selector(SETTINGS, SETTINGS_SEED),
        with_selector(SETTINGS, "ruler: {evaluation_intervall: 1m}"),
        with_selector(RULES, RULES_SEED),
        with_selector(RULES, utf16.collect::<Vec<_>>()),
        with_selector(STRING, "sum(\n\tup\n) # a: b\n"),
    ]
}

/// Checks a document. The first input byte selects whether the rest is a settings file, a rule file
/// or a string to write.
pub(crate) fn document(bytes: &[u8]) {
    let [selector, input @ ..] = bytes else { return };
    match (selector % 3, str::from_utf8(input)) {
        (SETTINGS, Ok(text)) => check_settings(text),
        (RULES, _) => drop(rule_errors(input)),
        (STRING, Ok(text)) => check_string(text),
        _ => {}
    }
}

/// Checks that the printed form of valid settings is valid and has the same meaning.
fn check_settings(text: &str) {
    let _ = parse::<serde_json::Value>(text);
    let Ok(settings) = parse_settings::<Sections>(text, &[]) else { return };
    let printed = to_yaml(&settings.value).expect("valid settings can be printed");
    let parsed = parse::<Sections>(&printed).unwrap_or_else(|e| panic!("{e}: {printed:?}"));
    assert_eq!(to_yaml(&parsed).as_ref(), Ok(&printed));
}

/// Parses a rule file and compiles its groups, including their expressions and templates.
fn rule_errors(yaml: &[u8]) -> Vec<String> {
    let file = tempfile::NamedTempFile::new().expect("failed to create the rule file");
    std::fs::write(&file, yaml).expect("failed to write the rule file");
    let config = serde_json::from_value(serde_json::json!({"rule_files": [file.path()]}));
    let config = config.expect("valid ruler settings");
    varve_ruler::check(&config, &Options::all(), std::sync::Arc::new(|_, _| true))
}

/// Checks that a string keeps its value as a key, a value and a list item. The ruler stores uploaded
/// groups as YAML, so it would otherwise lose or change a rule.
fn check_string(text: &str) {
    let text = || text.to_owned();
    let value = (text(), vec![BTreeMap::from([(text(), text())])]);
    let value = BTreeMap::from([("rules".to_owned(), value)]);
    let printed = to_yaml(&value).expect("strings can be printed");
    assert_eq!(parse(&printed), Ok(value), "{printed:?}");
}
