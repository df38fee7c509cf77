//! Tests of the rule file format and its Mimir extensions.

use varve_model::TenantId;
use varve_promql::parse::Options;

use super::format::RuleFile;
use super::{Group, GroupKey};
use crate::Config;

/// Compiles the first group of a file for the tenant `own`.
pub(crate) fn load(yaml: &str) -> Result<Group, String> {
    let config = RuleFile::parse(yaml.as_bytes())?.remove(0);
    let key = GroupKey::new(&TenantId::new("own").unwrap(), "f", &config.name);
    Group::new(key, &config, &Config::default(), &Options::all())
}

fn group_with(fields: &str) -> Result<Group, String> {
    load(&format!("namespace: exported\ngroups: [{{name: g, {fields}}}]"))
}

#[test]
fn names_and_labels_keep_their_text() {
    let yaml = "groups:\n- name: 1.10\n  labels: {on: off}\n  rules:\n  - {alert: NO, expr: 1}";
    let group = load(yaml).unwrap();
    assert_eq!([&group.key.name, &group.rules[0].name], ["1.10", "NO"]);
    assert_eq!(group.rules[0].labels["on"], "off");
}

#[test]
fn empty_and_zero_fields_count_as_unset() {
    let rule = "{record: a, expr: up, for: 0s, keep_firing_for: 0, annotations: , labels: }";
    let group = group_with(&format!("limit: , interval: , rules: [~, {rule}]")).unwrap();
    assert_eq!((group.rules.len(), group.limit, group.interval), (1, 0, 60_000));
    let error = group_with("rules: [{record: a, expr: up, for: 1s}]").unwrap_err();
    assert!(error.contains("invalid field 'for'"), "{error}");
}

#[test]
fn evaluation_delay_sets_the_query_offset() {
    for (fields, expected) in [
        ("evaluation_delay: 3m", Some(180_000)),
        ("evaluation_delay: 0s", Some(0)),
        ("evaluation_delay: 3m, query_offset: 180s", Some(180_000)),
        ("evaluation_delay: 0s, query_offset: 2m", Some(120_000)),
        ("evaluation_delay: 3m, query_offset: 2m", None),
    ] {
        assert_eq!(group_with(fields).ok().map(|group| group.offset), expected, "{fields}");
    }
}

#[test]
fn aligned_groups_are_evaluated_at_multiples_of_the_interval() {
    let group = group_with("interval: 1h, align_evaluation_time_on_interval: true").unwrap();
    assert_eq!(group.schedule.last(7_199_999), 3_600_000);
    assert_eq!(group.schedule.after(3_600_000), 7_200_000);
}

#[test]
fn source_tenants_are_validated_and_default_to_the_own_tenant() {
    for (tenants, expected) in [("", "own"), ("[]", "own"), ("[a]", "a"), ("[b, 007, b]", "007 b")]
    {
        let group = group_with(&format!("source_tenants: {tenants}")).unwrap();
        let sources: Vec<_> = group.sources.iter().map(TenantId::as_str).collect();
        assert_eq!(sources.join(" "), expected);
    }
    for tenants in ["a|b".to_owned(), ["a"; 1_001].join(",")] {
        let error = group_with(&format!("source_tenants: [{tenants}]")).unwrap_err();
        assert!(error.contains("source_tenants"), "{error}");
    }
}
