//! Parsing of the series notation in test scripts, such as `metric{a="b"} 1 2 _ _x3 4+2x5 stale
//! {{schema:1 sum:3 count:2 buckets:[1 1]}}x2`.
//!
//! This is the "series" notation of Prometheus' rule unit tests. Repeating a value with `xN`
//! produces N + 1 values, but repeating `_` produces N.

mod histogram;

use varve_model::{Histogram, Labels, METRIC_NAME, stale_nan};

use super::number::number;
use super::parser::{Context, ParseResult, Parser};
use super::token::Kind;
use super::{Options, ParseError};
use crate::ast::Span;

const LABEL: Context = Context::new("label set", "identifier or \"}\"");
const LABEL_EQUAL: Context = Context::new("label set", "\"=\"");
const LABEL_VALUE: Context = Context::new("label set", "string");
const LABEL_NEXT: Context = Context::new("label set", "\",\" or \"}\"");

/// Maximum number of values that one series description may expand to.
const MAX_VALUES: u64 = 1 << 20;

/// One value in a series description.
#[derive(Clone, Debug)]
pub enum SequenceValue {
    /// A missing sample, written as `_`.
    Omitted,
    /// A float. `stale` is parsed as the stale marker.
    Float(f64),
    /// A histogram with float counts, written as `{{…}}`.
    Histogram {
        /// The histogram.
        histogram: Box<Histogram>,
        /// Whether the literal specifies `counter_reset_hint`. Tests compare the hint only if it is
        /// specified.
        hint_set: bool,
    },
}

/// Parses a series description into its labels and values.
///
/// # Errors
/// Returns the first syntax error, or an error if the description expands to more than 2^20 values.
pub fn parse_series_desc(input: &str) -> Result<(Labels, Vec<SequenceValue>), ParseError> {
    let options = Options::all();
    let mut parser = Parser::new(input, &options)?;
    let (labels, end) = parser.metric()?;
    let mut scanner = Scanner { input, pos: end };
    Ok((labels, scanner.values()?))
}

impl Parser<'_> {
    /// Parses a metric name and label set. Returns the labels and their end offset, without reading
    /// further.
    fn metric(&mut self) -> ParseResult<(Labels, usize)> {
        let mut pairs = Vec::new();
        let mut end = 0;
        // Look ahead by byte instead of by token, so that the lexer does not read the values after
        // the first space.
        let first = self.input.bytes().next();
        if first != Some(b'{') {
            let token = self.next();
            if !token.kind.is_metric_name() {
                return self.unexpected(token);
            }
            pairs.push((METRIC_NAME.to_owned(), self.text(token).to_owned()));
            end = token.span.end as usize;
        }
        if self.input.as_bytes().get(end) == Some(&b'{') {
            self.next();
            end = self.label_set(&mut pairs)?;
        }
        // A name before the braces takes precedence over a name inside them.
        let named_outside = first != Some(b'{');
        if named_outside {
            let mut first = true;
            pairs.retain(|(n, _)| n != METRIC_NAME || std::mem::take(&mut first));
        }
        Labels::from_pairs(pairs)
            .map(|labels| (labels, end))
            .or_else(|e| self.fail(Span { start: 0, end: end as u32 }, e.to_string()))
    }

    fn label_set(&mut self, pairs: &mut Vec<(String, String)>) -> ParseResult<usize> {
        loop {
            let token = self.next();
            let name = match token.kind {
                Kind::RightBrace => return Ok(token.span.end as usize),
                Kind::Identifier => self.text(token).to_owned(),
                Kind::String => self.unquoted_text(token)?,
                _ => return self.unexpected_in(token, LABEL),
            };
            let next = self.next();
            match next.kind {
                Kind::Eql => {
                    let value = self.next();
                    if value.kind != Kind::String {
                        return self.unexpected_in(value, LABEL_VALUE);
                    }
                    pairs.push((name, self.unquoted_text(value)?));
                    let next = self.next();
                    match next.kind {
                        Kind::RightBrace => return Ok(next.span.end as usize),
                        Kind::Comma => {}
                        _ => return self.unexpected_in(next, LABEL_NEXT),
                    }
                }
                // A quoted string on its own is the metric name.
                Kind::RightBrace if token.kind == Kind::String => {
                    pairs.push((METRIC_NAME.to_owned(), name));
                    return Ok(next.span.end as usize);
                }
                Kind::Comma if token.kind == Kind::String => {
                    pairs.push((METRIC_NAME.to_owned(), name));
                }
                _ => return self.unexpected_in(next, LABEL_EQUAL),
            }
        }
    }
}

/// The scanner for the values of a series description.
struct Scanner<'a> {
    input: &'a str,
    pos: usize,
}

impl<'a> Scanner<'a> {
    fn fail<T>(&self, start: usize, message: impl Into<String>) -> ParseResult<T> {
        let span = Span { start: start as u32, end: self.input.len() as u32 };
        Err(ParseError::new(self.input, span, message))
    }

    fn rest(&self) -> &'a str {
        &self.input[self.pos..]
    }

    fn peek(&self) -> Option<u8> {
        self.input.as_bytes().get(self.pos).copied()
    }

    fn eat(&mut self, text: &str) -> bool {
        let hit = self.rest().starts_with(text);
        self.pos += if hit { text.len() } else { 0 };
        hit
    }

    fn spaces(&mut self) -> bool {
        let before = self.pos;
        while self.peek().is_some_and(|b| matches!(b, b' ' | b'\t' | b'\n' | b'\r')) {
            self.pos += 1;
        }
        self.pos > before
    }

    fn values(&mut self) -> ParseResult<Vec<SequenceValue>> {
        let mut values = Vec::new();
        loop {
            let spaced = self.spaces();
            let Some(b) = self.peek() else { return Ok(values) };
            let start = self.pos;
            if !spaced {
                return self.unexpected(start);
            }
            match b {
                b'_' => {
                    self.pos += 1;
                    let count = self.repetitions()?.unwrap_or(1);
                    self.check_capacity(start, &values, count)?;
                    values.extend((0..count).map(|_| SequenceValue::Omitted));
                }
                b'{' => self.histograms(&mut values)?,
                _ => self.floats(&mut values)?,
            }
        }
    }

    fn unexpected<T>(&self, start: usize) -> ParseResult<T> {
        let shown: String = self.input[start..].chars().take(10).collect();
        self.fail(start, format!("unexpected {} in series values", super::quote(&shown)))
    }

    /// Fails if adding `count` values would exceed [`MAX_VALUES`].
    fn check_capacity(
        &self,
        start: usize,
        values: &[SequenceValue],
        count: u64,
    ) -> ParseResult<()> {
        if values.len() as u64 + count > MAX_VALUES {
            let message = format!("series exceeds the limit of {MAX_VALUES} values");
            return self.fail(start, message);
        }
        Ok(())
    }

    /// Parses an optional repetition `xN` and returns N.
    fn repetitions(&mut self) -> ParseResult<Option<u64>> {
        if !self.eat("x") {
            return Ok(None);
        }
        let start = self.pos;
        while self.peek().is_some_and(|b| b.is_ascii_digit()) {
            self.pos += 1;
        }
        let digits = &self.input[start..self.pos];
        digits
            .parse()
            .map(Some)
            .or_else(|e| self.fail(start, format!("invalid repetition in series values: {e}")))
    }

    fn floats(&mut self, values: &mut Vec<SequenceValue>) -> ParseResult<()> {
        let start = self.pos;
        let mut value = match self.word() {
            Some("stale") => stale_nan(),
            Some(_) => return self.unexpected(start),
            None => self.signed(start)?,
        };
        let step = match self.peek() {
            Some(b'+' | b'-') => Some(self.signed(start)?),
            _ => None,
        };
        let repetitions = self.repetitions()?;
        if step.is_some() && repetitions.is_none() {
            return self.unexpected(self.pos.min(self.input.len()));
        }
        let count = repetitions.map_or(1, |n| n.saturating_add(1));
        self.check_capacity(start, values, count)?;
        for _ in 0..count {
            values.push(SequenceValue::Float(value));
            value += step.unwrap_or(0.0);
        }
        Ok(())
    }

    /// Consumes and returns a word, unless it is a number such as `Inf` or `NaN`.
    fn word(&mut self) -> Option<&'a str> {
        let end = self.rest().find(|c: char| !(c == '_' || c.is_ascii_alphanumeric()));
        let word = &self.rest()[..end.unwrap_or(self.rest().len())];
        let is_word = word.starts_with(|c: char| c.is_ascii_alphabetic())
            && !word.eq_ignore_ascii_case("inf")
            && !word.eq_ignore_ascii_case("nan");
        self.pos += if is_word { word.len() } else { 0 };
        is_word.then_some(word)
    }

    /// Parses a number with an optional sign. Errors are reported at offset `start`.
    fn signed(&mut self, start: usize) -> ParseResult<f64> {
        let negative = self.eat("-");
        if !negative {
            self.eat("+");
        }
        let value = self.unsigned(start)?;
        Ok(if negative { -value } else { value })
    }

    fn unsigned(&mut self, start: usize) -> ParseResult<f64> {
        let from = self.pos;
        if self.peek().is_some_and(|b| b.is_ascii_alphabetic()) {
            while self.peek().is_some_and(|b| b.is_ascii_alphanumeric()) {
                self.pos += 1;
            }
        } else {
            while let Some(b) = self.peek() {
                let exponent_sign = matches!(b, b'+' | b'-')
                    && self.pos > from
                    && matches!(self.input.as_bytes()[self.pos - 1], b'e' | b'E');
                if !(b.is_ascii_digit() || matches!(b, b'.' | b'_' | b'e' | b'E') || exponent_sign)
                {
                    break;
                }
                self.pos += 1;
            }
        }
        let text = &self.input[from..self.pos];
        if text.is_empty() {
            return self.unexpected(start);
        }
        number(text).or_else(|message| self.fail(from, message))
    }
}
