//! Generates `docs/reference/metrics.md`.
//!
//! `/metrics` omits labeled metrics that have no series yet, so the list comes from the source
//! code. A declaration is a string literal with the full metric name, followed by a literal with
//! the help text. For a labeled metric, the next `&["…"]` or `&CONSTANT` lists the labels. Every
//! metric that a running process exports must agree with its declaration.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use regex::Regex;
use varve_tests::http;
use varve_tests::varve::Varve;

use super::source::{production_code, string_literals};
use super::{assert_page, table_cell};
use crate::BINARY;

const INTRODUCTION: &str = "\
# Metrics

<!-- Generated from the source code by `make reference`. Do not edit. -->

Every Varve process serves its own metrics at `/metrics`, in the Prometheus text format. A process \
exports only the metrics of the components that it runs, plus the standard `process_*` metrics. A \
metric with labels appears once it has a value. The [runbooks](../operations/runbooks.md) describe \
the alerts that use these metrics.

| Metric | Type | Labels | Description |
|---|---|---|---|
";

/// A metric as declared in the source code.
struct Declaration {
    help: String,
    /// The first list of label names after the declaration in the source code. If this metric has
    /// no labels, the list belongs to a later metric.
    next_labels: Vec<String>,
}

/// A metric as exported by a running process.
struct Exported {
    kind: String,
    labels: BTreeSet<String>,
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("valid regex")
}

fn declarations() -> BTreeMap<String, Declaration> {
    let metric_name = regex("^varve_[a-z0-9_]+$");
    let label_list = regex(r#"&(\[\s*"[^\]]*\])|&([A-Z_]+)\b"#);
    let mut declarations = BTreeMap::new();
    for file in production_code().iter().filter(|file| file.text.contains("use prometheus")) {
        for pair in string_literals(&file.text).windows(2) {
            let (name, help) = (&pair[0], &pair[1]);
            if !metric_name.is_match(&name.text) {
                continue;
            }
            let list = label_list.captures(&file.text[help.end..]).and_then(|list| {
                if let Some(array) = list.get(1) {
                    return Some(array.as_str());
                }
                let (_, constant) = file.text.split_once(&format!("const {}:", &list[2]))?;
                constant.split_once('=')?.1.split(';').next()
            });
            let labels = string_literals(list.unwrap_or_default());
            let next_labels = labels.into_iter().map(|label| label.text).collect();
            declarations
                .insert(name.text.clone(), Declaration { help: help.text.clone(), next_labels });
        }
    }
    declarations
}

/// Starts a process with all roles and returns the `varve_*` metrics that it exports.
fn exported_metrics() -> BTreeMap<String, Exported> {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let varve = Varve::new(BINARY, "varve", dir.path()).started();
    let exposition = http::get(&varve.url("/metrics"), &[]).body;
    let label = regex(r#"(\w+)="(?:[^"\\]|\\.)*""#);
    let families = exposition.split("# TYPE ").skip(1).filter(|text| text.starts_with("varve_"));
    let parse = |family: &str| {
        let mut lines = family.lines();
        let (name, kind) = lines.next().and_then(|line| line.split_once(' ')).expect("a TYPE line");
        let labels = label.captures_iter(lines.next().unwrap_or_default());
        let labels = labels.map(|label| label[1].to_owned()).filter(|name| name != "le").collect();
        (name.to_owned(), Exported { kind: kind.to_owned(), labels })
    };
    families.map(parse).collect()
}

/// Infers the type of a labeled metric from the naming conventions.
fn conventional_type(name: &str) -> &'static str {
    if name.ends_with("_total") {
        "counter"
    } else if name.ends_with("_duration_seconds") {
        "histogram"
    } else {
        "gauge"
    }
}

#[test]
fn metrics_page_is_up_to_date() {
    let (declarations, exported) = (declarations(), exported_metrics());
    let undeclared: Vec<_> =
        exported.keys().filter(|name| !declarations.contains_key(*name)).collect();
    assert!(undeclared.is_empty(), "no declaration found in the source code: {undeclared:?}");

    let mut page = INTRODUCTION.to_owned();
    for (name, Declaration { help, next_labels }) in &declarations {
        // A metric without labels is always exported, so a metric that is missing from `/metrics`
        // must have labels.
        let (kind, labels) = match exported.get(name) {
            Some(metric) if metric.labels.is_empty() => (metric.kind.as_str(), &[][..]),
            metric => {
                assert!(!next_labels.is_empty(), "{name}: no label list found in the source code");
                if let Some(metric) = metric {
                    assert_eq!(metric.kind, conventional_type(name), "{name}");
                    let declared: BTreeSet<String> = next_labels.iter().cloned().collect();
                    assert_eq!(metric.labels, declared, "{name}");
                }
                (conventional_type(name), &next_labels[..])
            }
        };
        let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
        let (labels, help) = (labels.join(", "), table_cell(help));
        let _ = writeln!(page, "| `{name}` | {kind} | {labels} | {help} |");
    }
    assert_page("metrics.md", &page);
}
