//! Regex compilation, with a cache of recently compiled small expressions.
//!
//! Dashboards and rules repeat the same few patterns, and the querier, ingester and store-gateway
//! each compile them.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use regex::bytes::{Regex, RegexBuilder};

use super::{MatcherError, re2};

/// The nesting limit for the `regex` crate. Each group allowed by the translator takes up to three
/// levels: a group, a repetition and a concatenation.
pub(super) const NEST_LIMIT: u32 = 3 * re2::MAX_NESTING as u32 + 10;
/// The maximum size of a compiled expression in bytes.
const MAX_BYTES: usize = 16 << 20;
/// The maximum number of cached expressions, and the maximum size of each in bytes.
const CACHE_CAPACITY: usize = 128;
const MAX_CACHED_BYTES: usize = 32 << 10;

/// Recently compiled expressions, newest first.
static RECENT: Mutex<VecDeque<Regex>> = Mutex::new(VecDeque::new());

/// Compiles a pattern that has been translated to `regex` crate syntax, or returns it from the
/// cache.
///
/// Label values are always UTF-8, but the result is a byte regex because only byte regexes support
/// an ASCII `\B`.
pub(super) fn build(translated: &str) -> Result<Regex, MatcherError> {
    let recent = || RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(cached) = recent().iter().find(|cached| cached.as_str() == translated) {
        return Ok(cached.clone());
    }
    let compile_with_limit =
        |bytes| RegexBuilder::new(translated).size_limit(bytes).nest_limit(NEST_LIMIT).build();
    if translated.len() <= MAX_CACHED_BYTES / 8
        && let Ok(small) = compile_with_limit(MAX_CACHED_BYTES)
    {
        let mut recent = recent();
        recent.truncate(CACHE_CAPACITY - 1);
        recent.push_front(small.clone());
        return Ok(small);
    }
    compile_with_limit(MAX_BYTES).map_err(|e| MatcherError { reason: e.to_string() })
}
