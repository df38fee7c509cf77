//! Tests that compare template output with the output of Prometheus 3.16.

use std::cell::Cell;
use std::sync::Arc;

use serde_json::Value as Json;
use varve_model::{Counts, Error, Histogram, Labels, ResetHint, Span};
use varve_promql::value::{InstantSample, Value};

use crate::{Data, Template};

fn labels(text: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(text.iter().copied()).unwrap()
}

/// Returns fixed results for the queries that the test cases use.
fn fake_query(query: &str) -> Result<Vec<InstantSample>, String> {
    let sample = |pairs: &[(&str, &str)], value: f64| InstantSample {
        labels: labels(pairs),
        time_ms: 0,
        value: Value::Float(value),
    };
    let up = |instance: &str, job: &str, zone: &str, value| {
        let mut pairs = vec![("__name__", "up"), ("instance", instance), ("job", job)];
        pairs.extend([("zone", zone)].into_iter().filter(|(_, zone)| !zone.is_empty()));
        sample(&pairs, value)
    };
    let ups = vec![
        up("a:9090", "api", "9", 0.0),
        up("b:9090", "api", "10", 1.0),
        up("c:9090", "web", "", 1.0),
    ];
    let mem = |instance, value| sample(&[("__name__", "mem"), ("instance", instance)], value);
    let histogram = Histogram {
        schema: 0,
        zero_threshold: 0.0,
        sum: 4.5,
        reset_hint: ResetHint::Gauge,
        positive_spans: vec![Span { offset: 0, length: 2 }],
        negative_spans: vec![],
        custom_bounds: vec![],
        counts: Counts::Float { count: 3.0, zero: 0.0, positive: vec![1.0, 2.0], negative: vec![] },
    };
    Ok(match query {
        "up" => ups,
        "sort_desc(up)" => ups.into_iter().rev().collect(),
        "up{instance=\"b:9090\"}" => vec![ups[1].clone()],
        "sum(up)" | "1 + 1" => vec![sample(&[], 2.0)],
        "time()" => vec![sample(&[], 1_800_000_000.5)],
        "count_values(\"__value__\", up == 1)" => vec![sample(&[("__value__", "1")], 2.0)],
        "mem" => vec![mem("a:9090", 1_234_567_890.0), mem("b:9090", 0.25)],
        "hist" => {
            vec![InstantSample { value: Value::Histogram(Arc::new(histogram)), ..sample(&[], 0.0) }]
        }
        "nosuch" => vec![],
        _ => return Err("rule result is not a vector or scalar".to_owned()),
    })
}

fn expand(template: &str, series: &Labels, value: f64) -> Result<String, String> {
    expand_checked(template, series, value, &|| Ok(()))
}

fn expand_checked(
    template: &str,
    series: &Labels,
    value: f64,
    check: &dyn Fn() -> Result<(), Error>,
) -> Result<String, String> {
    let template = Template::parse(template).map_err(|e| e.to_string())?;
    let data = Data {
        labels: series,
        external_labels: &labels(&[("region", "eu")]),
        external_url: "http://prom.example:9090/sub",
        value: &Value::Float(value),
        now_ms: 1_800_000_000_500,
        query: &fake_query,
        check,
    };
    template.expand(&data).map_err(|e| e.to_string())
}

/// Each line of the file is a template and the output that Prometheus 3.16 produced for it.
#[test]
fn templates_expand_as_in_prometheus() {
    let cases = include_str!("../testdata/template-cases.jsonl");
    let mut mismatches = Vec::new();
    for line in cases.lines() {
        let case: Json = serde_json::from_str(line).unwrap();
        let text = |name: &str| case[name].as_str().unwrap_or_default().to_owned();
        let pairs = case["labels"].as_object().unwrap();
        let pairs = pairs.iter().map(|(name, value)| (name.as_str(), value.as_str().unwrap()));
        let value = match &case["value"] {
            Json::String(text) => text.parse().unwrap(),
            number => number.as_f64().unwrap(),
        };
        let output = expand(&text("template"), &Labels::from_pairs(pairs).unwrap(), value);
        let as_expected = match (&output, text("error").is_empty()) {
            (Ok(output), true) => *output == text("output"),
            (Err(_), false) => true,
            _ => false,
        };
        if !as_expected {
            mismatches.push(format!(
                "{} -> {output:?}, not {}{}",
                text("template"),
                text("output"),
                text("error")
            ));
        }
    }
    assert!(
        mismatches.is_empty(),
        "{} of {}:\n{}",
        mismatches.len(),
        cases.lines().count(),
        mismatches.join("\n")
    );
}

#[test]
fn common_alert_templates_expand() {
    let series = labels(&[("instance", "web-1:9100"), ("job", "node"), ("namespace", "shop")]);
    let cases = [
        (
            "Pod {{ $labels.namespace }}/{{ $labels.pod }} is crash looping ({{ printf \"%.2f\" $value }} / 10 minutes).",
            "Pod shop/ is crash looping (0.97 / 10 minutes).",
        ),
        (
            "{{ if gt $value 0.5 }}{{ $value | humanizePercentage }} of {{ $labels.job }}{{ else }}fine{{ end }}",
            "96.8% of node",
        ),
        (
            "{{ range query \"up\" }}{{ if .Value }}{{ continue }}{{ end }}{{ .Labels.instance }}{{ end }}",
            "a:9090",
        ),
        ("{{- /* nothing */ -}} x {{- \"y\" }}", "xy"),
        (
            "{{ with $x := 5 }}{{ $x }}{{ end }}{{ $y := 1 }}{{ range 3 }}{{ $y = . }}{{ end }}{{ $y }}",
            "52",
        ),
    ];
    for (template, expected) in cases {
        assert_eq!(expand(template, &series, 0.968).as_deref(), Ok(expected), "{template}");
    }
}

#[test]
fn rounded_duration_saturates_as_in_go() {
    for sign in ["", "-"] {
        let template = format!("{{{{ ((toDuration {sign}1e10).Round 1000000000).Milliseconds }}}}");
        assert_eq!(expand(&template, &labels(&[]), 0.0), Ok(format!("{sign}9223372036854")));
    }
}

#[test]
fn execution_time_and_memory_are_bounded() {
    let series = labels(&[]);
    let cases = [
        "{{ range 10000000000 }}{{ end }}".to_owned(),
        "{{ range 1000000 }}{{ printf \"%999d\" 1 }}{{ end }}".to_owned(),
        "{{ define \"x\" }}{{ template \"x\" }}{{ end }}{{ template \"x\" }}".to_owned(),
        "{{ ".to_owned() + &"(".repeat(100_000),
        "{{ if true }}".repeat(100_000),
        "{{ if true }}{{ else if true }}".repeat(50_000),
    ];
    for template in cases {
        assert!(expand(&template, &series, 1.0).is_err(), "{}", &template[..30]);
    }
}

#[test]
fn failed_check_stops_loops_and_searches() {
    let series = labels(&[("wide", &"a".repeat(100_000)), ("short", &"a".repeat(200))]);
    for template in [
        "{{ range 200 }}{{ . }}{{ end }}",
        "{{ match `a.{500}b` $labels.wide }}",
        "{{ reReplaceAll `a.{500}b` `` $labels.wide }}",
        "{{ reReplaceAll `.*b|a` `` $labels.short }}",
    ] {
        let checks = Cell::new(0);
        let check = || match checks.replace(checks.get() + 1) {
            ..100 => Ok(()),
            _ => Err(Error::execution("stopped")),
        };
        let error = expand_checked(template, &series, 1.0, &check).unwrap_err();
        assert!(error.ends_with("stopped") && checks.get() == 101, "{template}: {error}");
    }
}

#[test]
fn else_branches_do_not_count_as_nesting() {
    for (keyword, body, expected) in [("if", "{{ $n }}", "998"), ("with", "{{ . }}", "true")] {
        let branch = |i| format!("{{{{ else {keyword} eq $n {i} }}}}{body}");
        let branches = String::from_iter((0..1000).map(branch));
        let template = format!(
            "{{{{ $n := 998 }}}}{{{{ {keyword} false }}}}{branches}{{{{ else }}}}none{{{{ end }}}}"
        );
        assert_eq!(expand(&template, &Labels::empty(), 1.0).as_deref(), Ok(expected));
    }
}

#[test]
fn intermediate_values_are_bounded() {
    let series = labels(&[("wide", &"w".repeat(600_000))]);
    for (template, expected) in [
        ("{{ $x := print $labels.wide $labels.wide }}", "the result exceeds"),
        ("{{ $x := reReplaceAll \"w\" \"abc\" $labels.wide }}", "the result exceeds"),
        ("{{ $x := print . . . . . . . . }}", "the values exceed"),
        ("{{ range 200 }}{{ $x := $labels.wide }}{{ end }}", "total size of values"),
        ("{{ range 11000 }}{{ $x := query \"up\" }}{{ end }}", "number of steps"),
    ] {
        let error = expand(template, &series, 1.0).unwrap_err();
        assert!(error.contains(expected), "{template}: {error}");
    }
    let shared = "{{ $all := $labels }}{{ range 1000 }}{{ if eq . 0 }}{{ len $all }}{{ end }}{{ $x := len $all }}{{ end }}";
    assert_eq!(expand(shared, &series, 1.0).as_deref(), Ok("1"));
}
