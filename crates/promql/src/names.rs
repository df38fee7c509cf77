//! The rules for metric and label names that can be written without quotes.

use std::sync::LazyLock;

use regex::Regex;

/// A naming scheme, which defines the characters allowed in unquoted names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Names {
    /// ASCII letters, digits and `_`.
    #[default]
    Ascii,
    /// The ASCII name characters, all Unicode letters, and dots. A name cannot start with a dot.
    Unicode,
}

impl Names {
    /// Returns whether `c` is allowed as the first character of a name.
    pub(crate) fn is_valid_start(self, c: char) -> bool {
        static LETTER: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r"\p{L}").expect("the pattern is valid"));
        match c.is_ascii() {
            true => c == '_' || c.is_ascii_alphabetic(),
            false => self == Self::Unicode && LETTER.is_match(c.encode_utf8(&mut [0; 4])),
        }
    }

    /// Returns whether `c` is allowed after the first character of a name.
    pub(crate) fn is_valid_continuation(self, c: char) -> bool {
        self.is_valid_start(c) || c.is_ascii_digit() || (self == Self::Unicode && c == '.')
    }

    /// Returns whether a metric name, which may contain colons, can be written without quotes.
    pub(crate) fn is_valid_unquoted_metric(self, name: &str) -> bool {
        self.is_valid_unquoted(&name.replace(':', "_"))
    }

    /// Returns whether a label name can be written without quotes.
    pub(crate) fn is_valid_unquoted(self, name: &str) -> bool {
        name.starts_with(|c| self.is_valid_start(c))
            && name.chars().all(|c| self.is_valid_continuation(c))
    }
}
