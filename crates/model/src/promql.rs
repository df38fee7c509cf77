//! The PromQL notation of strings, label names, label sets and selectors.
//!
//! All code that puts a name or a value into PromQL uses these functions, so the parsers of Varve
//! and Prometheus read back exactly the same text.

use std::borrow::{Borrow, Cow};
use std::fmt::Write;
use std::sync::LazyLock;

use regex::Regex;

use crate::Matcher;

/// Formats matchers as a series selector, such as `{job="api","service.name"=~"a|b"}`.
pub fn selector(matchers: impl IntoIterator<Item = impl Borrow<Matcher>>) -> String {
    let texts = matchers.into_iter().map(|matcher| matcher.borrow().to_string());
    format!("{{{}}}", Vec::from_iter(texts).join(","))
}

/// Formats names and values like Prometheus' `Labels.String`: `{job="api", "service.name"="a"}`.
pub fn label_set(labels: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>) -> String {
    let pairs = labels
        .into_iter()
        .map(|(name, value)| format!("{}={}", label_name(name.as_ref()), quote(value.as_ref())));
    format!("{{{}}}", Vec::from_iter(pairs).join(", "))
}

/// Formats a label name for use between braces. Only legacy names stay unquoted.
pub fn label_name(name: &str) -> Cow<'_, str> {
    if is_legacy_label_name(name) { name.into() } else { quote(name).into() }
}

/// Returns whether a label name matches `[a-zA-Z_][a-zA-Z0-9_]*`.
pub fn is_legacy_label_name(name: &str) -> bool {
    is_legacy_metric_name(name) && !name.contains(':')
}

/// Returns whether a metric name matches `[a-zA-Z_:][a-zA-Z0-9_:]*`.
pub fn is_legacy_metric_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b':'))
}

/// Quotes a string like Go's `strconv.Quote`.
pub fn quote(text: &str) -> String {
    quote_bytes(text.as_bytes())
}

/// Quotes bytes like Go's `strconv.Quote`. Invalid UTF-8 is written as `\x` escapes.
pub fn quote_bytes(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len() + 2);
    out.push('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            push_rune(&mut out, c, '"');
        }
        for b in chunk.invalid() {
            // Writing to a String cannot fail.
            let _ = write!(out, "\\x{b:02x}");
        }
    }
    out.push('"');
    out
}

/// Quotes a character like Go's `%q`.
pub fn quote_rune(c: char) -> String {
    let mut out = String::from("'");
    push_rune(&mut out, c, '\'');
    out.push('\'');
    out
}

/// Returns whether `c` is printable as defined by Go's `unicode.IsPrint`: a letter, mark, number,
/// punctuation, symbol or the ASCII space.
pub fn is_printable(c: char) -> bool {
    static PRINTABLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"[\p{L}\p{M}\p{N}\p{P}\p{S}]").expect("the pattern is valid"));
    match c.is_ascii() {
        true => matches!(c, ' '..='~'),
        false => PRINTABLE.is_match(c.encode_utf8(&mut [0; 4])),
    }
}

fn push_rune(out: &mut String, c: char, quote: char) {
    let escaped = match c {
        '\u{7}' => 'a',
        '\u{8}' => 'b',
        '\u{c}' => 'f',
        '\n' => 'n',
        '\r' => 'r',
        '\t' => 't',
        '\u{b}' => 'v',
        '\\' => '\\',
        c if c == quote => quote,
        // Unlike Go, escape the replacement character, because the lexer rejects it in a query.
        c if is_printable(c) && c != char::REPLACEMENT_CHARACTER => {
            out.push(c);
            return;
        }
        c => {
            // Writing to a String cannot fail.
            let _ = match u32::from(c) {
                n if n < 0x20 || n == 0x7f => write!(out, "\\x{n:02x}"),
                n if n < 0x10000 => write!(out, "\\u{n:04x}"),
                n => write!(out, "\\U{n:08x}"),
            };
            return;
        }
    };
    out.push('\\');
    out.push(escaped);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoting_matches_go() {
        let cases = [
            ("a", r#""a""#),
            ("a\"b\\", r#""a\"b\\""#),
            ("\n\t\u{7}\u{1}\u{7f}", r#""\n\t\a\x01\x7f""#),
            ("\u{fffd}", r#""\ufffd""#),
            ("o\u{308}", "\"o\u{308}\""),
            ("é\u{200b}\u{1f600}\u{a0}", "\"é\\u200b\u{1f600}\\u00a0\""),
        ];
        for (input, want) in cases {
            assert_eq!(quote(input), want);
        }
        assert_eq!(quote_bytes(b"a\xff"), r#""a\xff""#);
        assert_eq!(quote_rune('\''), r"'\''");
    }
}
