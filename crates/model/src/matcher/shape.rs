//! Fast paths for patterns that do not need the regex engine: sets of literals, `.*`, `.+`,
//! and prefix, suffix or substring matches.

use std::sync::Arc;

use regex_syntax::hir::{Class, Hir, HirKind};

use crate::{Error, RequestMemory};

/// The maximum number of literals that a class or concatenation is expanded into.
const MAX_VALUES: usize = 256;
/// The maximum total length of the literals that a concatenation is expanded into, in bytes.
const MAX_EXPANDED_BYTES: usize = 32 << 10;
/// The memory of a literal in addition to its text, in bytes.
const VALUE_OVERHEAD: usize = 2 * size_of::<String>();

/// A pattern that can be matched with plain string operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// A sorted set of literals.
    OneOf(Arc<[String]>),
    /// A literal between two wildcards, as in `.*text.*`. Each of the three parts may be empty.
    Around(Wildcard, String, Wildcard),
}

/// The wildcard before or after the literal in [`Shape::Around`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wildcard {
    /// No wildcard.
    None,
    /// Zero or more characters (`.*`).
    Any,
    /// One or more characters (`.+`).
    Some,
}

impl Wildcard {
    fn min_len(self) -> usize {
        usize::from(self == Self::Some)
    }
}

impl Shape {
    /// Creates a shape that matches any of `values`.
    fn one_of(mut values: Vec<String>) -> Self {
        values.sort_unstable();
        values.dedup();
        Self::OneOf(values.into())
    }

    /// Returns the shape of a Go pattern such as `a|b` or `^(a\.1|b\.2)$`, and charges it to
    /// `memory`. Returns `None` for any other pattern.
    ///
    /// Grafana sends such a list for a variable, often with thousands of values. A regex parser
    /// would need a hundred times the memory of the list.
    pub(super) fn from_literal_list(
        pattern: &str,
        memory: &RequestMemory,
    ) -> Result<Option<Self>, Error> {
        // Matchers are anchored anyway.
        let pattern = pattern.strip_prefix('^').unwrap_or(pattern);
        let pattern = pattern.strip_suffix('$').unwrap_or(pattern);
        let group = pattern.strip_prefix("(?:").or_else(|| pattern.strip_prefix('('));
        let list = group.and_then(|group| group.strip_suffix(')')).unwrap_or(pattern);
        let mut count = 1;
        let mut bytes = list.bytes();
        while let Some(byte) = bytes.next() {
            match byte {
                b'|' => count += 1,
                b'\\' if bytes.next().is_some_and(|next| next.is_ascii_punctuation()) => {}
                _ if br"\.+*?()[]{}^$".contains(&byte) => return Ok(None),
                _ => {}
            }
        }
        memory.charge(count * VALUE_OVERHEAD + list.len())?;
        let (mut values, mut value) = (Vec::with_capacity(count), String::new());
        let mut chars = list.chars();
        while let Some(c) = chars.next() {
            match c {
                '|' => values.push(value.drain(..).as_str().to_owned()),
                '\\' => value.extend(chars.next()),
                _ => value.push(c),
            }
        }
        values.push(value);
        Ok(Some(Self::one_of(values)))
    }

    /// Returns the memory of the shape in bytes.
    pub(super) fn memory(&self) -> usize {
        match self {
            Self::OneOf(values) => values.iter().map(|value| VALUE_OVERHEAD + value.len()).sum(),
            Self::Around(_, text, _) => text.len(),
        }
    }

    /// Returns the shape of a parsed pattern, or `None` if it needs the engine.
    pub(super) fn from_hir(hir: &Hir) -> Option<Self> {
        values(hir).map(Self::one_of).or_else(|| around(hir))
    }

    pub(super) fn matches(&self, value: &str) -> bool {
        match self {
            Self::OneOf(values) if values.len() <= 8 => values.iter().any(|v| v == value),
            Self::OneOf(values) => values.binary_search_by(|v| v.as_str().cmp(value)).is_ok(),
            Self::Around(before, text, after) => {
                let (b, a) = (before.min_len(), after.min_len());
                if value.len() < text.len() + b + a {
                    return false;
                }
                match (before, after) {
                    (Wildcard::None, Wildcard::None) => value == text,
                    (Wildcard::None, _) => value.starts_with(text.as_str()),
                    (_, Wildcard::None) => value.ends_with(text.as_str()),
                    // Without a literal, the wildcards must count characters rather than bytes.
                    _ if text.is_empty() => value.chars().take(b + a).count() == b + a,
                    _ => {
                        let mut inner = value.chars();
                        inner.by_ref().take(b).for_each(drop);
                        inner.by_ref().rev().take(a).for_each(drop);
                        inner.as_str().contains(text.as_str())
                    }
                }
            }
        }
    }
}

/// Returns all strings that an expression matches, or `None` if there are too many.
fn values(hir: &Hir) -> Option<Vec<String>> {
    match hir.kind() {
        HirKind::Empty => Some(vec![String::new()]),
        HirKind::Literal(literal) => Some(vec![std::str::from_utf8(&literal.0).ok()?.to_owned()]),
        HirKind::Class(Class::Unicode(class)) => {
            let mut chars = Vec::new();
            for range in class.ranges() {
                for c in range.start()..=range.end() {
                    chars.push(c.to_string());
                    if chars.len() > MAX_VALUES {
                        return None;
                    }
                }
            }
            Some(chars)
        }
        HirKind::Capture(capture) => values(&capture.sub),
        HirKind::Repetition(r) if r.min == 0 && r.max == Some(1) => {
            let mut inner = values(&r.sub)?;
            inner.push(String::new());
            Some(inner)
        }
        HirKind::Concat(parts) => {
            let mut all = vec![String::new()];
            for part in parts {
                let next = values(part)?;
                let length = |values: &[String]| values.iter().map(String::len).sum::<usize>();
                let bytes = length(&all) * next.len() + length(&next) * all.len();
                if all.len() * next.len() > MAX_VALUES || bytes > MAX_EXPANDED_BYTES {
                    return None;
                }
                all = all.iter().flat_map(|a| next.iter().map(move |b| a.clone() + b)).collect();
            }
            Some(all)
        }
        HirKind::Alternation(parts) => {
            let mut all = Vec::new();
            for part in parts {
                all.extend(values(part)?);
                if all.len() > 4 * MAX_VALUES {
                    return None;
                }
            }
            Some(all)
        }
        _ => None,
    }
}

/// Recognizes patterns of the form `.*text.*`.
fn around(hir: &Hir) -> Option<Shape> {
    let one = std::slice::from_ref(hir);
    let mut parts = match hir.kind() {
        HirKind::Concat(parts) => parts.as_slice(),
        HirKind::Capture(capture) => return around(&capture.sub),
        _ => one,
    };
    let (mut before, mut after) = (Wildcard::None, Wildcard::None);
    if let Some((first, rest)) = parts.split_first()
        && let Some(wildcard) = wildcard(first)
    {
        before = wildcard;
        parts = rest;
    }
    if let Some((last, rest)) = parts.split_last()
        && let Some(wildcard) = wildcard(last)
    {
        after = wildcard;
        parts = rest;
    }
    let text = match parts {
        [] => String::new(),
        [part] => match values(part)?.as_slice() {
            [text] => text.clone(),
            _ => return None,
        },
        _ => return None,
    };
    Some(Shape::Around(before, text, after))
}

/// Recognizes `.*` and `.+`, greedy or lazy.
fn wildcard(hir: &Hir) -> Option<Wildcard> {
    let HirKind::Repetition(r) = hir.kind() else { return None };
    let HirKind::Class(Class::Unicode(class)) = r.sub.kind() else { return None };
    let [range] = class.ranges() else { return None };
    if range.start() != '\0' || range.end() != char::MAX || r.max.is_some() {
        return None;
    }
    match r.min {
        0 => Some(Wildcard::Any),
        1 => Some(Wildcard::Some),
        _ => None,
    }
}
