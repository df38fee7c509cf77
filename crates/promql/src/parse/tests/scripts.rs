//! Tests that every query and series in Prometheus' conformance scripts can be parsed, and that
//! each printed query parses back to the same query.

use super::super::{Options, parse_expr, parse_series_desc};

/// Returns the non-comment lines of all conformance scripts, or `None` if the scripts are
/// unavailable.
fn lines() -> Option<Vec<String>> {
    let dir = varve_testkit::conformance::promql_scripts_dir()?;
    let mut lines = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|e| e == "test") {
            let text = std::fs::read_to_string(path).unwrap();
            lines.extend(text.lines().map(|l| l.trim().to_owned()));
        }
    }
    lines.retain(|l| !l.starts_with('#'));
    Some(lines)
}

/// Returns the query in an `eval` line.
fn query(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("eval")?;
    let (_, rest) = rest.split_once(' ')?;
    let words = |rest: &str, n: usize| {
        let mut rest = rest.trim_start().to_owned();
        for _ in 0..n {
            rest = rest.split_once(char::is_whitespace)?.1.trim_start().to_owned();
        }
        Some(rest.len())
    };
    let range = line.contains(" range from ") && !line.contains("instant at");
    let left = words(rest, if range { 7 } else { 3 })?;
    Some(&line[line.len() - left..])
}

#[test]
fn conformance_queries_parse_and_round_trip() {
    let Some(lines) = lines() else { return };
    let mut count = 0;
    for line in lines {
        let Some(query) = query(&line) else { continue };
        count += 1;
        let parse = |text| parse_expr(text, &Options::all());
        let expr = parse(query).unwrap_or_else(|e| panic!("{query}: {e}"));
        let printed = expr.to_string();
        let reparsed = parse(&printed).unwrap_or_else(|e| panic!("{query} as {printed}: {e}"));
        assert_eq!(reparsed.to_string(), printed, "{query}");
    }
    assert!(count > 2000, "only {count} queries were found");
}

#[test]
fn all_series_in_conformance_scripts_are_parsed() {
    let Some(lines) = lines() else { return };
    let (mut count, mut loading) = (0, false);
    for line in lines {
        if line.is_empty() {
            loading = false;
        } else if line.starts_with("load") {
            loading = true;
        } else if loading && !line.contains("@st") {
            count += 1;
            let series = parse_series_desc(&line).unwrap_or_else(|e| panic!("{line}: {e}"));
            assert!(!series.0.is_empty() || line.starts_with('{'), "{line}");
        }
    }
    assert!(count > 500, "only {count} series were found");
}
