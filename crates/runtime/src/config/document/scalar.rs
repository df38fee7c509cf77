//! Numbers and booleans in YAML 1.1 notation.

/// Parses a whole number, such as `-5`, `1_000`, `0x1F`, `010` (octal) or `1e+06`.
pub(in crate::config) fn integer(text: &str) -> Option<i128> {
    if may_separate_thousands(text) {
        return None;
    }
    let plain = text.replace('_', "").to_ascii_lowercase();
    let (sign, digits) = match plain.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, plain.strip_prefix('+').unwrap_or(&plain)),
    };
    let (digits, radix) = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8)]
        .into_iter()
        .find_map(|(prefix, radix)| Some((digits.strip_prefix(prefix)?, radix)))
        .unwrap_or((digits, 10));
    match u64::from_str_radix(digits, radix) {
        Ok(magnitude) => Some(sign * i128::from(magnitude)),
        // Helm renders large whole numbers with an exponent.
        Err(_) => float(text).filter(|number| number.fract() == 0.0).map(|number| number as i128),
    }
}

/// Returns whether the point in a number such as `500.000` may be a thousands separator.
pub(super) fn may_separate_thousands(text: &str) -> bool {
    let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    text.split_once('.').is_some_and(|(first, rest)| {
        first.parse::<u64>().is_ok_and(|number| number > 0)
            && rest.split('.').all(|group| group.len() == 3 && is_digits(group))
    })
}

/// Parses a decimal number, `.inf`, `-.inf` or `.nan`.
pub(super) fn float(text: &str) -> Option<f64> {
    match text.to_ascii_lowercase().as_str() {
        ".inf" | "+.inf" => Some(f64::INFINITY),
        "-.inf" => Some(f64::NEG_INFINITY),
        ".nan" => Some(f64::NAN),
        _ => text.replace('_', "").parse().ok().filter(|number: &f64| number.is_finite()),
    }
}

/// Parses a boolean, such as `true`, `yes` or `Off`.
pub(super) fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Some(true),
        "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}
