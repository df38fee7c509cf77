//! Comparison of query results.
//!
//! Two results are equal if they have the same series and timestamps, and their values match within
//! a relative tolerance of 1e-12. Series order is ignored.
//! docs/design/queries.md explains why values are not compared bit for bit.

use serde_json::Value;

use crate::http;

/// The maximum relative difference between values that are considered equal.
const RELATIVE_TOLERANCE: f64 = 1e-12;

/// Sends the same request to Varve (`ours`) and the oracle, and returns the oracle's `data` field.
///
/// Returns an error if either request fails, or if the results, warnings or infos differ.
pub fn query_and_compare(
    ours: &str,
    oracle: &str,
    path: &str,
    params: &[(&str, &str)],
) -> Result<Value, String> {
    let (a, b) = (
        http::get(&format!("{ours}{path}"), params),
        http::get(&format!("{oracle}{path}"), params),
    );
    if b.status != 200 {
        return Err(format!("the oracle returned {}: {}", b.status, b.body));
    }
    if a.status != 200 {
        return Err(format!("varve returned {}: {}", a.status, a.body));
    }
    let (a, b) = (a.json(), b.json());
    compare_data(&a["data"], &b["data"])?;
    for kind in ["warnings", "infos"] {
        compare_annotations(&a[kind], &b[kind]).map_err(|e| format!("{kind}: {e}"))?;
    }
    Ok(b["data"].clone())
}

/// Compares the `data` fields of two query responses. The error describes the first difference.
pub fn compare_data(ours: &Value, oracle: &Value) -> Result<(), String> {
    if ours["resultType"] != oracle["resultType"] {
        return Err(format!(
            "got resultType {}, expected {}",
            ours["resultType"], oracle["resultType"]
        ));
    }
    let (a, b) = (&ours["result"], &oracle["result"]);
    match oracle["resultType"].as_str() {
        Some("scalar" | "string") => compare_point(a, b).map_err(|e| format!("result: {e}")),
        _ => compare_series(a, b),
    }
}

/// Compares two lists of warnings or infos, ignoring their order.
fn compare_annotations(a: &Value, b: &Value) -> Result<(), String> {
    let sorted = |v: &Value| {
        let list = v.as_array().into_iter().flatten().filter_map(Value::as_str);
        let mut list: Vec<String> = list.map(str::to_owned).collect();
        list.sort_unstable();
        list.join("; ")
    };
    let (a, b) = (sorted(a), sorted(b));
    if a == b { Ok(()) } else { Err(format!("got {a:?}, expected {b:?}")) }
}

/// Returns the number of samples in the `data` field of a query response.
pub fn count_samples(data: &Value) -> usize {
    let Some(result) = data["result"].as_array() else { return 0 };
    if data["resultType"] == "scalar" || data["resultType"] == "string" {
        return 1;
    }
    let points = |s: &Value, many: &str, one: &str| {
        s[many].as_array().map_or(0, Vec::len) + usize::from(!s[one].is_null())
    };
    result.iter().map(|s| points(s, "values", "value") + points(s, "histograms", "histogram")).sum()
}

fn compare_series(a: &Value, b: &Value) -> Result<(), String> {
    let sorted = |v: &Value| {
        let mut list = v.as_array().cloned().unwrap_or_default();
        // serde_json sorts map keys, so equal label sets serialize identically.
        list.sort_by_key(|s| s["metric"].to_string());
        list
    };
    let (a, b) = (sorted(a), sorted(b));
    let names = |l: &[Value]| l.iter().map(|s| s["metric"].to_string()).collect::<Vec<_>>();
    let (actual, expected) = (names(&a), names(&b));
    if actual != expected {
        let only = |x: &[String], y: &[String]| {
            x.iter().filter(|s| !y.contains(s)).take(3).cloned().collect::<Vec<_>>()
        };
        return Err(format!(
            "got {} series, expected {}; only in varve: {:?}, only in the oracle: {:?}",
            actual.len(),
            expected.len(),
            only(&actual, &expected),
            only(&expected, &actual)
        ));
    }
    for (x, y) in a.iter().zip(&b) {
        let at = |e: String| format!("{}: {e}", x["metric"]);
        for key in ["value", "histogram"] {
            compare_point(&x[key], &y[key]).map_err(at)?;
        }
        for key in ["values", "histograms"] {
            let empty = Vec::new();
            let (p, q) = (x[key].as_array().unwrap_or(&empty), y[key].as_array().unwrap_or(&empty));
            if p.len() != q.len() {
                return Err(at(format!("got {} {key}, expected {}", p.len(), q.len())));
            }
            for (p, q) in p.iter().zip(q) {
                compare_point(p, q).map_err(at)?;
            }
        }
    }
    Ok(())
}

/// Compares two `[time, value]` pairs. A value is a histogram or a number formatted as a string.
fn compare_point(a: &Value, b: &Value) -> Result<(), String> {
    if a[0] != b[0] {
        return Err(format!("got time {}, expected {}", a[0], b[0]));
    }
    compare_value(&a[1], &b[1]).map_err(|e| format!("at {}: {e}", a[0]))
}

/// Compares two sample values, which are histograms or numbers formatted as strings.
pub fn compare_value(a: &Value, b: &Value) -> Result<(), String> {
    let equal = match (a, b) {
        (Value::String(x), Value::String(y)) => x == y || approx_equal(x, y),
        (Value::Array(x), Value::Array(y)) => {
            x.len() == y.len() && x.iter().zip(y).all(|(x, y)| compare_value(x, y).is_ok())
        }
        (Value::Object(x), Value::Object(y)) => {
            x.len() == y.len()
                && x.iter().all(|(k, v)| y.get(k).is_some_and(|w| compare_value(v, w).is_ok()))
        }
        _ => a == b,
    };
    if equal { Ok(()) } else { Err(format!("got {a}, expected {b}")) }
}

/// Returns whether two strings parse to numbers that are equal within the relative tolerance.
pub(crate) fn approx_equal(x: &str, y: &str) -> bool {
    match (x.parse::<f64>(), y.parse::<f64>()) {
        (Ok(x), Ok(y)) => (x - y).abs() <= RELATIVE_TOLERANCE * x.abs().max(y.abs()),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn comparison_ignores_order_and_rounding_but_detects_other_differences() {
        let series = |labels: Value, value: Value| json!({"metric": labels, "value": value});
        let data = |list: Value| json!({"resultType": "vector", "result": list});
        let base = data(json!([
            series(json!({"a": "1"}), json!([1.5, "2"])),
            series(json!({"a": "2"}), json!([1.5, "NaN"])),
        ]));
        let mut other = base.clone();
        other["result"].as_array_mut().expect("result is an array").reverse();
        other["result"][1]["value"][1] = json!("2.0000000000000004");
        assert_eq!(compare_data(&base, &other), Ok(()));
        assert_eq!(count_samples(&base), 2);
        for (pointer, value) in [
            ("/result/0/value/1", json!("2.00000001")),
            ("/result/0/value/0", json!(1.6)),
            ("/result/1/value/1", json!("0")),
            ("/result/0/metric/a", json!("3")),
            ("/resultType", json!("matrix")),
        ] {
            let mut broken = base.clone();
            *broken.pointer_mut(pointer).expect("the JSON pointer exists") = value;
            assert!(compare_data(&base, &broken).is_err(), "{pointer}");
        }
    }
}
