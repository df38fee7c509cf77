//! Finds the characters that look like a space but are ordinary text in YAML. Text that is copied
//! from a web page or a chat often contains them.

use super::Position;

/// Describes the unusual space that may have caused a failure at `position`: the first one on that
/// line, or else the nearest earlier one in an indentation or next to a key.
pub(super) fn describe(input: &str, position: Position) -> Option<String> {
    let input = input.strip_prefix('\u{feff}').unwrap_or(input);
    let lines = (1..=position.line).zip(input.lines());
    let found = lines.filter_map(|(line, text)| {
        let (at, space) = text.char_indices().find(|(_, c)| is_unusual_space(*c))?;
        let before = &text[..at];
        let key = before.trim_start_matches([' ', '-']).trim_end();
        let is_syntax = !key.starts_with('#') && !key.contains(' ');
        let column = before.chars().count() as u64 + 1;
        (is_syntax || line == position.line).then_some((Position { line, column }, space))
    });
    let (at, space) = found.last()?;
    let name = if space == '\u{a0}' { "a no-break space" } else { "an invisible character" };
    let code = u32::from(space);
    Some(format!("{at} has {name} (U+{code:04X}), which YAML does not read as a space"))
}

fn is_unusual_space(c: char) -> bool {
    !c.is_ascii() && (c.is_whitespace() || matches!(c, '\u{200b}' | '\u{2060}' | '\u{feff}'))
}
