//! The parser, which converts query text to the syntax tree in [`crate::ast`].
//!
//! It consists of a hand-written lexer and a precedence-climbing parser. A depth limit ensures that
//! no input can overflow the stack. Types are checked after parsing. Error messages and positions
//! match Prometheus 3.17.

mod check;
mod duration;
mod error;
mod expr;
mod lex;
mod modifier;
mod number;
mod parser;
mod selector;
#[cfg(feature = "test-series")]
mod series;
mod token;
mod unquote;

#[cfg(test)]
mod tests;

pub use error::{ParseError, position};
pub(crate) use expr::precedence;
#[cfg(feature = "test-series")]
pub use series::{SequenceValue, parse_series_desc};
pub use varve_model::promql::{quote, quote_bytes};

pub(crate) use number::format_duration_ms;
pub(crate) use token::is_reserved_in_grouping;

use varve_model::{Matcher, RequestMemory};

use crate::ast::Expr;
use crate::names::Names;

/// Options that enable optional language features.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether experimental functions and aggregations are allowed. Disabled by default.
    pub experimental_functions: bool,
    /// Whether the `fill`, `fill_left` and `fill_right` modifiers are allowed. Disabled by default.
    pub binop_fill: bool,
    /// The names that are printed without quotes. Defaults to ASCII. The parser always accepts
    /// unquoted Unicode names.
    pub names: Names,
}

impl Options {
    /// Returns options that enable all features.
    pub fn all() -> Self {
        Self { experimental_functions: true, binop_fill: true, names: Names::Unicode }
    }
}

/// Parses and type-checks an expression.
///
/// The running time is linear in the length of `input`. Nesting deeper than 128 levels and chains
/// of more than 1024 operators are rejected, so that the tree can be traversed recursively.
///
/// # Errors
/// Returns the first error in the query, with the same message as Prometheus.
pub fn parse_expr(input: &str, options: &Options) -> Result<Expr, ParseError> {
    parse_expr_within(input, options, &RequestMemory::default())
}

/// Parses an expression from a client like [`parse_expr`], and charges `memory` for the syntax tree,
/// the query plan and the regular expressions.
///
/// # Errors
/// Fails like [`parse_expr`], or if a charge fails.
pub fn parse_expr_within(
    input: &str,
    options: &Options,
    memory: &RequestMemory,
) -> Result<Expr, ParseError> {
    let mut parser = parser::Parser::new(input, options)?.charging(memory);
    if parser.peek().kind == token::Kind::Eof {
        return parser.fail(crate::ast::Span::default(), "no expression found in input");
    }
    let mut expr = parser.expression()?.expr;
    parser.finish()?;
    check::Checker { input }.check(&mut expr)?;
    Ok(expr)
}

/// Parses the series selector in a `match[]` parameter.
///
/// Selectors that match every series are accepted. Callers that must reject them have to check the
/// matchers.
///
/// # Errors
/// Fails unless `input` is a single vector selector without modifiers.
pub fn parse_metric_selector(input: &str, options: &Options) -> Result<Vec<Matcher>, ParseError> {
    parse_metric_selector_within(input, options, &RequestMemory::default())
}

/// Parses a selector from a client like [`parse_metric_selector`], and charges it to `memory`.
///
/// # Errors
/// Fails like [`parse_metric_selector`], or if a charge fails.
pub fn parse_metric_selector_within(
    input: &str,
    options: &Options,
    memory: &RequestMemory,
) -> Result<Vec<Matcher>, ParseError> {
    parser::Parser::new(input, options)?.charging(memory).metric_selector()
}

/// Parses a Prometheus duration, such as `1h30m` or `0`, into milliseconds. Returns `None` if it is
/// invalid.
pub fn parse_duration(text: &str) -> Option<i64> {
    number::duration_ms(text).ok()
}

/// Formats milliseconds as a Prometheus duration, such as `90d`, `1h30m` or `0s`.
pub fn format_duration(ms: i64) -> String {
    number::format_duration_ms(ms)
}
