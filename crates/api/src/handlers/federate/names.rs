//! Escaping of metric and label names for scrapers that support only `[a-zA-Z0-9_:]`.
//!
//! Modeled on `EscapeName` in Prometheus' `common/model`. [`crate::request::params`] reverses the
//! `values` scheme.

use std::borrow::Cow;
use std::fmt::Write;

/// An escaping scheme for names that contain characters outside the legacy character set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Escaping {
    /// No escaping. The name is quoted instead.
    AllowUtf8,
    /// Each invalid character becomes `_`.
    Underscores,
    /// A dot becomes `_dot_`; an underscore or other invalid character becomes `__`.
    Dots,
    /// The name gets the prefix `U__`, and each invalid character becomes its code point.
    Values,
}

impl Escaping {
    const ALL: [Self; 4] = [Self::AllowUtf8, Self::Underscores, Self::Dots, Self::Values];

    /// Returns the name of the scheme in `Accept` and `Content-Type` headers.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::AllowUtf8 => "allow-utf-8",
            Self::Underscores => "underscores",
            Self::Dots => "dots",
            Self::Values => "values",
        }
    }

    pub(super) fn from_header(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|e| e.as_str() == name)
    }

    /// Escapes `name`.
    pub(super) fn apply(self, name: &str) -> Cow<'_, str> {
        if self == Self::AllowUtf8 || is_legacy_name(name) {
            return name.into();
        }
        let mut out = String::with_capacity(2 * name.len());
        if self == Self::Values {
            out.push_str("U__");
        }
        for (at, c) in name.char_indices() {
            match (self, c) {
                (Self::Dots | Self::Values, '_') => out.push_str("__"),
                (_, c) if is_legacy_char(at, c) => out.push(c),
                (Self::Dots, '.') => out.push_str("_dot_"),
                (Self::Dots, _) => out.push_str("__"),
                (Self::Values, c) => {
                    // Writing to a String cannot fail.
                    let _ = write!(out, "_{:x}_", u32::from(c));
                }
                (Self::Underscores | Self::AllowUtf8, _) => out.push('_'),
            }
        }
        out.into()
    }
}

/// Returns whether `name` is valid in the legacy character set.
pub(super) fn is_legacy_name(name: &str) -> bool {
    !name.is_empty() && name.char_indices().all(|(at, c)| is_legacy_char(at, c))
}

fn is_legacy_char(at: usize, c: char) -> bool {
    c.is_ascii_alphabetic() || matches!(c, '_' | ':') || (at > 0 && c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping_matches_prometheus() {
        let cases = [
            ("a_b:c1", ["a_b:c1", "a_b:c1", "a_b:c1", "a_b:c1"]),
            ("a.b_c", ["a.b_c", "a_b_c", "a_dot_b__c", "U__a_2e_b__c"]),
            ("1é", ["1é", "__", "____", "U___31__e9_"]),
        ];
        for (name, want) in cases {
            assert_eq!(Escaping::ALL.map(|e| e.apply(name)), want, "{name}");
        }
    }
}
