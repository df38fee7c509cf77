//! Go-compatible unquoting of string literals. [`varve_model::promql`] does the reverse.
//!
//! As in Go, an unquoted literal may contain arbitrary bytes.

use varve_model::promql::is_printable;

/// Formats a character like Go's `%#U`, for example `U+0061 'a'`.
pub(crate) fn unicode_rune(c: char) -> String {
    if is_printable(c) {
        format!("U+{:04X} '{c}'", u32::from(c))
    } else {
        format!("U+{:04X}", u32::from(c))
    }
}

/// Unquotes a string literal, or returns `None` if it is invalid. Go escape sequences are decoded
/// within `"` and `'`, but not within backticks.
pub(crate) fn unquote(literal: &str) -> Option<Vec<u8>> {
    let bytes = literal.as_bytes();
    let quote = *bytes.first()?;
    if bytes.len() < 2 || bytes.last() != Some(&quote) {
        return None;
    }
    let inner = &bytes[1..bytes.len() - 1];
    match quote {
        b'`' => return (!inner.contains(&b'`')).then(|| inner.to_vec()),
        b'"' | b'\'' => {}
        _ => return None,
    }
    let mut out = Vec::with_capacity(inner.len());
    let mut rest = inner;
    while let Some((&b, tail)) = rest.split_first() {
        rest = match b {
            b'\n' => return None,
            b if b == quote => return None,
            b'\\' => unescape(tail, quote, &mut out)?,
            b => {
                out.push(b);
                tail
            }
        };
    }
    Some(out)
}

/// Decodes the escape sequence after a backslash into `out`, and returns the remaining input.
fn unescape<'a>(rest: &'a [u8], quote: u8, out: &mut Vec<u8>) -> Option<&'a [u8]> {
    let (&c, rest) = rest.split_first()?;
    let byte = match c {
        b'a' => 7,
        b'b' => 8,
        b'f' => 12,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 11,
        b'\\' => b'\\',
        b'x' | b'u' | b'U' => {
            let width = match c {
                b'x' => 2,
                b'u' => 4,
                _ => 8,
            };
            let digits = std::str::from_utf8(rest.get(..width)?).ok()?;
            if !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
                return None;
            }
            let n = u32::from_str_radix(digits, 16).ok()?;
            if c == b'x' {
                out.push(u8::try_from(n).ok()?);
            } else {
                let c = char::from_u32(n)?;
                out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            }
            return rest.get(width..);
        }
        b'0'..=b'7' => {
            let mut n = u32::from(c - b'0');
            for d in rest.get(..2)? {
                if !(b'0'..=b'7').contains(d) {
                    return None;
                }
                n = n * 8 + u32::from(d - b'0');
            }
            out.push(u8::try_from(n).ok()?);
            return rest.get(2..);
        }
        c if c == quote => c,
        _ => return None,
    };
    out.push(byte);
    Some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_are_formatted_like_go() {
        assert_eq!(unicode_rune('a'), "U+0061 'a'");
    }

    #[test]
    fn unquoting_matches_go() {
        let cases: [(&str, Option<&[u8]>); 12] = [
            (r#""a'b""#, Some(b"a'b")),
            (r#"'a"b'"#, Some(b"a\"b")),
            (r#"`\n`"#, Some(b"\\n")),
            (r#""\n\\\"""#, Some(b"\n\\\"")),
            (r#""\xff\377""#, Some(b"\xff\xff")),
            (r#""\u00e9\U0001f600""#, Some("é\u{1f600}".as_bytes())),
            (r#""\'""#, None),
            (r#""\ud800""#, None),
            (r#""\q""#, None),
            (r#""\x1""#, None),
            (r#"""#, None),
            ("", None),
        ];
        for (input, want) in cases {
            assert_eq!(unquote(input).as_deref(), want, "{input}");
        }
    }
}
