//! Label matchers, the conditions in a series selector.
//!
//! As in Prometheus 3, regular expressions use Go's RE2 syntax, are anchored at both ends and have
//! the `s` flag set. Lists of literals and prefix, suffix or substring patterns are matched
//! without the regex engine.

mod compiled;
mod cost;
mod expand;
mod re2;
mod shape;
mod stack;

use std::fmt;

use compiled::Compiled;
pub use expand::{expand, max_expanded_len};
use re2::{Captures, Translation};
use regex::bytes::Regex;
use shape::Shape;
use stack::with_stack_for;

use crate::{Error, RequestMemory};

/// The comparison operator of a matcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MatchOp {
    /// The value is equal (`=`).
    Equal,
    /// The value is not equal (`!=`).
    NotEqual,
    /// The value matches a regular expression (`=~`).
    Regex,
    /// The value does not match a regular expression (`!~`).
    NotRegex,
}

impl MatchOp {
    /// Returns the operator in PromQL syntax.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Equal => "=",
            Self::NotEqual => "!=",
            Self::Regex => "=~",
            Self::NotRegex => "!~",
        }
    }

    /// Parses an operator in PromQL syntax. Returns `None` if `text` is not an operator.
    pub fn parse(text: &str) -> Option<Self> {
        let all = [Self::Equal, Self::NotEqual, Self::Regex, Self::NotRegex];
        all.into_iter().find(|op| op.as_str() == text)
    }
}

/// A condition on the value of one label. An absent label is treated as an empty value.
#[derive(Clone)]
pub struct Matcher {
    name: String,
    op: MatchOp,
    value: String,
    strategy: MatchStrategy,
}

#[derive(Clone)]
enum MatchStrategy {
    Literal,
    Shape(Shape),
    Regex(Compiled),
}

/// An error from compiling a regular expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {reason}")]
pub struct MatcherError {
    reason: String,
}

impl From<Error> for MatcherError {
    fn from(error: Error) -> Self {
        Self { reason: error.message }
    }
}

impl Matcher {
    /// Creates a matcher.
    ///
    /// # Errors
    /// Fails if `op` is a regex operator and `value` is not a valid pattern.
    pub fn new(op: MatchOp, name: &str, value: &str) -> Result<Self, MatcherError> {
        Self::within(op, name, value, &RequestMemory::default())
    }

    /// Creates a matcher from the input of a client, and charges its compiled pattern to `memory`.
    ///
    /// # Errors
    /// Fails like [`Matcher::new`], or if a charge fails.
    pub fn within(
        op: MatchOp,
        name: &str,
        value: &str,
        memory: &RequestMemory,
    ) -> Result<Self, MatcherError> {
        let strategy = match op {
            MatchOp::Equal | MatchOp::NotEqual => MatchStrategy::Literal,
            MatchOp::Regex | MatchOp::NotRegex => compile(value, memory)?,
        };
        Ok(Self { name: name.to_owned(), op, value: value.to_owned(), strategy })
    }

    /// Creates the matcher `name="value"`.
    pub fn equal(name: &str, value: &str) -> Self {
        let (name, value) = (name.to_owned(), value.to_owned());
        Self { name, op: MatchOp::Equal, value, strategy: MatchStrategy::Literal }
    }

    /// Returns the label name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the operator.
    pub fn op(&self) -> MatchOp {
        self.op
    }

    /// Returns the value or pattern as it was given.
    pub fn value(&self) -> &str {
        &self.value
    }

    /// Returns whether a label value matches. Pass an empty string for an absent label.
    pub fn matches(&self, value: &str) -> bool {
        let hit = match &self.strategy {
            MatchStrategy::Literal => self.value == value,
            MatchStrategy::Shape(shape) => shape.matches(value),
            MatchStrategy::Regex(compiled) => compiled.regex.is_match(value.as_bytes()),
        };
        match self.op {
            MatchOp::Equal | MatchOp::Regex => hit,
            MatchOp::NotEqual | MatchOp::NotRegex => !hit,
        }
    }

    /// Returns the estimated memory of the matcher in bytes, including the parts that it shares.
    pub fn memory(&self) -> usize {
        let compiled = match &self.strategy {
            MatchStrategy::Literal => 0,
            MatchStrategy::Shape(shape) => shape.memory(),
            MatchStrategy::Regex(compiled) => compiled.memory(),
        };
        size_of::<Self>() + self.name.len() + self.value.len() + compiled
    }

    /// Returns whether series without the label match.
    pub fn matches_empty(&self) -> bool {
        self.matches("")
    }

    /// Returns the complete list of values that this matcher accepts, if the list is known. It is
    /// known for `=` matchers, and for `=~` matchers whose pattern is a set of literals.
    pub fn set_matches(&self) -> Option<&[String]> {
        match (self.op, &self.strategy) {
            (MatchOp::Equal, _) => Some(std::slice::from_ref(&self.value)),
            (MatchOp::Regex, MatchStrategy::Shape(Shape::OneOf(values))) => Some(values),
            _ => None,
        }
    }
}

/// Returns a Go regular expression that matches any of `values` literally.
pub fn literal_pattern<'a>(values: impl IntoIterator<Item = &'a str>) -> String {
    values.into_iter().map(regex::escape).collect::<Vec<_>>().join("|")
}

/// Compiles a Go regular expression as `label_replace` does: anchored at both ends, with `.` also
/// matching newlines.
///
/// # Errors
/// Fails with Go's error text if Go would reject the pattern. Also fails if the compiled expression
/// exceeds 16 MiB.
pub fn compile_regex(pattern: &str) -> Result<Regex, MatcherError> {
    compile_regex_within(pattern, &RequestMemory::default())
}

/// Compiles a pattern like [`compile_regex`], and charges the result to `memory`.
///
/// # Errors
/// Fails like [`compile_regex`], or if a charge fails.
pub fn compile_regex_within(pattern: &str, memory: &RequestMemory) -> Result<Regex, MatcherError> {
    // Go parses the anchors together with the pattern, so `\Qa` quotes the closing `)$`.
    compile_search(&format!("^(?s:{pattern})$"), memory)
}

/// Compiles a Go regular expression without anchors, so that it can match a substring.
///
/// # Errors
/// Fails in the same cases as [`compile_regex_within`].
pub fn compile_search(pattern: &str, memory: &RequestMemory) -> Result<Regex, MatcherError> {
    with_translation(pattern, Captures::Kept, memory, |translation| {
        let cached = Compiled::cached(&translation.text, memory)?;
        Ok(cached.map_or_else(|| Compiled::build(&translation, memory), Ok)?.regex)
    })
}

/// Compiles a matcher pattern, bypassing the regex engine for simple shapes.
fn compile(pattern: &str, memory: &RequestMemory) -> Result<MatchStrategy, MatcherError> {
    if let Some(shape) = Shape::from_literal_list(pattern, memory)? {
        return Ok(MatchStrategy::Shape(shape));
    }
    with_translation(pattern, Captures::Dropped, memory, |translation| {
        // The anchors differ from those of `compile_regex`, which also caches simple shapes.
        let text = format!(r"\A(?s:{})\z", translation.text);
        if let Some(compiled) = Compiled::cached(&text, memory)? {
            return Ok(MatchStrategy::Regex(compiled));
        }
        let Some(shape) = Shape::from_pattern(&translation.text) else {
            let anchored = Translation { text, ..translation };
            return Compiled::build(&anchored, memory).map(MatchStrategy::Regex);
        };
        memory.charge(shape.memory())?;
        Ok(MatchStrategy::Shape(shape))
    })
}

/// Translates `pattern` and passes it to `compile`, with enough stack and memory for parsing it.
fn with_translation<T: Send>(
    pattern: &str,
    captures: Captures,
    memory: &RequestMemory,
    compile: impl FnOnce(Translation) -> Result<T, MatcherError> + Send,
) -> Result<T, MatcherError> {
    let temporary = cost::of_parsing(pattern);
    memory.charge(temporary)?;
    let compiled = with_stack_for(pattern, || {
        compile(re2::translate(pattern, captures).map_err(|reason| MatcherError { reason })?)
    });
    memory.refund(temporary);
    compiled
}

impl PartialEq for Matcher {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, self.op, &self.value) == (&other.name, other.op, &other.value)
    }
}

impl Eq for Matcher {}

impl std::hash::Hash for Matcher {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        (&self.name, self.op, &self.value).hash(state);
    }
}

impl fmt::Display for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{:?}", self.name, self.op.as_str(), self.value)
    }
}

impl fmt::Debug for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests;
