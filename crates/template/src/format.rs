//! Implementations of Go's `fmt.Sprintf` and `fmt.Sprint`.

use varve_promql::number::{general, general_digits};

use crate::value::Value;

/// The flags, width and precision of a formatting verb such as `%-8.2f`.
#[derive(Default)]
struct Verb {
    left: bool,
    plus: bool,
    space: bool,
    zero: bool,
    sharp: bool,
    width: usize,
    precision: Option<usize>,
}

/// Maximum width and precision. Larger values are clamped.
const MAX_WIDTH: usize = 1_000;

/// Formats `values` like Go's `Sprintf`.
pub(crate) fn printf(format: &str, values: &[Value]) -> String {
    let mut out = String::new();
    let (mut rest, mut values) = (format, values.iter());
    while let Some((text, after)) = rest.split_once('%') {
        out.push_str(text);
        let (verb, after) = Verb::read(after);
        let Some(letter) = after.chars().next() else {
            out.push_str("%!(NOVERB)");
            return out;
        };
        rest = &after[letter.len_utf8()..];
        if letter == '%' {
            out.push('%');
            continue;
        }
        match values.next() {
            None => out.push_str(&format!("%!{letter}(MISSING)")),
            Some(value) => out.push_str(&verb.padded(verb.format_value(letter, value), value)),
        }
    }
    out.push_str(rest);
    let extra: Vec<String> = values.map(|value| format!("{}={value}", value.type_name())).collect();
    if !extra.is_empty() {
        out.push_str(&format!("%!(EXTRA {})", extra.join(", ")));
    }
    out
}

/// Formats `values` like Go's `Sprint`, which adds a space between two values if neither is a
/// string.
pub(crate) fn print(values: &[Value]) -> String {
    let mut out = String::new();
    let mut after_text = true;
    for value in values {
        let is_text = matches!(value, Value::Text(_));
        if !after_text && !is_text {
            out.push(' ');
        }
        out.push_str(&value.to_string());
        after_text = is_text;
    }
    out
}

impl Verb {
    fn read(text: &str) -> (Self, &str) {
        let mut verb = Self::default();
        let mut rest = text;
        while let Some(flag) = rest.chars().next() {
            match flag {
                '-' => verb.left = true,
                '+' => verb.plus = true,
                ' ' => verb.space = true,
                '0' => verb.zero = true,
                '#' => verb.sharp = true,
                _ => break,
            }
            rest = &rest[1..];
        }
        let (width, after) = number(rest);
        verb.width = width.unwrap_or(0);
        if let Some(after) = after.strip_prefix('.') {
            let (precision, after) = number(after);
            verb.precision = Some(precision.unwrap_or(0));
            return (verb, after);
        }
        (verb, after)
    }

    fn format_value(&self, letter: char, value: &Value) -> String {
        let truncate = |text: &str| match self.precision {
            Some(n) => text.chars().take(n).collect(),
            None => text.to_owned(),
        };
        match (letter, value) {
            ('v', Value::Float(_)) | ('f' | 'F' | 'e' | 'E' | 'g' | 'G', Value::Float(_)) => {
                let Value::Float(number) = value else { return String::new() };
                self.signed(*number < 0.0 || number.is_nan(), self.float(letter, *number))
            }
            ('d' | 'v', Value::Int(number)) => self.signed(*number < 0, number.to_string()),
            ('x', Value::Int(number)) => format!("{number:x}"),
            ('X', Value::Int(number)) => format!("{number:X}"),
            ('o', Value::Int(number)) => format!("{number:o}"),
            ('b', Value::Int(number)) => format!("{number:b}"),
            ('c', Value::Int(number)) => u32::try_from(*number)
                .ok()
                .and_then(char::from_u32)
                .unwrap_or('\u{fffd}')
                .to_string(),
            ('t', Value::Bool(on)) => on.to_string(),
            ('s' | 'v', Value::Text(text)) if letter == 's' || !self.sharp => truncate(text),
            ('q' | 'v', Value::Text(text)) => varve_promql::parse::quote(text),
            ('x', Value::Text(text)) => text.bytes().map(|b| format!("{b:02x}")).collect(),
            ('v', _) => value.to_string(),
            ('s', Value::Int(_) | Value::Float(_) | Value::Bool(_)) => bad_verb(letter, value),
            ('s', _) => value.to_string(),
            ('d', Value::Span(span)) => span.0.to_string(),
            _ => bad_verb(letter, value),
        }
    }

    fn float(&self, letter: char, number: f64) -> String {
        let lower = letter.to_ascii_lowercase();
        let text = match (lower, self.precision) {
            _ if !number.is_finite() => general(number),
            ('f', precision) => format!("{number:.*}", precision.unwrap_or(6)),
            ('e', precision) => {
                let text = format!("{number:.*e}", precision.unwrap_or(6));
                let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
                let exponent: i32 = exponent.parse().unwrap_or(0);
                let sign = if exponent < 0 { '-' } else { '+' };
                format!("{digits}e{sign}{:02}", exponent.abs())
            }
            (_, Some(digits)) => general_digits(number, digits.max(1)),
            (_, None) => general(number),
        };
        if letter.is_ascii_uppercase() { text.to_uppercase() } else { text }
    }

    /// Adds the sign that the `+` or space flag requests.
    fn signed(&self, has_sign: bool, text: String) -> String {
        match (has_sign || text.starts_with('+'), self.plus, self.space) {
            (false, true, _) => format!("+{text}"),
            (false, false, true) => format!(" {text}"),
            _ => text,
        }
    }

    fn padded(&self, text: String, value: &Value) -> String {
        let missing = self.width.saturating_sub(text.chars().count());
        if missing == 0 {
            return text;
        }
        let numeric = matches!(value, Value::Int(_) | Value::Float(_));
        if self.left {
            return text + &" ".repeat(missing);
        }
        if self.zero && numeric {
            let digits = text.trim_start_matches(['-', '+', ' ']);
            let sign = &text[..text.len() - digits.len()];
            return format!("{sign}{}{digits}", "0".repeat(missing));
        }
        " ".repeat(missing) + &text
    }
}

/// Returns Go's output for a verb that does not apply to the value's type.
fn bad_verb(letter: char, value: &Value) -> String {
    format!("%!{letter}({}={value})", value.type_name())
}

fn number(text: &str) -> (Option<usize>, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (digits, rest) = text.split_at(end);
    (digits.parse::<usize>().ok().map(|n| n.min(MAX_WIDTH)), rest)
}
