//! Go's built-in template functions for logic, comparison and indexing.

use std::cmp::Ordering;

use super::string;
use crate::Data;
use crate::value::Value;

type FunctionResult = Result<Value, String>;

/// Placeholder for `and` and `or`. The executor evaluates them itself so that they short-circuit.
pub(super) fn last(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    values.last().cloned().ok_or_else(|| "no argument".to_owned())
}

pub(super) fn not(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    Ok(Value::Bool(!values[0].is_true()))
}

pub(super) fn len(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let length = match &values[0] {
        Value::Text(text) => text.len(),
        Value::Labels(labels) => labels.len(),
        Value::Args(args) => args.len(),
        Value::Samples(samples) => samples.len(),
        other => return Err(format!("len of type {}", other.type_name())),
    };
    Ok(Value::Int(length as i64))
}

/// Implements `index`: `index x 1 "a"` is `x[1]["a"]`.
pub(super) fn index(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let mut value = values[0].clone();
    for key in &values[1..] {
        value = match (&value, key) {
            (Value::Labels(_) | Value::Args(_), Value::Text(name)) => value.field(name, &[])?,
            (Value::Samples(samples), Value::Int(at)) => {
                let element = usize::try_from(*at).ok().and_then(|at| samples.get(at));
                Value::Sample(element.cloned().ok_or_else(|| format!("index out of range: {at}"))?)
            }
            (Value::Text(text), Value::Int(at)) => {
                let element = usize::try_from(*at).ok().and_then(|at| text.as_bytes().get(at));
                let element = element.ok_or_else(|| format!("index out of range: {at}"))?;
                Value::Int(i64::from(*element))
            }
            (of, key) => {
                let (of, key) = (of.type_name(), key.type_name());
                return Err(format!("can't index item of type {of} with {key}"));
            }
        };
    }
    Ok(value)
}

/// Implements `slice`: `slice x 1 3` is `x[1:3]`.
pub(super) fn slice(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let text = string(&values[0])?;
    let bound = |i: usize, or: usize| match values.get(i) {
        None => Ok(or),
        Some(Value::Int(at)) => {
            usize::try_from(*at).map_err(|_| format!("index out of range: {at}"))
        }
        Some(other) => Err(format!("cannot index slice/array with type {}", other.type_name())),
    };
    let (from, to) = (bound(1, 0)?, bound(2, text.len())?);
    text.get(from..to).map(Value::text).ok_or_else(|| format!("invalid slice {from}:{to}"))
}

pub(super) fn call(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    Err(format!("non-function {} of type {}", values[0], values[0].type_name()))
}

/// Returns whether the first argument equals any of the others.
pub(super) fn eq(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    for other in &values[1..] {
        if equal(&values[0], other)? {
            return Ok(Value::Bool(true));
        }
    }
    Ok(Value::Bool(false))
}

pub(super) fn ne(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    Ok(Value::Bool(!equal(&values[0], &values[1])?))
}

pub(super) fn lt(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    ordered(values, |order| order == Some(Ordering::Less))
}

pub(super) fn le(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    ordered(values, |order| matches!(order, Some(Ordering::Less | Ordering::Equal)))
}

pub(super) fn gt(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    ordered(values, |order| order == Some(Ordering::Greater))
}

pub(super) fn ge(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    ordered(values, |order| matches!(order, Some(Ordering::Greater | Ordering::Equal)))
}

fn ordered(values: &[Value], holds: impl Fn(Option<Ordering>) -> bool) -> FunctionResult {
    let order = match (&values[0], &values[1]) {
        (Value::Int(a), Value::Int(b)) => Some(a.cmp(b)),
        (Value::Float(a), Value::Float(b)) => a.partial_cmp(b),
        (Value::Text(a), Value::Text(b)) => Some(a.cmp(b)),
        (Value::Span(a), Value::Span(b)) => Some(a.0.cmp(&b.0)),
        (a, b) => return Err(incompatible(a, b)),
    };
    Ok(Value::Bool(holds(order)))
}

fn equal(a: &Value, b: &Value) -> Result<bool, String> {
    Ok(match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => a == b,
        (Value::Int(a), Value::Int(b)) => a == b,
        (Value::Float(a), Value::Float(b)) => a == b,
        (Value::Text(a), Value::Text(b)) => a == b,
        (Value::Span(a), Value::Span(b)) => a == b,
        (Value::Time(a), Value::Time(b)) => a == b,
        (Value::Missing, Value::Missing) => true,
        (Value::Missing, _) | (_, Value::Missing) => false,
        (a, b) => return Err(incompatible(a, b)),
    })
}

fn incompatible(a: &Value, b: &Value) -> String {
    format!("incompatible types for comparison: {} and {}", a.type_name(), b.type_name())
}
