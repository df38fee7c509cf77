//! Writers for JSON strings, arrays, timestamps and sample values.

use std::fmt::Write;

/// Appends a JSON string.
pub(crate) fn push_string(out: &mut String, text: &str) {
    out.push('"');
    let mut from = 0;
    for (i, b) in text.bytes().enumerate() {
        // Only ASCII bytes are escaped, so slicing at `i` is safe.
        let escape = match b {
            b'"' => "\\\"",
            b'\\' => "\\\\",
            b'\n' => "\\n",
            b'\r' => "\\r",
            b'\t' => "\\t",
            0..0x20 => "",
            _ => continue,
        };
        out.push_str(&text[from..i]);
        out.push_str(escape);
        if escape.is_empty() {
            // Writing to a String cannot fail.
            let _ = write!(out, "\\u{b:04x}");
        }
        from = i + 1;
    }
    out.push_str(&text[from..]);
    out.push('"');
}

/// Appends a JSON array.
pub(crate) fn push_list<T>(
    out: &mut String,
    items: impl IntoIterator<Item = T>,
    mut push: impl FnMut(&mut String, T),
) {
    out.push('[');
    for (i, item) in items.into_iter().enumerate() {
        if i > 0 {
            out.push(',');
        }
        push(out, item);
    }
    out.push(']');
}

/// Appends a time in seconds.
pub(crate) fn push_time(out: &mut String, ms: i64) {
    if ms < 0 {
        out.push('-');
    }
    let ms = ms.unsigned_abs();
    out.push_str(itoa::Buffer::new().format(ms / 1000));
    if !ms.is_multiple_of(1000) {
        // Writing to a String cannot fail.
        let _ = write!(out, ".{:03}", ms % 1000);
    }
}

/// Appends a float as a JSON string, in the shortest form that Go would print. Magnitudes below
/// 1e-6 or of at least 1e21 use exponent notation.
pub(crate) fn push_float(out: &mut String, v: f64) {
    if push_plain(out, v) {
        return;
    }
    let abs = v.abs();
    // Writing to a String cannot fail.
    let _ = match v {
        _ if v.is_nan() => write!(out, "\"NaN\""),
        f64::INFINITY => write!(out, "\"+Inf\""),
        f64::NEG_INFINITY => write!(out, "\"-Inf\""),
        _ if v != 0.0 && !(1e-6..1e21).contains(&abs) => {
            let text = format!("{v:e}");
            let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
            let (sign, exponent) = match exponent.strip_prefix('-') {
                Some(rest) => ('-', rest),
                None => ('+', exponent),
            };
            write!(out, "\"{digits}e{sign}{exponent:0>2}\"")
        }
        _ => write!(out, "\"{v}\""),
    };
}

/// Appends a float using a fast path. Returns `false` if the value is too large or too small for
/// that path. If two shortest decimal forms are equally close to the value, picks the one with an
/// even last digit, as Go does.
pub(super) fn push_plain(out: &mut String, v: f64) -> bool {
    let integer = v as i64;
    let mut digits = itoa::Buffer::new();
    let mut shortest = zmij::Buffer::new();
    let text = if integer as f64 == v
        && integer.unsigned_abs() < 1 << 53
        && v.to_bits() != (-0.0_f64).to_bits()
    {
        digits.format(integer)
    } else if (1e-5..1e16).contains(&v.abs()) {
        // `zmij` uses no exponent in this range.
        shortest.format_finite(v)
    } else {
        return false;
    };
    out.push('"');
    // `strip_suffix` would call `memcmp` for every value.
    let is_whole = matches!(text.as_bytes(), [.., b'.', b'0']);
    out.push_str(if is_whole { &text[..text.len() - 2] } else { text });
    out.push('"');
    true
}

/// Appends `[time,`, the start of a data point.
pub(super) fn open_point(out: &mut String, ms: i64) {
    out.push('[');
    push_time(out, ms);
    out.push(',');
}
