//! Marks the data points in a JSON request that have `null` in place of a number.
//!
//! `JSON.stringify` writes NaN and the infinities as `null`, so the original value is unknown. The
//! generated decoder reads such a `null` as an absent field, which means 0, or fails the whole
//! request. The body is therefore rewritten before it is decoded: each affected data point gets the
//! field `hasNull`, so that the conversion can reject that point alone.

use std::borrow::Cow;

/// Maximum nesting depth of a request. The JSON decoder has the same limit.
const MAX_DEPTH: usize = 128;
const NULL: &[u8] = b"null";
/// The text that is inserted before the closing brace of an affected data point.
const MARK: &[u8] = br#","hasNull":true"#;

/// An object or array that has been opened but not closed.
struct Container<'a> {
    /// The key of the container. The elements of an array have the key of the array.
    key: &'a [u8],
    is_array: bool,
}

impl Container<'_> {
    fn is_data_point(&self) -> bool {
        !self.is_array && matches!(self.key, b"dataPoints" | b"data_points")
    }
}

/// Returns whether `body` may contain a `null`, so that [`mark_points`] may copy it.
pub(crate) fn may_contain_null(body: &[u8]) -> bool {
    body.windows(NULL.len()).any(|bytes| bytes == NULL)
}

/// Returns `body` with the affected data points marked. Malformed JSON is left for the decoder to
/// report.
///
/// # Errors
/// Fails if the JSON is nested too deeply.
pub(crate) fn mark_points(body: &[u8]) -> Result<Cow<'_, [u8]>, String> {
    if !may_contain_null(body) {
        return Ok(Cow::Borrowed(body));
    }
    let (mut out, mut copied) = (Vec::with_capacity(body.len()), 0);
    let mut replace = |at: usize, length: usize, text: &[u8]| {
        out.extend_from_slice(&body[copied..at]);
        out.extend_from_slice(text);
        copied = at + length;
    };
    let mut path: Vec<Container<'_>> = Vec::new();
    // The most recent string. Before a value in an object, this string is the value's key.
    let mut string: &[u8] = &[];
    let (mut at, mut has_null) = (0, false);
    while let Some(byte) = body.get(at) {
        let key = path.last().filter(|parent| parent.is_array).map_or(string, |array| array.key);
        match byte {
            b'"' => {
                string = string_at(&body[at + 1..]);
                at += string.len() + 1;
            }
            b'{' | b'[' if path.len() == MAX_DEPTH => {
                return Err(format!("JSON is nested more than {MAX_DEPTH} levels deep"));
            }
            b'{' | b'[' => path.push(Container { key, is_array: *byte == b'[' }),
            b'}' | b']' => {
                // An unknown field within a data point can have the key of a data point.
                let closes_point = path.pop().is_some_and(|closed| closed.is_data_point())
                    && !path.iter().any(Container::is_data_point);
                if closes_point && std::mem::take(&mut has_null) {
                    replace(at, 0, MARK);
                }
            }
            b'n' if body[at..].starts_with(NULL) && is_number_of_point(&path, key) => {
                has_null = true;
                // The decoder accepts `null` for these alternatives of a `oneof`, but not for a
                // plain number. A 0 could conflict with another alternative.
                if !is_number_value(key) && !is_attribute_double(key) {
                    replace(at, NULL.len(), b"0");
                }
            }
            _ => {}
        }
        at += 1;
    }
    replace(body.len(), 0, &[]);
    Ok(Cow::Owned(out))
}

/// Returns the bytes up to the first unescaped quote.
fn string_at(bytes: &[u8]) -> &[u8] {
    let mut end = 0;
    while let Some(byte) = bytes.get(end).filter(|byte| **byte != b'"') {
        end += if *byte == b'\\' { 2 } else { 1 };
    }
    &bytes[..end.min(bytes.len())]
}

/// Returns whether the value with the given `key` is a number that determines a sample or a label
/// of a data point. Exemplars do not count, because a point is stored without an invalid exemplar.
fn is_number_of_point(path: &[Container<'_>], key: &[u8]) -> bool {
    let Some(point) = path.iter().position(Container::is_data_point) else { return false };
    let Some(field) = path.get(point + 1) else {
        return matches!(key, b"sum" | b"zeroThreshold" | b"zero_threshold")
            || is_number_value(key);
    };
    match field.key {
        b"explicitBounds" | b"explicit_bounds" => true,
        b"quantileValues" | b"quantile_values" => matches!(key, b"quantile" | b"value"),
        b"attributes" => is_attribute_double(key),
        _ => false,
    }
}

fn is_number_value(key: &[u8]) -> bool {
    matches!(key, b"asDouble" | b"as_double" | b"asInt" | b"as_int")
}

fn is_attribute_double(key: &[u8]) -> bool {
    matches!(key, b"doubleValue" | b"double_value")
}
