//! Template functions that run queries and access their results.

use std::sync::Arc;

use super::string;
use crate::Data;
use crate::exec::{MAX_VALUE_BYTES, check_total_size};
use crate::value::Value;

type FunctionResult = Result<Value, String>;

/// Packs arguments into a map with the keys `arg0`, `arg1` and so on, for passing to a template.
pub(super) fn args(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    check_total_size(values, MAX_VALUE_BYTES)?;
    let named = values.iter().enumerate().map(|(i, value)| (format!("arg{i}"), value.clone()));
    Ok(Value::Args(Arc::new(named.collect())))
}

pub(super) fn query(data: &Data<'_>, values: &[Value]) -> FunctionResult {
    let samples = (data.query)(string(&values[0])?)?;
    Ok(Value::Samples(samples.into_iter().map(Arc::new).collect()))
}

pub(super) fn first(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    match &values[0] {
        Value::Samples(samples) => match samples.first() {
            Some(first) => Ok(Value::Sample(Arc::clone(first))),
            None => Err("first() called on vector with no elements".to_owned()),
        },
        other => Err(format!("can't handle {other} for arg of type template.queryResult")),
    }
}

pub(super) fn label(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    match &values[1] {
        Value::Sample(sample) => Ok(Value::text(sample.labels.get(string(&values[0])?))),
        other => Err(format!("expected a sample; found {other}")),
    }
}

pub(super) fn value(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    match &values[0] {
        Value::Sample(sample) => Ok(Value::from(&sample.value)),
        other => Err(format!("expected a sample; found {other}")),
    }
}

/// Returns the `__value__` label of a sample, as set by `count_values`.
pub(super) fn strvalue(data: &Data<'_>, values: &[Value]) -> FunctionResult {
    label(data, &[Value::text("__value__"), values[0].clone()])
}

pub(super) fn sort_by_label(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let name = string(&values[0])?;
    let Value::Samples(samples) = &values[1] else {
        return Err(format!("expected a query result; found {}", values[1]));
    };
    let mut samples = samples.to_vec();
    samples.sort_by(|a, b| a.labels.get(name).cmp(b.labels.get(name)));
    Ok(Value::Samples(samples.into()))
}
