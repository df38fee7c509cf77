//! YAML documents, read as Prometheus reads them.
//!
//! ```text
//! bytes ─▶ events (libyaml) ─▶ tree (aliases and merge keys resolved) ─▶ deserializer ─▶ value
//! ```
//!
//! Prometheus' parser descends from libyaml, so both accept the same deviations from the YAML
//! specification. A scalar keeps its text unless the target type is a number or a boolean.

mod deserializer;
mod dialect;
mod events;
mod rewrite;
mod scalar;
mod spaces;
#[cfg(test)]
mod tests;
mod tree;

use std::fmt;

pub(super) use deserializer::deserialize;
pub(super) use rewrite::replace_values;
pub(super) use scalar::integer;
pub(super) use tree::Document;
pub use tree::expanded_size;

/// A position in the input. Lines and columns start at 1.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    line: u64,
    column: u64,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// An error in a document.
#[derive(Debug)]
pub(super) struct ParseFailure {
    pub(super) cause: String,
    position: Option<Position>,
}

impl ParseFailure {
    pub(super) fn new(cause: impl Into<String>, position: Position) -> Self {
        Self { cause: cause.into(), position: Some(position) }
    }

    /// Returns text such as ` at line 3, column 5`, or an empty string.
    pub(super) fn location(&self) -> String {
        self.position.map(|position| format!(" at {position}")).unwrap_or_default()
    }

    /// Returns text such as `; line 3, column 5 has a no-break space`, or an empty string.
    pub(super) fn space_hint(&self, input: &[u8]) -> String {
        let input = String::from_utf8_lossy(input);
        let hint = self.position.and_then(|position| spaces::describe(&input, position));
        hint.map(|hint| format!("; {hint}")).unwrap_or_default()
    }
}
