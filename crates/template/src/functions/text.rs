//! Template functions for formatting and transforming strings.

use varve_model::{Error, Replacer, RequestMemory};

use super::string;
use crate::exec::{MAX_LENGTH, result_too_long};
use crate::value::Value;
use crate::{Data, format};

type FunctionResult = Result<Value, String>;

pub(super) fn print(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    Ok(Value::Text(format::print(values)))
}

pub(super) fn println(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let texts: Vec<String> = values.iter().map(ToString::to_string).collect();
    Ok(Value::Text(texts.join(" ") + "\n"))
}

pub(super) fn printf(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    Ok(Value::Text(format::printf(string(&values[0])?, &values[1..])))
}

pub(super) fn same(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    string(&values[0]).map(Value::text)
}

/// Concatenates the arguments and replaces each character for which `escape` returns a value.
fn escaped(values: &[Value], escape: impl Fn(char) -> Option<&'static str>) -> FunctionResult {
    let mut out = String::new();
    for c in format::print(values).chars() {
        match escape(c) {
            Some(text) => out.push_str(text),
            None => out.push(c),
        }
    }
    Ok(Value::Text(out))
}

pub(super) fn html(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    escaped(values, |c| {
        Some(match c {
            '<' => "&lt;",
            '>' => "&gt;",
            '&' => "&amp;",
            '\'' => "&#39;",
            '"' => "&#34;",
            '\0' => "\u{fffd}",
            _ => return None,
        })
    })
}

pub(super) fn js(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    escaped(values, |c| {
        Some(match c {
            '\\' => "\\\\",
            '\'' => "\\'",
            '"' => "\\\"",
            '<' => "\\u003C",
            '>' => "\\u003E",
            '&' => "\\u0026",
            '=' => "\\u003D",
            '\n' => "\\u000A",
            '\r' => "\\u000D",
            '\t' => "\\u0009",
            _ => return None,
        })
    })
}

pub(super) fn urlquery(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    Ok(Value::Text(super::links::escape(&format::print(values))))
}

/// Capitalizes the first letter of each word. An apostrophe does not end a word.
pub(super) fn title(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    let mut in_word = false;
    let mut out = String::new();
    for c in string(&values[0])?.chars() {
        if in_word || !c.is_alphabetic() {
            out.push(c);
        } else {
            out.extend(c.to_uppercase());
        }
        in_word = c.is_alphanumeric() || in_word && matches!(c, '\'' | '’' | '_' | '.' | ':');
    }
    Ok(Value::Text(out))
}

/// Converts the case of each character. As in Go, a character whose conversion would produce
/// several characters is left unchanged.
fn map_case(text: &str, other: impl Fn(char) -> Vec<char>) -> String {
    let one = |c| match other(c)[..] {
        [single] => single,
        _ => c,
    };
    text.chars().map(one).collect()
}

pub(super) fn to_upper(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    Ok(Value::Text(map_case(string(&values[0])?, |c| c.to_uppercase().collect())))
}

pub(super) fn to_lower(_: &Data<'_>, values: &[Value]) -> FunctionResult {
    Ok(Value::Text(map_case(string(&values[0])?, |c| c.to_lowercase().collect())))
}

fn compile(pattern: &Value) -> Result<Replacer, String> {
    let memory =
        RequestMemory::with_limit(4 << 20, "fixed limit for regular expressions in templates");
    Replacer::unanchored(string(pattern)?, &memory).map_err(|e| e.to_string())
}

pub(super) fn is_match(data: &Data<'_>, values: &[Value]) -> FunctionResult {
    let is_match = compile(&values[0])?.is_match(string(&values[1])?, data.check);
    is_match.map(Value::Bool).map_err(|error| error.message)
}

pub(super) fn replace_all(data: &Data<'_>, values: &[Value]) -> FunctionResult {
    let replacer = compile(&values[0])?;
    let (replacement, text) = (string(&values[1])?, string(&values[2])?);
    let reserve = |bytes| match bytes > MAX_LENGTH {
        true => Err(Error::execution(result_too_long())),
        false => Ok(()),
    };
    let replaced = replacer.replace_all((text, replacement), data.check, reserve);
    replaced.map(Value::Text).map_err(|error| error.message)
}
