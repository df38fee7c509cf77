//! Template functions that format numbers, durations and times in human-readable form.

use varve_promql::number::{general, general_digits};

use super::string;
use crate::Data;
use crate::time::{Span, Time};
use crate::value::Value;

type FunctionResult = Result<Value, String>;

const LARGE_PREFIXES: [&str; 8] = ["k", "M", "G", "T", "P", "E", "Z", "Y"];
const SMALL_PREFIXES: [&str; 8] = ["m", "u", "n", "p", "f", "a", "z", "y"];

/// Converts an argument to a float.
fn number(value: &Value) -> Result<f64, String> {
    match value {
        Value::Float(number) => Ok(*number),
        Value::Int(number) => Ok(*number as f64),
        Value::Span(Span(ns)) => Ok(*ns as f64 / 1e9),
        Value::Text(text) => {
            let plain = text.replace('_', "");
            let parsed = plain.parse().ok().filter(|_| !text.starts_with('_'));
            parsed.ok_or_else(|| format!("strconv.ParseFloat: parsing {text:?}: invalid syntax"))
        }
        other => Err(format!("can't convert {} to float", other.type_name())),
    }
}

/// Formats a number with four significant digits.
fn short(number: f64) -> String {
    general_digits(number, 4)
}

/// Divides `number` by `by` until it is below `by`. Returns the result and its unit prefix.
fn scaled(mut number: f64, by: f64, prefixes: &[&'static str]) -> (f64, &'static str) {
    let mut prefix = "";
    for next in prefixes {
        let is_in_range = if by > 1.0 { number.abs() < by } else { number.abs() >= 1.0 };
        if is_in_range {
            break;
        }
        (prefix, number) = (next, number / by);
    }
    (number, prefix)
}

pub(super) fn decimal(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let v = number(&values[0])?;
    let (v, prefix) = match v.abs() {
        _ if v == 0.0 || !v.is_finite() => (v, ""),
        1.0.. => scaled(v, 1_000.0, &LARGE_PREFIXES),
        _ => scaled_up(v),
    };
    Ok(Value::Text(short(v) + prefix))
}

/// Multiplies `number` by 1,000 until it is at least 1. Returns the result and its unit prefix.
fn scaled_up(mut number: f64) -> (f64, &'static str) {
    let mut prefix = "";
    for next in SMALL_PREFIXES {
        if number.abs() >= 1.0 {
            break;
        }
        (prefix, number) = (next, number * 1_000.0);
    }
    (number, prefix)
}

pub(super) fn binary(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let v = number(&values[0])?;
    if v.abs() <= 1.0 || !v.is_finite() {
        return Ok(Value::Text(short(v)));
    }
    let (v, prefix) = scaled(v, 1_024.0, &LARGE_PREFIXES);
    Ok(Value::Text(short(v) + prefix + if prefix.is_empty() { "" } else { "i" }))
}

pub(super) fn duration(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let v = number(&values[0])?;
    if !v.is_finite() {
        return Ok(Value::Text(short(v)));
    }
    if v.abs() < 1.0 {
        let (v, prefix) = if v == 0.0 { (v, "") } else { scaled_up(v) };
        return Ok(Value::Text(format!("{}{prefix}s", short(v))));
    }
    let sign = if v < 0.0 { "-" } else { "" };
    let whole = v.abs() as i64;
    let (days, hours) = (whole / 86_400, whole / 3_600 % 24);
    let (minutes, seconds) = (whole / 60 % 60, whole % 60);
    Ok(Value::Text(match whole {
        86_400.. => format!("{sign}{days}d {hours}h {minutes}m {seconds}s"),
        3_600.. => format!("{sign}{hours}h {minutes}m {seconds}s"),
        60.. => format!("{sign}{minutes}m {seconds}s"),
        _ => format!("{sign}{}s", short(v.abs())),
    }))
}

pub(super) fn percentage(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    Ok(Value::Text(short(number(&values[0])? * 100.0) + "%"))
}

/// Converts seconds since the epoch to a time, truncated to milliseconds.
fn time(seconds: f64) -> Result<Time, String> {
    let ns = seconds * 1e9;
    if ns.abs() >= i64::MAX as f64 {
        let formatted = general(seconds);
        return Err(format!(
            "{formatted} cannot be represented as a nanoseconds timestamp since it overflows int64"
        ));
    }
    Ok(Time(ns as i64 / 1_000_000 * 1_000_000))
}

pub(super) fn timestamp(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let v = number(&values[0])?;
    Ok(Value::Text(if v.is_finite() { time(v)?.to_string() } else { short(v) }))
}

pub(super) fn to_time(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let v = number(&values[0])?;
    if v.is_finite() { time(v).map(Value::Time) } else { Err("value is NaN or Inf".to_owned()) }
}

pub(super) fn to_duration(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let v = number(&values[0])?;
    if !v.is_finite() {
        return Err("value is NaN or Inf".to_owned());
    }
    Ok(Value::Span(Span((v * 1e9) as i64)))
}

/// Parses a duration such as `1h30m` or `-5m` into seconds.
pub(super) fn parse_duration(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let text = string(&values[0])?;
    let (sign, length) = text.strip_prefix('-').map_or((1.0, text), |rest| (-1.0, rest));
    let ms = varve_promql::parse::parse_duration(length);
    let ms = ms.ok_or_else(|| format!("not a valid duration string: {text:?}"))?;
    Ok(Value::Float(sign * ms as f64 / 1_000.0))
}

pub(super) fn now(data: &Data<'_>, _: &[Value]) -> FunctionResult {
    Ok(Value::Float(data.now_ms as f64 / 1_000.0))
}
