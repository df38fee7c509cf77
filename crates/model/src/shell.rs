//! Quoting for the commands that Varve prints.

use std::borrow::Cow;

/// Returns `word` as one argument of a POSIX shell command.
///
/// No argument can contain a NUL character. The result keeps that character.
pub fn quote(word: &str) -> Cow<'_, str> {
    shlex::Quoter::new().allow_nul(true).quote(word).expect("only a NUL character can be refused")
}
