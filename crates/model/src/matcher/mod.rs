//! Label matchers, the conditions in a series selector.
//!
//! As in Prometheus 3, regular expressions use Go's RE2 syntax, are anchored at both ends and have
//! the `s` flag set. Lists of literals and prefix, suffix or substring patterns are matched
//! without the regex engine.

mod automaton;
mod compiled;
mod cost;
mod expand;
mod re2;
mod replace;
mod shape;
mod stack;
mod steps;

use std::fmt;
use std::sync::Arc;

use automaton::Automaton;
use compiled::Compiled;
pub use expand::expand;
use re2::{Captures, Translation};
use regex::bytes::Regex;
pub use replace::Replacer;
use shape::{Shape, Wildcard};
use stack::with_stack_for;
pub(crate) use steps::MAX_STEP_COST;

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

/// Maximum number of a selector's matchers that a check uses to skip a block, a page or a deletion.
/// Such checks are repeated often, and the other matchers only make them more precise.
pub const MAX_PRUNING_MATCHERS: usize = 32;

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
    Regex(Automaton),
}

/// An error from compiling a regular expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error parsing regexp: {reason}")]
pub struct MatcherError {
    reason: String,
}

impl MatcherError {
    fn of(cause: impl fmt::Display) -> Self {
        Self { reason: cause.to_string() }
    }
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
    ///
    /// A large pattern and a long value can take minutes. For the matchers of a client, use
    /// [`Self::all_in_steps`], [`Self::try_all`] or [`Self::may_match`] instead.
    pub fn matches(&self, value: &str) -> bool {
        self.accepts(match &self.strategy {
            MatchStrategy::Literal => self.value == value,
            MatchStrategy::Shape(shape) => shape.matches(value),
            MatchStrategy::Regex(automaton) => automaton.matches(value),
        })
    }

    /// Applies the operator to the result of a comparison with the value or pattern.
    fn accepts(&self, is_hit: bool) -> bool {
        is_hit == matches!(self.op, MatchOp::Equal | MatchOp::Regex)
    }

    /// Returns the estimated memory of the matcher in bytes, including the parts that it shares.
    pub fn memory(&self) -> usize {
        let compiled = match &self.strategy {
            MatchStrategy::Literal => 0,
            MatchStrategy::Shape(shape) => shape.memory(),
            MatchStrategy::Regex(automaton) => automaton.memory(),
        };
        size_of::<Self>() + self.name.len() + self.value.len() + compiled
    }

    /// Returns the text by which imports and exports recognize the matcher in their stored progress.
    /// It is not PromQL, and must not change.
    pub fn stored_key(&self) -> String {
        format!("{}{}{:?}", self.name, self.op.as_str(), self.value)
    }

    /// Returns whether series without the label match.
    pub fn matches_empty(&self) -> bool {
        self.matches("")
    }

    /// Returns the sorted list of all values that this matcher accepts, if the list is known. It is
    /// known for `=` matchers, and for `=~` matchers whose pattern is a set of literals.
    pub fn set_matches(&self) -> Option<&[String]> {
        match (self.op, &self.strategy) {
            (MatchOp::Equal, _) => Some(std::slice::from_ref(&self.value)),
            (MatchOp::Regex, MatchStrategy::Shape(Shape::OneOf(values))) => Some(values),
            _ => None,
        }
    }

    /// Returns `false` only if the matcher accepts no value between the inclusive bounds.
    pub fn may_match_between(&self, min: Option<&[u8]>, max: Option<&[u8]>) -> bool {
        self.set_matches().is_none_or(|values| {
            let first = values.partition_point(|value| Some(value.as_bytes()) < min);
            values.get(first).is_some_and(|value| max.is_none_or(|max| value.as_bytes() <= max))
        })
    }

    /// Returns some texts, of which each accepted value starts with at least one. A text may be empty.
    pub(crate) fn prefixes(&self) -> Vec<&[u8]> {
        match (self.set_matches(), self.op, &self.strategy) {
            (Some(values), ..) => values.iter().map(String::as_bytes).collect(),
            (_, MatchOp::Regex, MatchStrategy::Shape(Shape::Around(Wildcard::None, text, _))) => {
                vec![text.as_bytes()]
            }
            (_, MatchOp::Regex, MatchStrategy::Regex(automaton)) => vec![automaton.prefix()],
            _ => vec![&[][..]],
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
    compile_search(&anchored(pattern), memory)
}

fn anchored(pattern: &str) -> String {
    // Go parses the anchors together with the pattern, so `\Qa` quotes the closing `)$`.
    format!("^(?s:{pattern})$")
}

/// Compiles a Go regular expression without anchors, so that it can match a substring.
///
/// # Errors
/// Fails in the same cases as [`compile_regex_within`].
pub fn compile_search(pattern: &str, memory: &RequestMemory) -> Result<Regex, MatcherError> {
    Ok(compile_shared(pattern, memory)?.engine.clone())
}

fn compile_shared(
    pattern: &str,
    memory: &RequestMemory,
) -> Result<Arc<Compiled<Regex>>, MatcherError> {
    with_translation(pattern, Captures::Kept, memory, |text| compiled::regex(&text, memory))
}

/// Compiles a matcher pattern, bypassing the regex engine for simple shapes.
fn compile(pattern: &str, memory: &RequestMemory) -> Result<MatchStrategy, MatcherError> {
    if let Some(shape) = Shape::from_literal_list(pattern, memory)? {
        return Ok(MatchStrategy::Shape(shape));
    }
    with_translation(pattern, Captures::Dropped, memory, |translation| {
        if let Some(automaton) = Automaton::cached(&translation.text, memory)? {
            return Ok(MatchStrategy::Regex(automaton));
        }
        let hir = compiled::parse(&format!("(?s:{})", translation.text))?;
        let Some(shape) = Shape::from_hir(&hir) else {
            return Automaton::build(&translation, hir, memory).map(MatchStrategy::Regex);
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
    memory.charge_regex_parsing(temporary)?;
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

/// Formats the matcher as PromQL.
impl fmt::Display for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use crate::promql::{label_name, quote};
        write!(f, "{}{}{}", label_name(&self.name), self.op.as_str(), quote(&self.value))
    }
}

impl fmt::Debug for Matcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests;
