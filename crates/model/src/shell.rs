//! Quoting for the commands that Varve prints.

use std::borrow::Cow;

/// Returns `word` as one argument of a POSIX shell command.
///
/// No argument can contain a NUL character. The result keeps that character.
pub fn quote(word: &str) -> Cow<'_, str> {
    shlex::Quoter::new().allow_nul(true).quote(word).expect("only a NUL character can be refused")
}

/// Returns `flag` with its value. A separate value that starts with a hyphen would be parsed as a flag.
pub fn option(flag: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };
    format!("{flag}{separator}{}", quote(value))
}

/// Returns `word` as the positional argument that ends a command.
pub fn operand(word: &str) -> String {
    let end_of_flags = if word.starts_with('-') { "-- " } else { "" };
    format!("{end_of_flags}{}", quote(word))
}
