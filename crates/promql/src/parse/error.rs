//! Parse errors. Only the first error of a query is reported, with the same text and `line:col` as
//! in Prometheus.

use std::fmt;

use varve_model::Error;

use crate::ast::Span;

/// The error returned for a query that is not valid PromQL.
///
/// It is displayed as `line:col: parse error: message`. Line and column are 1-based, and columns
/// count bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    /// Position of the invalid input in the query.
    pub span: Span,
    /// The error message, without the position.
    pub message: String,
    line: u32,
    column: u32,
}

impl ParseError {
    /// Creates an error at `span` in the query text `input`.
    pub fn new(input: &str, span: Span, message: impl Into<String>) -> Self {
        // Prometheus reports no position for an empty query. Line 0 represents that case.
        let (line, column) = if input.is_empty() { (0, 0) } else { position(input, span.start) };
        Self { span, message: message.into(), line, column }
    }
}

/// Returns the 1-based line and byte column of a byte offset in `input`.
pub fn position(input: &str, offset: u32) -> (u32, u32) {
    let end = (offset as usize).min(input.len());
    let before = &input.as_bytes()[..end];
    let line = before.iter().filter(|b| **b == b'\n').count() as u32 + 1;
    let start = before.iter().rposition(|b| *b == b'\n').map_or(0, |i| i + 1);
    (line, (end - start) as u32 + 1)
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line == 0 {
            return write!(f, "unknown position: parse error: {}", self.message);
        }
        write!(f, "{}:{}: parse error: {}", self.line, self.column, self.message)
    }
}

impl std::error::Error for ParseError {}

impl From<ParseError> for Error {
    fn from(e: ParseError) -> Self {
        Self::invalid(e.to_string())
    }
}
