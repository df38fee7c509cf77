//! Parsing of histogram literals such as `{{schema:0 sum:5 count:4 buckets:[1 2 1] offset:-1}}`.
//!
//! A literal can be repeated (`{{…}}x3`), optionally with an increment or decrement
//! (`{{…}}+{{…}}x3`).

use varve_model::{Counts, Histogram, ResetHint, Span as Buckets};

use super::super::parser::ParseResult;
use super::{Scanner, SequenceValue};
use crate::eval::histogram::{FloatHistogram, IncompatibleSchemas};

/// A histogram literal, and whether it has an explicit counter reset hint.
struct Literal {
    histogram: Histogram,
    hint_set: bool,
}

impl Scanner<'_> {
    /// Parses a histogram literal with an optional increment and repetition.
    pub(super) fn histograms(&mut self, values: &mut Vec<SequenceValue>) -> ParseResult<()> {
        let start = self.pos;
        let base = self.literal()?;
        let sign = self.peek().filter(|b| matches!(b, b'+' | b'-'));
        let mut step = None;
        let mut hint_set = base.hint_set;
        if sign.is_some() {
            self.pos += 1;
            let literal = self.literal()?;
            hint_set = literal.hint_set;
            step = Some(literal.histogram);
        }
        let repetitions = self.repetitions()?;
        if step.is_some() && repetitions.is_none() {
            return self.unexpected(self.pos);
        }
        let count = repetitions.map_or(1, |n| n.saturating_add(1));
        self.check_capacity(start, values, count)?;
        let mut histogram = base.histogram;
        for left in (0..count).rev() {
            let next = match (&step, left) {
                (Some(step), 1..) => match combine(&histogram, step, sign == Some(b'-')) {
                    Ok(next) => next,
                    Err(message) => return self.fail(start, message),
                },
                (_, _) => histogram.clone(),
            };
            let this = std::mem::replace(&mut histogram, next);
            values.push(SequenceValue::Histogram { histogram: Box::new(this), hint_set });
        }
        Ok(())
    }

    fn literal(&mut self) -> ParseResult<Literal> {
        let start = self.pos;
        if !self.eat("{{") {
            return self.unexpected(start);
        }
        let mut seen: Vec<String> = Vec::new();
        let mut h = Histogram {
            schema: 0,
            zero_threshold: 0.0,
            sum: 0.0,
            reset_hint: ResetHint::Unknown,
            positive_spans: Vec::new(),
            negative_spans: Vec::new(),
            custom_bounds: Vec::new(),
            counts: Counts::Float {
                count: 0.0,
                zero: 0.0,
                positive: Vec::new(),
                negative: Vec::new(),
            },
        };
        let (mut total, mut zero_count, mut up, mut down) = (0.0, 0.0, Vec::new(), Vec::new());
        let (mut up_offset, mut down_offset) = (0, 0);
        loop {
            self.spaces();
            if self.eat("}}") {
                break;
            }
            let at = self.pos;
            let key = self.key()?;
            match key.as_str() {
                "schema" => h.schema = self.int(at)?,
                "sum" => h.sum = self.signed(at)?,
                "count" => total = self.signed(at)?,
                "z_bucket" => zero_count = self.signed(at)?,
                "z_bucket_w" => h.zero_threshold = self.signed(at)?,
                "custom_values" => h.custom_bounds = self.list(at)?,
                "buckets" => up = self.list(at)?,
                "n_buckets" => down = self.list(at)?,
                "offset" => up_offset = self.int(at)?,
                "n_offset" => down_offset = self.int(at)?,
                "counter_reset_hint" => h.reset_hint = self.hint(at)?,
                _ => {
                    let message = format!("bad histogram descriptor found: {key:?}");
                    return self.fail(at, message);
                }
            }
            if seen.contains(&key) {
                return self.fail(at, format!("duplicate key \"{key}\" in histogram"));
            }
            seen.push(key);
        }
        h.positive_spans = span(up_offset, up.len());
        h.negative_spans = span(down_offset, down.len());
        h.counts = Counts::Float { count: total, zero: zero_count, positive: up, negative: down };
        let hint_set = seen.iter().any(|k| k == "counter_reset_hint");
        Ok(Literal { histogram: h, hint_set })
    }

    fn letters(&mut self) -> String {
        let end = self.rest().find(|c: char| !(c == '_' || c.is_ascii_alphabetic()));
        let word = &self.rest()[..end.unwrap_or(self.rest().len())];
        self.pos += word.len();
        word.to_ascii_lowercase()
    }

    /// Parses `key:` and returns the key.
    fn key(&mut self) -> ParseResult<String> {
        let start = self.pos;
        let key = self.letters();
        if key.is_empty() {
            let message = "histogram description incomplete";
            return self.fail(start, message);
        }
        if !self.eat(":") {
            return self.fail(start, "missing `:` for histogram descriptor");
        }
        Ok(key)
    }

    fn int(&mut self, at: usize) -> ParseResult<i32> {
        let value = self.signed(at)?;
        let int = value as i32;
        if f64::from(int) != value {
            return self.fail(at, format!("{value} is not a 32-bit integer"));
        }
        Ok(int)
    }

    fn hint(&mut self, at: usize) -> ParseResult<ResetHint> {
        match self.letters().as_str() {
            "unknown" => Ok(ResetHint::Unknown),
            "reset" => Ok(ResetHint::CounterReset),
            "not_reset" => Ok(ResetHint::NotCounterReset),
            "gauge" => Ok(ResetHint::Gauge),
            other => self.fail(at, format!("bad counter_reset_hint {other:?}")),
        }
    }

    /// Parses a list of numbers such as `[1 2 3]`.
    fn list(&mut self, at: usize) -> ParseResult<Vec<f64>> {
        if !self.eat("[") {
            return self.unexpected(at);
        }
        let mut values = Vec::new();
        loop {
            self.spaces();
            if self.eat("]") {
                return Ok(values);
            }
            values.push(self.signed(at)?);
        }
    }
}

fn span(offset: i32, buckets: usize) -> Vec<Buckets> {
    match u32::try_from(buckets) {
        Ok(length) if length > 0 => vec![Buckets { offset, length }],
        _ => Vec::new(),
    }
}

/// Computes `a + b` or `a - b` with the semantics of the PromQL operators.
fn combine(a: &Histogram, b: &Histogram, subtract: bool) -> Result<Histogram, String> {
    if a.schema > b.schema {
        return Err(format!(
            "error combining histograms: cannot merge from schema {} to {}",
            b.schema, a.schema
        ));
    }
    let (mut sum, other) = (FloatHistogram::of(a), FloatHistogram::of(b));
    let combined = if subtract { sum.subtract(&other) } else { sum.add(&other) };
    match combined {
        Ok(_) => Ok(sum.to_model()),
        Err(IncompatibleSchemas) => {
            Err("error combining histograms: cannot mix custom and exponential buckets".into())
        }
    }
}
