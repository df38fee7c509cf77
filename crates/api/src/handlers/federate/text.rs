//! The text exposition format, version 0.0.4.
//!
//! Modeled on `MetricFamilyToText` in Prometheus' `expfmt`.

use std::borrow::Cow;

use varve_promql::number::general;
use varve_promql::value::{InstantSample, Value};
use varve_wire::prompb::client::MetricType;

use super::convert::{classic, classic_count, labels};
use super::names::{Escaping, is_legacy_name};

/// Appends the `# TYPE` line of a family. The format has no type for gauge histograms.
pub(super) fn push_type(out: &mut String, name: &str, metric_type: MetricType) {
    out.push_str("# TYPE ");
    push_name(out, name);
    out.push_str(if metric_type == MetricType::Untyped { " untyped\n" } else { " histogram\n" });
}

/// Appends the lines of a sample. A histogram must have custom buckets.
pub(super) fn push(out: &mut String, escaping: Escaping, sample: &InstantSample) {
    let mut line = |suffix: &str, bound: Option<f64>, value: f64| {
        push_series(out, escaping, sample, (suffix, bound));
        out.push_str(&format!(" {} {}\n", number(value), sample.time_ms));
    };
    match &sample.value {
        Value::Float(v) => line("", None, *v),
        Value::Histogram(h) => {
            classic(h).into_iter().for_each(|(bound, sum)| line("_bucket", Some(bound), sum));
            line("_bucket", Some(f64::INFINITY), classic_count(h));
            line("_sum", None, h.sum);
            line("_count", None, classic_count(h));
        }
    }
}

/// Appends the name and labels. A name outside the legacy character set is quoted inside the
/// braces.
fn push_series(
    out: &mut String,
    escaping: Escaping,
    sample: &InstantSample,
    (suffix, bound): (&str, Option<f64>),
) {
    let name = escaping.apply(sample.labels.metric_name()) + suffix;
    let outside = is_legacy_name(&name);
    if !outside {
        out.push('{');
    }
    push_name(out, &name);
    let mut separator = if outside { '{' } else { ',' };
    let bound = bound.map(|bound| ("le", Cow::from(number(bound))));
    let labels = labels(&sample.labels).map(|(name, value)| (name, value.into()));
    for (name, value) in labels.chain(bound) {
        out.push(separator);
        push_name(out, &escaping.apply(name));
        out.push('=');
        push_quoted(out, &value);
        separator = ',';
    }
    out.push('}');
}

fn push_name(out: &mut String, name: &str) {
    if is_legacy_name(name) { out.push_str(name) } else { push_quoted(out, name) }
}

fn push_quoted(out: &mut String, text: &str) {
    out.push('"');
    for c in text.chars() {
        match c {
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '"' => out.push_str("\\\""),
            c => out.push(c),
        }
    }
    out.push('"');
}

fn number(v: f64) -> String {
    // Negative zero is written as 0.
    general(if v == 0.0 { 0.0 } else { v })
}
