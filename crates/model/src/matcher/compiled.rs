//! Compiled regular expressions. Dashboards and rules ask for the same few again and again, of
//! querier, ingester and store-gateway each, so the last small ones are kept.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use regex::bytes::{Regex, RegexBuilder};

use super::{MatcherError, re2};

/// Levels of the crate's syntax tree: a group, a repetition and a sequence for
/// each group that the translation allows.
pub(super) const NEST_LIMIT: u32 = 3 * re2::MAX_NESTING as u32 + 10;
/// The most bytes of a compiled expression.
const MAX_BYTES: usize = 16 << 20;
/// How many are kept, and the most bytes of each.
const KEPT: usize = 128;
const KEPT_BYTES: usize = 32 << 10;

/// The newest first.
static RECENT: Mutex<VecDeque<Regex>> = Mutex::new(VecDeque::new());

/// Of bytes, as only there `\B` may be that of ASCII; the text is UTF-8.
pub(super) fn build(translated: &str) -> Result<Regex, MatcherError> {
    let recent = || RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = recent().iter().find(|known| known.as_str() == translated) {
        return Ok(known.clone());
    }
    let within =
        |bytes| RegexBuilder::new(translated).size_limit(bytes).nest_limit(NEST_LIMIT).build();
    if translated.len() <= KEPT_BYTES / 8
        && let Ok(small) = within(KEPT_BYTES)
    {
        let mut recent = recent();
        recent.truncate(KEPT - 1);
        recent.push_front(small.clone());
        return Ok(small);
    }
    within(MAX_BYTES).map_err(|e| MatcherError { reason: e.to_string() })
}
