//! Comparison of whole query responses.
//!
//! The comparison covers the status, the error and its type, the result, its order where PromQL
//! guarantees one, and warnings and infos with their positions.
//! docs/design/queries.md defines when values are equal.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use varve_promql::ast::{AggregateOp, Expr, ExprKind};

use crate::compare::approx_equal;
use crate::http::Response;

/// The ordering guarantee of an instant vector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Any order is valid.
    Any,
    /// Sorted by value. Equal values may appear in any order.
    Values,
    /// Sorted by labels.
    Series,
}

impl Order {
    /// Returns the ordering that PromQL guarantees for the result of `expr`.
    pub fn of(expr: &Expr) -> Self {
        match &expr.kind {
            ExprKind::Paren(inner) => Self::of(inner),
            ExprKind::Call(call) => match call.func.name {
                "sort" | "sort_desc" => Self::Values,
                "sort_by_label" | "sort_by_label_desc" => Self::Series,
                _ => Self::Any,
            },
            ExprKind::Aggregate(a) if matches!(a.op, AggregateOp::Topk | AggregateOp::Bottomk) => {
                if a.grouping.is_empty() && !a.without {
                    Self::Values
                } else {
                    Self::Any
                }
            }
            _ => Self::Any,
        }
    }
}

/// A difference between two responses.
#[derive(Clone, Debug)]
pub struct Difference {
    /// A human-readable description.
    pub description: String,
    /// The positions of the numbers that differ, or `None` if the difference is not in the result
    /// values.
    cells: Option<Vec<Cell>>,
    /// Whether the results have the same values but a different order.
    order_only: bool,
    /// Whether only the warnings or infos differ.
    annotations_only: bool,
}

/// The position of one number in a result: series, timestamp and histogram field (empty for
/// floats).
type Cell = (String, String, String);

/// The numbers of a result, by position.
type Cells = BTreeMap<Cell, String>;

fn differs<T>(description: impl Into<String>) -> Result<T, Difference> {
    Err(Difference {
        description: description.into(),
        cells: None,
        order_only: false,
        annotations_only: false,
    })
}

/// Compares Varve's response (`ours`) with the oracle's.
///
/// # Errors
/// Returns a description of the first difference, together with the positions of all numbers that
/// differ.
pub fn compare_responses(
    ours: &Response,
    oracle: &Response,
    order: Order,
) -> Result<(), Difference> {
    if ours.status == oracle.status && ours.body == oracle.body && oracle.status != 0 {
        return Ok(());
    }
    let (a, b) = (ours.json(), oracle.json());
    if a.is_null() || b.is_null() {
        return differs(format!(
            "response is not JSON: got {} {:?}, expected {} {:?}",
            ours.status, ours.body, oracle.status, oracle.body
        ));
    }
    let error = |r: &Response, v: &Value| match v["status"].as_str() {
        Some("success") => "a successful response".to_owned(),
        _ => format!("{} {} {}", r.status, v["errorType"], round_numbers(&v["error"].to_string())),
    };
    let (actual, expected) = (error(ours, &a), error(oracle, &b));
    if actual != expected {
        return differs(format!("got {actual}\n  expected {expected}"));
    }
    if a["data"]["resultType"] != b["data"]["resultType"] {
        return differs(format!(
            "got result type {}, expected {}",
            a["data"]["resultType"], b["data"]["resultType"]
        ));
    }
    compare_cells(&a["data"], &b["data"])?;
    compare_order(&a["data"], &b["data"], order)?;
    for kind in ["warnings", "infos"] {
        let (actual, expected) = (annotations(&a[kind]), annotations(&b[kind]));
        if actual != expected {
            let description = format!("{kind}: got {actual:#?}\n  expected {expected:#?}");
            return Err(Difference {
                description,
                cells: None,
                order_only: false,
                annotations_only: true,
            });
        }
    }
    Ok(())
}

/// Returns the annotations in sorted order.
///
/// If a query has more than ten annotations, the oracle returns ten arbitrary annotations and an
/// "annotations omitted" notice. In that case, this function returns only the notice.
fn annotations(list: &Value) -> Vec<String> {
    let list = list.as_array().map_or(&[][..], Vec::as_slice);
    let mut all: Vec<String> = list.iter().filter_map(|v| v.as_str().map(round_numbers)).collect();
    if let Some(omitted) = all.iter().find(|a| a.contains("annotations omitted")) {
        return vec![omitted.clone()];
    }
    all.sort();
    all
}

fn compare_cells(ours: &Value, oracle: &Value) -> Result<(), Difference> {
    let (actual, expected) = (cells(ours), cells(oracle));
    let mut all: Vec<&Cell> = actual.keys().chain(expected.keys()).collect();
    all.sort();
    all.dedup();
    let differ = |cell: &&Cell| !cells_approx_equal(actual.get(*cell), expected.get(*cell));
    let differing: Vec<Cell> = all.iter().copied().filter(differ).cloned().collect();
    if differing.is_empty() {
        return Ok(());
    }
    let show = |cell: &Cell| {
        let show = |v: Option<&String>| v.map_or("nothing", |v| v.as_str()).to_owned();
        let (series, time, part) = cell;
        let (actual, expected) = (show(actual.get(cell)), show(expected.get(cell)));
        format!("\n  {series} at {time} {part}: got {actual}, expected {expected}")
    };
    let first: String = differing.iter().take(4).map(show).collect();
    let description = format!("{} of {} values differ{first}", differing.len(), all.len());
    Err(Difference {
        description,
        cells: Some(differing),
        order_only: false,
        annotations_only: false,
    })
}

fn cells_approx_equal(a: Option<&String>, b: Option<&String>) -> bool {
    match (a, b) {
        (Some(a), Some(b)) => a == b || approx_equal(a, b),
        (a, b) => a.is_none() && b.is_none(),
    }
}

/// Flattens a result into a map from each number's position to its value.
fn cells(data: &Value) -> Cells {
    let mut all = Cells::new();
    let text = |v: &Value| v.as_str().map_or_else(|| v.to_string(), str::to_owned);
    let mut point = |series: &str, p: &Value| {
        let (time, value) = (p[0].to_string(), &p[1]);
        let key = |part: String| (series.to_owned(), time.clone(), part);
        if let Value::Object(histogram) = value {
            for part in ["count", "sum"] {
                all.insert(key(part.to_owned()), text(&histogram[part]));
            }
            let buckets = histogram.get("buckets").and_then(Value::as_array);
            for b in buckets.into_iter().flatten() {
                let part = format!("bucket {} {} {}", b[0], text(&b[1]), text(&b[2]));
                all.insert(key(part), text(&b[3]));
            }
        } else {
            all.insert(key(String::new()), text(value));
        }
    };
    let result = &data["result"];
    match data["resultType"].as_str() {
        Some("scalar" | "string") => point("", result),
        _ => {
            for series in result.as_array().into_iter().flatten() {
                let name = series_key(&series["metric"]);
                for one in ["value", "histogram"] {
                    if !series[one].is_null() {
                        point(&name, &series[one]);
                    }
                }
                for many in ["values", "histograms"] {
                    series[many].as_array().into_iter().flatten().for_each(|p| point(&name, p));
                }
            }
        }
    }
    all
}

/// Returns a series' labels as a comparison key. Numbers in label values are rounded, because
/// `count_values` stores floats and formatted histograms in labels.
fn series_key(metric: &Value) -> String {
    let mut metric = metric.clone();
    for label in metric.as_object_mut().into_iter().flat_map(|m| m.values_mut()) {
        if let Some(text) = label.as_str().filter(|v| v.len() > 12) {
            *label = Value::String(round_numbers(text));
        }
    }
    metric.to_string()
}

/// Rounds every number longer than 12 characters in `text` to 12 significant digits.
fn round_numbers(text: &str) -> String {
    let part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '+');
    let (mut out, mut rest) = (String::new(), text);
    while !rest.is_empty() {
        let end = rest.find(|c| !part(c)).unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        match word.parse::<f64>() {
            Ok(number) if word.len() > 12 => out.push_str(&format!("{number:.11e}")),
            _ => out.push_str(word),
        }
        let other = after.find(part).unwrap_or(after.len());
        out.push_str(&after[..other]);
        rest = &after[other..];
    }
    out
}

fn compare_order(ours: &Value, oracle: &Value, order: Order) -> Result<(), Difference> {
    let list = |data: &Value, key: &str| -> Vec<String> {
        let result = data["result"].as_array();
        let sort_key = |s: &Value| match &s[key] {
            metric @ Value::Object(_) => series_key(metric),
            Value::Array(point) => point[1].as_str().unwrap_or_default().to_owned(),
            other => other.to_string(),
        };
        result.into_iter().flatten().map(sort_key).collect()
    };
    let matrix = oracle["resultType"] == "matrix";
    let key = match (matrix, order) {
        (true, _) | (false, Order::Series) => "metric",
        (false, Order::Values) => "value",
        (false, Order::Any) => return Ok(()),
    };
    let (actual, expected) = (list(ours, key), list(oracle, key));
    let equal = actual.len() == expected.len()
        && actual
            .iter()
            .zip(&expected)
            .all(|(a, b)| a == b || key == "value" && approx_equal(a, b));
    if equal {
        return Ok(());
    }
    let description = format!("got order {actual:?}\n  expected {expected:?}");
    Err(Difference { description, cells: None, order_only: true, annotations_only: false })
}

/// Returns whether `difference` is no larger than the variation between the oracle's own results.
/// That variation is called the spread.
///
/// `variants` are the oracle's responses for equivalent inputs. An example is the same data in a
/// different order, with each float changed by up to one unit in the last place (ULP).
pub fn within_spread(
    ours: &Response,
    oracle: &Response,
    variants: &[Response],
    order: Order,
    difference: &Difference,
) -> bool {
    if variants.iter().any(|v| compare_responses(ours, v, order).is_ok()) {
        return true;
    }
    // The oracle iterates over a hash map to find duplicate series, so its error message may name a
    // different series each time the query runs.
    let duplicates = |r: &Response| r.body.contains("found duplicate series");
    if duplicates(ours) && duplicates(oracle) && variants.iter().any(|v| v.body != oracle.body) {
        return true;
    }
    // Accept a different result order if the oracle's own order varies between equivalent inputs.
    let reordered = |v: &Response| compare_responses(v, oracle, order).is_err_and(|d| d.order_only);
    if difference.order_only && variants.iter().any(reordered) {
        return true;
    }
    if difference.annotations_only {
        return annotations_within_spread(ours, oracle, variants);
    }
    let Some(differing) = &difference.cells else { return false };
    let actual = cells(&ours.json()["data"]);
    let expected: Vec<Cells> =
        std::iter::once(oracle).chain(variants).map(|r| cells(&r.json()["data"])).collect();
    differing.iter().all(|cell| {
        let expected: Vec<Option<&String>> = expected.iter().map(|c| c.get(cell)).collect();
        let value = actual.get(cell);
        expected.iter().any(|t| cells_approx_equal(value, *t))
            || within_extended_range(value, &expected)
    })
}

/// Returns whether the oracle's own variation explains all differences in warnings and infos.
///
/// Each annotation that appears in only one of `ours` and `oracle` must also differ between
/// `oracle` and one of the `variants`. An annotation can vary if it depends on comparing two sums
/// that differ only by rounding. Query positions are ignored, because the variants may use a
/// rewritten expression.
fn annotations_within_spread(ours: &Response, oracle: &Response, variants: &[Response]) -> bool {
    let annotation_set = |r: &Response| -> BTreeSet<String> {
        let json = r.json();
        let all = ["warnings", "infos"].map(|kind| annotations(&json[kind]));
        all.into_iter().flatten().map(|n| strip_position(&n).to_owned()).collect()
    };
    let (actual, expected) = (annotation_set(ours), annotation_set(oracle));
    let all: Vec<BTreeSet<String>> = variants.iter().map(annotation_set).collect();
    let varies = |annotation: &String| {
        let disagrees = |variant: &BTreeSet<String>| {
            variant.contains(annotation) != expected.contains(annotation)
        };
        all.iter().any(disagrees)
    };
    actual != expected && actual.symmetric_difference(&expected).all(varies)
}

/// Removes the trailing query position from an annotation.
fn strip_position(annotation: &str) -> &str {
    annotation.rsplit_once(" (").map_or(annotation, |(text, _)| text)
}

/// Returns whether `value` is in `[min - width, max + width]`, where `min` and `max` are the
/// extremes of `others` and `width` is `max - min`.
fn within_extended_range(value: Option<&String>, others: &[Option<&String>]) -> bool {
    let number = |v: Option<&String>| v.and_then(|v| v.parse::<f64>().ok());
    let Some(value) = number(value).filter(|v| v.is_finite()) else { return false };
    let others: Vec<f64> =
        others.iter().filter_map(|v| number(*v)).filter(|v| v.is_finite()).collect();
    let low = others.iter().copied().fold(f64::INFINITY, f64::min);
    let high = others.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    let width = high - low;
    width > 0.0 && value >= low - width && value <= high + width
}

/// Returns whether two results of `topk`, `bottomk` or `limitk` differ only in how they break ties.
/// `input` is the oracle's result for the aggregation's operand.
pub fn differs_only_in_ties(
    op: AggregateOp,
    ours: &Response,
    oracle: &Response,
    input: &Response,
) -> bool {
    let (a, b) = (ours.json(), oracle.json());
    if a["status"] != "success" || b["status"] != "success" || input.status != 200 {
        return false;
    }
    let (actual, expected) = (cells(&a["data"]), cells(&b["data"]));
    let from = cells(&input.json()["data"]);
    let all_from_input =
        actual.iter().all(|(cell, v)| from.get(cell).is_some_and(|w| v == w || approx_equal(v, w)));
    let by_time = |cells: &Cells| {
        let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for ((_, time, part), v) in cells {
            // A histogram consists of several numbers. Count it only once, at its `count` field.
            if op == AggregateOp::Limitk && !part.is_empty() && part != "count" {
                continue;
            }
            let v = if op == AggregateOp::Limitk { String::new() } else { v.clone() };
            all.entry(time.clone()).or_default().push(v);
        }
        all.values_mut().for_each(|v| v.sort());
        all
    };
    all_from_input && by_time(&actual) == by_time(&expected)
}

/// Returns whether two responses have the same status and the same series, timestamps and histogram
/// buckets. The values may differ.
pub fn same_cell_positions(a: &Response, b: &Response) -> bool {
    let positions = |r: &Response| cells(&r.json()["data"]).into_keys().collect::<Vec<_>>();
    a.status == b.status && positions(a) == positions(b)
}

/// Returns whether the response is successful and contains at least one value.
pub fn has_data(response: &Response) -> bool {
    response.status == 200 && !cells(&response.json()["data"]).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, body: &str) -> Response {
        Response { status, headers: Default::default(), body: body.to_owned() }
    }

    fn vector(values: &[(&str, &str)], rest: &str) -> Response {
        let list: Vec<String> = values
            .iter()
            .map(|(a, v)| format!("{{\"metric\":{{\"a\":\"{a}\"}},\"value\":[1,\"{v}\"]}}"))
            .collect();
        response(
            200,
            &format!(
                "{{\"status\":\"success\",\"data\":{{\"resultType\":\"vector\",\"result\":[{}]}}{rest}}}",
                list.join(",")
            ),
        )
    }

    #[test]
    fn comparison_detects_differences_in_values_annotations_errors_and_order() {
        let base = vector(&[("x", "1"), ("y", "2")], ",\"infos\":[\"i (1:2)\",\"j\"]");
        let accepts = |other: &Response| compare_responses(&base, other, Order::Any).is_ok();
        assert!(accepts(&vector(
            &[("y", "2.0000000000001"), ("x", "1")],
            ",\"infos\":[\"j\",\"i (1:2)\"]"
        )));
        for other in [
            vector(&[("x", "1"), ("y", "2")], ",\"infos\":[\"i (1:3)\",\"j\"]"),
            vector(&[("x", "1"), ("y", "2")], ",\"warnings\":[\"i (1:2)\",\"j\"]"),
            vector(&[("x", "1"), ("y", "2.0001")], ",\"infos\":[\"i (1:2)\",\"j\"]"),
            vector(&[("x", "1")], ",\"infos\":[\"i (1:2)\",\"j\"]"),
            response(422, "{\"status\":\"error\",\"errorType\":\"execution\",\"error\":\"e\"}"),
            response(0, ""),
        ] {
            assert!(!accepts(&other), "{}", other.body);
        }
        let reversed = vector(&[("y", "2"), ("x", "1")], ",\"infos\":[\"i (1:2)\",\"j\"]");
        assert!(compare_responses(&base, &reversed, Order::Values).is_err());
        assert!(compare_responses(&base, &reversed, Order::Series).is_err());
        let error = |text: &str| {
            response(
                422,
                &format!(
                    "{{\"status\":\"error\",\"errorType\":\"execution\",\"error\":\"{text}\"}}"
                ),
            )
        };
        assert!(compare_responses(&error("e"), &error("f"), Order::Any).is_err());
    }

    #[test]
    fn order_is_ignored_if_it_varies_in_the_oracle() {
        let order = Order::Series;
        let of = |names: [&str; 3]| vector(&names.map(|a| (a, "1")), "");
        let (oracle, ours) = (of(["x", "y", "z"]), of(["z", "y", "x"]));
        let difference =
            compare_responses(&ours, &oracle, order).expect_err("the responses differ");
        let accepts = |variant| within_spread(&ours, &oracle, &[variant], order, &difference);
        assert!(accepts(of(["y", "x", "z"])));
        assert!(!accepts(of(["x", "y", "z"])));
    }

    #[test]
    fn annotation_is_ignored_if_it_varies_in_the_oracle() {
        let of = |rest: &str| vector(&[("x", "1")], rest);
        let (oracle, ours) = (of(""), of(",\"infos\":[\"i (1:2)\"]"));
        let difference =
            compare_responses(&ours, &oracle, Order::Any).expect_err("the responses differ");
        let accepts = |variant| within_spread(&ours, &oracle, &[variant], Order::Any, &difference);
        assert!(accepts(of(",\"infos\":[\"i (1:5)\"]")));
        assert!(!accepts(of(",\"infos\":[\"j (1:2)\"]")));
        assert!(!accepts(of("")));
    }

    #[test]
    fn numbers_in_label_values_are_rounded_before_comparison() {
        let of = |n: &str| round_numbers(&format!("{{count:{n}, sum:-1.5, (0.5,1]:-{n}}} x"));
        assert_eq!(of("26.151881261899074"), of("26.151881261899078"));
        assert_ne!(of("26.151881261899074"), of("26.151881271899078"));
        assert_eq!(round_numbers("instance-000000000000a"), "instance-000000000000a");
    }

    #[test]
    fn comparison_tolerates_only_oracle_variation_and_ties() {
        let (oracle, other) = (vector(&[("x", "1.00")], ""), vector(&[("x", "1.02")], ""));
        let check = |ours: &str| {
            let ours = vector(&[("x", ours)], "");
            let difference =
                compare_responses(&ours, &oracle, Order::Any).expect_err("the responses differ");
            within_spread(&ours, &oracle, std::slice::from_ref(&other), Order::Any, &difference)
        };
        assert!(check("1.01") && check("1.03") && !check("1.05") && !check("NaN"));
        let from = vector(&[("x", "1"), ("y", "1"), ("z", "0")], "");
        let top = |a: &str, v: &str| vector(&[(a, v)], "");
        assert!(differs_only_in_ties(AggregateOp::Topk, &top("y", "1"), &top("x", "1"), &from));
        assert!(!differs_only_in_ties(AggregateOp::Topk, &top("z", "0"), &top("x", "1"), &from));
        assert!(!differs_only_in_ties(AggregateOp::Topk, &top("w", "1"), &top("x", "1"), &from));
        assert!(differs_only_in_ties(AggregateOp::Limitk, &top("z", "0"), &top("x", "1"), &from));
    }
}
