//! Evaluates matchers in steps of bounded cost, so that the caller can pause or stop between them.
//!
//! A *cost* is an upper bound of CPU time, in units of about ten nanoseconds.

use super::automaton::Search;
use super::{MatchStrategy, Matcher};

/// Maximum cost of a step, unless one byte of the value costs more.
pub(crate) const MAX_STEP_COST: usize = 1 << 17;
/// Cost of a comparison of two short strings, including the search for a label.
const BASE_COST: usize = 8;
/// Number of bytes that a string comparison or a substring search reads per unit of cost.
const BYTES_PER_COST: usize = 4;

impl Matcher {
    /// Returns an upper bound of the time of [`Self::matches`], in units of about ten nanoseconds.
    #[inline]
    pub fn cost(&self, value: &str) -> usize {
        match &self.strategy {
            MatchStrategy::Regex(automaton) if !value.is_empty() => {
                automaton.cost_per_byte().saturating_mul(value.len() + 1)
            }
            _ => BASE_COST + value.len() / BYTES_PER_COST,
        }
    }

    /// Returns `false` only if `value` does not match. Unlike [`Self::matches`], this always takes
    /// little time.
    pub fn may_match(&self, value: &str) -> bool {
        self.cost(value) > MAX_STEP_COST / BASE_COST || self.matches(value)
    }

    /// Returns a function that performs one step of checking all `matchers`. The function returns
    /// the cost of the step and, after the last step, whether all matchers match.
    ///
    /// `value_of` returns the value of a label, or an empty string if the label is absent.
    #[inline]
    pub fn all_in_steps<'a>(
        mut matchers: &'a [Self],
        value_of: impl Fn(&str) -> &'a str,
    ) -> impl FnMut() -> (usize, Option<bool>) {
        let mut paused: Option<Search<'a>> = None;
        move || {
            let [matcher, rest @ ..] = matchers else { return (0, Some(true)) };
            let value = value_of(matcher.name());
            let (cost, is_match) = match (&matcher.strategy, matcher.cost(value)) {
                (MatchStrategy::Regex(automaton), cost) if cost > MAX_STEP_COST => {
                    let search = paused.get_or_insert_with(|| automaton.search(value));
                    let bytes = MAX_STEP_COST.div_ceil(automaton.cost_per_byte());
                    let Some(is_hit) = search.advance(bytes) else { return (MAX_STEP_COST, None) };
                    paused = None;
                    (MAX_STEP_COST, matcher.accepts(is_hit))
                }
                (_, cost) => (cost, matcher.matches(value)),
            };
            matchers = rest;
            (cost, (!is_match || rest.is_empty()).then_some(is_match))
        }
    }

    /// Returns whether all `matchers` match, like [`Self::all_in_steps`]. Calls `check` with the cost
    /// of each step.
    ///
    /// # Errors
    /// Stops at the first error of `check`.
    #[inline]
    pub fn try_all<'a, E>(
        matchers: &'a [Self],
        value_of: impl Fn(&str) -> &'a str,
        mut check: impl FnMut(usize) -> Result<(), E>,
    ) -> Result<bool, E> {
        let mut step = Self::all_in_steps(matchers, value_of);
        loop {
            let (cost, result) = step();
            check(cost)?;
            if let Some(result) = result {
                return Ok(result);
            }
        }
    }
}
