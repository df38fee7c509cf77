//! Converts syntax trees to the JSON format of Prometheus' `/parse_query` endpoint, which does not
//! include positions.

use serde_json::{Value, json};
use varve_model::Matcher;

use super::sign;
use crate::ast::{
    At, Binary, Cardinality, DurationExpr, DurationKind, Expr, ExprKind, RangeModifier, Shift,
    UnaryOp, ValueType, VectorSelector,
};

/// Returns the syntax tree of an expression as JSON.
pub fn json(expr: &Expr) -> Value {
    match &expr.kind {
        ExprKind::Number { value, .. } => json!({"type": "numberLiteral", "val": number(*value)}),
        ExprKind::String(s) => {
            json!({"type": "stringLiteral", "val": String::from_utf8_lossy(s)})
        }
        ExprKind::Selector(s) => selector("vectorSelector", s),
        ExprKind::Range(r) => {
            let mut value = selector("matrixSelector", &r.selector);
            set_duration(&mut value, "range", "rangeExpr", Some(&r.range));
            value
        }
        ExprKind::Subquery(s) => {
            let mut value = with(json!({"type": "subquery"}), [("expr", json(&s.expr))]);
            set_duration(&mut value, "range", "rangeExpr", Some(&s.range));
            set_duration(&mut value, "step", "stepExpr", s.step.as_ref());
            set_shift(&mut value, &s.shift);
            value
        }
        ExprKind::Call(call) => {
            let types =
                |types: &[ValueType]| -> Vec<&str> { types.iter().map(|t| t.as_str()).collect() };
            let func = json!({
                "name": call.func.name,
                "argTypes": types(call.func.args),
                "variadic": call.func.variadic,
                "returnType": call.func.returns.as_str(),
            });
            let args = call.args.iter().map(json).collect();
            with(json!({"type": "call"}), [("func", func), ("args", args)])
        }
        ExprKind::Aggregate(a) => with(
            json!({
                "type": "aggregation",
                "op": a.op.as_str(),
                "grouping": a.grouping,
                "without": a.without,
            }),
            [("expr", json(&a.expr)), ("param", a.param.as_ref().map_or(Value::Null, json))],
        ),
        ExprKind::Binary(b) => with(
            json!({"type": "binaryExpr", "op": b.op.as_str(), "bool": b.return_bool}),
            [("lhs", json(&b.lhs)), ("rhs", json(&b.rhs)), ("matching", matching(b))],
        ),
        ExprKind::Unary(op, inner) => {
            with(json!({"type": "unaryExpr", "op": sign(*op)}), [("expr", json(inner))])
        }
        ExprKind::Paren(inner) => with(json!({"type": "parenExpr"}), [("expr", json(inner))]),
    }
}

/// Returns whether two expressions are equal, ignoring positions, the order of matchers, the
/// notation of metric names, and parentheses around `+Inf`.
///
/// Printing an expression and parsing the text again gives an equivalent expression.
pub fn equivalent(a: &Expr, b: &Expr) -> bool {
    let (mut a, mut b) = (json(a), json(b));
    canonicalize(&mut a);
    canonicalize(&mut b);
    a == b
}

fn canonicalize(tree: &mut Value) {
    if tree["type"] == "parenExpr" && tree["expr"]["val"] == "+Inf" {
        *tree = tree["expr"].take();
    }
    match tree {
        Value::Object(parts) => {
            if let Some(Value::Array(matchers)) = parts.get_mut("matchers") {
                matchers.sort_by_cached_key(Value::to_string);
                parts.remove("name");
            }
            parts.values_mut().for_each(canonicalize);
        }
        Value::Array(parts) => parts.iter_mut().for_each(canonicalize),
        _ => {}
    }
}

/// Adds the fields in `parts` to a JSON object by moving their values. Using `json!` instead would
/// copy each subtree once per nesting level.
fn with<const N: usize>(mut object: Value, parts: [(&str, Value); N]) -> Value {
    for (name, part) in parts {
        object[name] = part;
    }
    object
}

fn number(v: f64) -> String {
    match v {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        v => v.to_string(),
    }
}

fn matching(binary: &Binary) -> Value {
    let Some(m) = &binary.matching else { return Value::Null };
    let card = match m.card {
        Cardinality::OneToOne => "one-to-one",
        Cardinality::ManyToOne => "many-to-one",
        Cardinality::OneToMany => "one-to-many",
        Cardinality::ManyToMany => "many-to-many",
    };
    json!({
        "card": card,
        "labels": m.labels,
        "on": m.on,
        "include": m.include,
        "fillValues": {"lhs": m.fill_left, "rhs": m.fill_right},
    })
}

fn selector(kind: &str, s: &VectorSelector) -> Value {
    let matcher =
        |m: &Matcher| json!({"name": m.name(), "value": m.value(), "type": m.op().as_str()});
    let mut value = json!({
        "type": kind,
        "name": s.name,
        "matchers": s.matchers.iter().map(matcher).collect::<Vec<_>>(),
        "anchored": s.extended == Some(RangeModifier::Anchored),
        "smoothed": s.extended == Some(RangeModifier::Smoothed),
    });
    set_shift(&mut value, &s.shift);
    value
}

fn set_shift(value: &mut Value, shift: &Shift) {
    set_duration(value, "offset", "offsetExpr", shift.offset.as_ref());
    let (timestamp, special) = match shift.at {
        None => (None, None),
        Some(At::Time(ms)) => (Some(ms), None),
        Some(At::Start) => (None, Some("start")),
        Some(At::End) => (None, Some("end")),
    };
    value["timestamp"] = json!(timestamp);
    value["startOrEnd"] = json!(special);
}

/// Stores a literal duration as milliseconds under the key `name`, and any other duration as a tree
/// under the key `tree`.
fn set_duration(value: &mut Value, name: &str, tree: &str, d: Option<&DurationExpr>) {
    let (ms, expr) = match d.map(|d| (d, d.literal_ms())) {
        None => (0, Value::Null),
        Some((_, Some(ms))) => (ms, Value::Null),
        Some((d, None)) => (0, duration(d, false)),
    };
    value[name] = json!(ms);
    value[tree] = expr;
}

fn duration(d: &DurationExpr, wrapped: bool) -> Value {
    let tree = |op: &str, lhs: Value, rhs: Value| {
        let object = json!({"type": "durationExpr", "op": op, "wrapped": wrapped});
        with(object, [("lhs", lhs), ("rhs", rhs)])
    };
    match &d.kind {
        DurationKind::Literal { seconds, unit } => {
            let literal =
                json!({"type": "numberLiteral", "val": number(*seconds), "duration": unit});
            // The JSON format cannot mark a literal as parenthesized, so wrap such a literal in a
            // unary plus.
            if wrapped { tree("+", Value::Null, literal) } else { literal }
        }
        DurationKind::Step => tree("step", Value::Null, Value::Null),
        DurationKind::Range => tree("range", Value::Null, Value::Null),
        DurationKind::Min(a, b) => tree("min_of", duration(a, false), duration(b, false)),
        DurationKind::Max(a, b) => tree("max_of", duration(a, false), duration(b, false)),
        // A parenthesized duration is already its own node, so a preceding plus is dropped.
        DurationKind::Unary(UnaryOp::Plus, a) if matches!(a.kind, DurationKind::Paren(_)) => {
            duration(a, false)
        }
        DurationKind::Unary(op, a) => tree(sign(*op), Value::Null, duration(a, false)),
        DurationKind::Binary(op, a, b) => tree(op.as_str(), duration(a, false), duration(b, false)),
        DurationKind::Paren(inner) => duration(inner, true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse::{Options, parse_expr};

    fn check(query: &str, want: Value) {
        let expr = parse_expr(query, &Options::all()).unwrap();
        assert_eq!(json(&expr), want, "{query}");
    }

    #[test]
    fn json_matches_prometheus_format() {
        let up = json!({
            "type": "vectorSelector", "name": "up", "offset": 0, "offsetExpr": null,
            "matchers": [{"name": "__name__", "value": "up", "type": "="}],
            "timestamp": null, "startOrEnd": null, "anchored": false, "smoothed": false,
        });
        check("up", up.clone());
        check(
            "rate(up[5m] offset -1s @ 2)",
            json!({
                "type": "call",
                "func": {
                    "name": "rate", "argTypes": ["matrix"], "variadic": 0, "returnType": "vector",
                },
                "args": [{
                    "type": "matrixSelector", "name": "up", "range": 300_000, "rangeExpr": null,
                    "offset": -1000, "offsetExpr": null,
                    "matchers": [{"name": "__name__", "value": "up", "type": "="}],
                    "timestamp": 2000, "startOrEnd": null, "anchored": false, "smoothed": false,
                }],
            }),
        );
        let cut = json!({
            "type": "matrixSelector", "name": "up", "range": 1999, "rangeExpr": null,
            "offset": 1000, "offsetExpr": null,
            "matchers": [{"name": "__name__", "value": "up", "type": "="}],
            "timestamp": null, "startOrEnd": null, "anchored": false, "smoothed": false,
        });
        check("up[1.9996] offset 1.0009", cut);
        check(
            "up + on(a) group_left(b) up",
            json!({
                "type": "binaryExpr", "op": "+", "lhs": up, "rhs": up, "bool": false,
                "matching": {
                    "card": "many-to-one", "labels": ["a"], "on": true, "include": ["b"],
                    "fillValues": {"lhs": null, "rhs": null},
                },
            }),
        );
        check(
            "-sum by (a) (up)",
            json!({
                "type": "unaryExpr", "op": "-",
                "expr": {
                    "type": "aggregation", "op": "sum", "expr": up, "param": null,
                    "grouping": ["a"], "without": false,
                },
            }),
        );
        check(
            "up[(1m)+step():] @ end()",
            json!({
                "type": "subquery", "expr": up, "range": 0, "step": 0, "stepExpr": null,
                "rangeExpr": {
                    "type": "durationExpr", "op": "+", "wrapped": false,
                    "lhs": {
                        "type": "durationExpr", "op": "+", "lhs": null, "wrapped": true,
                        "rhs": {"type": "numberLiteral", "val": "60", "duration": true},
                    },
                    "rhs": {
                        "type": "durationExpr", "op": "step", "lhs": null, "rhs": null,
                        "wrapped": false,
                    },
                },
                "offset": 0, "offsetExpr": null, "timestamp": null, "startOrEnd": "end",
            }),
        );
    }
}
