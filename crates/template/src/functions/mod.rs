//! Template functions: Go's built-ins and Prometheus' additions.

mod humanize;
mod language;
mod links;
mod samples;
mod text;

pub use links::escape as query_escape;

use std::ops::RangeInclusive;

use crate::Data;
use crate::value::Value;

/// The implementation of a template function.
type Call = fn(&Data<'_>, &[Value]) -> Result<Value, String>;

/// A template function.
#[derive(Debug)]
pub(crate) struct Function {
    pub(crate) name: &'static str,
    /// The allowed number of arguments.
    pub(crate) arguments: RangeInclusive<usize>,
    pub(crate) call: Call,
}

impl Function {
    pub(crate) fn named(all: &'static [Self], name: &str) -> Option<&'static Self> {
        all.iter().find(|function| function.name == name)
    }
}

const fn f(name: &'static str, arguments: RangeInclusive<usize>, call: Call) -> Function {
    Function { name, arguments, call }
}

const ANY: usize = usize::MAX;

/// All template functions.
pub(crate) static FUNCTIONS: [Function; 48] = [
    f("and", 1..=ANY, language::last),
    f("or", 1..=ANY, language::last),
    f("not", 1..=1, language::not),
    f("len", 1..=1, language::len),
    f("index", 1..=ANY, language::index),
    f("slice", 1..=3, language::slice),
    f("call", 1..=ANY, language::call),
    f("eq", 2..=ANY, language::eq),
    f("ne", 2..=2, language::ne),
    f("lt", 2..=2, language::lt),
    f("le", 2..=2, language::le),
    f("gt", 2..=2, language::gt),
    f("ge", 2..=2, language::ge),
    f("print", 0..=ANY, text::print),
    f("println", 0..=ANY, text::println),
    f("printf", 1..=ANY, text::printf),
    f("html", 0..=ANY, text::html),
    f("js", 0..=ANY, text::js),
    f("urlquery", 0..=ANY, text::urlquery),
    f("urlQueryEscape", 1..=1, text::urlquery),
    f("safeHtml", 1..=1, text::same),
    f("title", 1..=1, text::title),
    f("toUpper", 1..=1, text::to_upper),
    f("toLower", 1..=1, text::to_lower),
    f("match", 2..=2, text::is_match),
    f("reReplaceAll", 3..=3, text::replace_all),
    f("stripPort", 1..=1, links::strip_port),
    f("stripDomain", 1..=1, links::strip_domain),
    f("graphLink", 1..=1, links::graph),
    f("tableLink", 1..=1, links::table),
    f("pathPrefix", 0..=0, links::path_prefix),
    f("externalURL", 0..=0, links::external_url),
    f("humanize", 1..=1, humanize::decimal),
    f("humanize1024", 1..=1, humanize::binary),
    f("humanizeDuration", 1..=1, humanize::duration),
    f("humanizePercentage", 1..=1, humanize::percentage),
    f("humanizeTimestamp", 1..=1, humanize::timestamp),
    f("toTime", 1..=1, humanize::to_time),
    f("toDuration", 1..=1, humanize::to_duration),
    f("parseDuration", 1..=1, humanize::parse_duration),
    f("now", 0..=0, humanize::now),
    f("args", 0..=ANY, samples::args),
    f("query", 1..=1, samples::query),
    f("first", 1..=1, samples::first),
    f("label", 2..=2, samples::label),
    f("value", 1..=1, samples::value),
    f("strvalue", 1..=1, samples::strvalue),
    f("sortByLabel", 2..=2, samples::sort_by_label),
];

/// Returns the truth value at which `and` or `or` short-circuits, or `None` for other functions.
pub(crate) fn short_circuits_on(name: &str) -> Option<bool> {
    match name {
        "and" => Some(false),
        "or" => Some(true),
        _ => None,
    }
}

/// Returns an argument that must be a string.
fn string(value: &Value) -> Result<&str, String> {
    match value {
        Value::Text(text) => Ok(text),
        other => Err(format!("expected string; found {other}")),
    }
}
