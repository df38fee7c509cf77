//! Rewrites the two notations that Prometheus accepts and libyaml rejects: the escape sequence `\'`
//! in double-quoted scalars, and tabs before comments and on blank lines.
//!
//! The same bytes are ordinary text in other places. The parser therefore first locates the scalars
//! in a copy in which these bytes are masked. Masking preserves the offsets and the structure.

use std::borrow::Cow;

use super::events::{Event, EventKind, EventParser, Style};
use super::tree::MAX_DEPTH;

/// Returns `input` in the notation of libyaml. `input` must not start with a byte order mark.
pub(super) fn normalize(input: &[u8]) -> Cow<'_, [u8]> {
    let masked = mask(input);
    if masked == input || str::from_utf8(input).is_err() {
        return Cow::Borrowed(input);
    }
    let mut parser = EventParser::new(&masked);
    let (mut output, mut copied, mut depth) = (Vec::new(), 0, 0);
    while depth <= MAX_DEPTH {
        // If the copy is invalid, the rest of the input stays unchanged.
        let Ok(Event { kind, span, .. }) = parser.next_event() else {
            return Cow::Owned([&output[..], &input[copied..]].concat());
        };
        match kind {
            EventKind::Scalar { style, .. } if !span.is_empty() => {
                output.extend_from_slice(&masked[copied..span.start]);
                copied = span.end;
                output.extend(span.filter_map(|at| match (input[at], masked[at], style) {
                    (b'\\', b'/', Style::DoubleQuoted) => None,
                    (b'\t', b' ', Style::Plain) => Some(b' '),
                    (original, ..) => Some(original),
                }));
            }
            EventKind::ListStart | EventKind::MappingStart => depth += 1,
            EventKind::End => depth -= 1,
            EventKind::StreamEnd => break,
            _ => {}
        }
    }
    output.extend_from_slice(&masked[copied..]);
    Cow::Owned(output)
}

/// Replaces `\'` with `/'`, and the leading tabs of comment lines and blank lines with spaces.
fn mask(input: &[u8]) -> Vec<u8> {
    let mut masked = input.to_vec();
    for line in masked.split_mut(|byte| *byte == b'\n') {
        let indent = line.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
        if matches!(line.get(indent), None | Some(b'#' | b'\r')) {
            line[..indent].fill(b' ');
        }
    }
    let mut is_escaped = false;
    for (at, byte) in input.iter().enumerate() {
        if is_escaped && *byte == b'\'' {
            masked[at - 1] = b'/';
        }
        is_escaped = *byte == b'\\' && !is_escaped;
    }
    masked
}
