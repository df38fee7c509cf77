//! The regular expression of `label_replace`, whose search can be stopped.
//!
//! The `regex` crate cannot stop a search. A search that could take long therefore simulates the
//! NFA here, which is slower but calls a check for each byte.

use std::fmt;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use regex::bytes::Regex;
use regex_automata::nfa::thompson::{self, NFA, State};

use super::compiled::{Compiled, parse};
use super::expand::{expand_groups, max_len};
use super::stack::with_stack_for;
use super::{MatcherError, anchored, compile_shared};
use crate::{Error, RequestMemory};

/// Maximum product of the memory of an expression and the length of a value, both in bytes, that
/// the `regex` crate searches. Such a search takes a few tenths of a second at most.
const MAX_UNCHECKED_WORK: usize = 1 << 31;

/// The start and the end of each capture group, alternating.
type Slots = Rc<[Option<usize>]>;

/// A compiled pattern of `label_replace`.
pub struct Replacer {
    regex: Regex,
    compiled: Arc<Compiled<Regex>>,
    /// The NFA for long searches, which is built on first use.
    nfa: OnceLock<Result<NFA, MatcherError>>,
}

impl Replacer {
    /// Compiles a pattern like [`compile_regex`](super::compile_regex).
    ///
    /// # Errors
    /// Fails like that function.
    pub fn new(pattern: &str) -> Result<Self, MatcherError> {
        let compiled = compile_shared(&anchored(pattern), &RequestMemory::default())?;
        Ok(Self { regex: compiled.engine.clone(), compiled, nfa: OnceLock::new() })
    }

    /// If `value` matches, returns `template` with the captured groups. See [`expand`](super::expand()).
    ///
    /// Calls `check` frequently during a long search, and `reserve` with an upper bound of the length
    /// of the result in bytes.
    ///
    /// # Errors
    /// Stops at the first error of `check` or `reserve`.
    pub fn replace(
        &self,
        (value, template): (&str, &str),
        check: impl Fn() -> Result<(), Error>,
        reserve: impl FnOnce(usize) -> Result<(), Error>,
    ) -> Result<Option<String>, Error> {
        let value = value.as_bytes();
        if self.compiled.memory.saturating_mul(value.len()) <= MAX_UNCHECKED_WORK {
            let Some(captures) = self.regex.captures(value) else { return Ok(None) };
            let group = |index| captures.get(index).map(|group| group.as_bytes());
            reserve(max_len(template, group(0)))?;
            return Ok(Some(expand_groups(template, &self.regex, group)));
        }
        let Some(slots) = search(self.nfa()?, value, check)? else { return Ok(None) };
        let group = |index: usize| {
            let [start, end] = *slots.as_chunks::<2>().0.get(index)?;
            value.get(start?..end?)
        };
        reserve(max_len(template, group(0)))?;
        Ok(Some(expand_groups(template, &self.regex, group)))
    }

    fn nfa(&self) -> Result<&NFA, Error> {
        let text = self.regex.as_str();
        let build = || {
            let config = thompson::Config::new().utf8(false);
            NFA::compiler()
                .configure(config)
                .build_from_hir(&parse(text)?)
                .map_err(MatcherError::of)
        };
        let nfa = self.nfa.get_or_init(|| with_stack_for(text, build));
        nfa.as_ref().map_err(|error| Error::execution(error.to_string()))
    }
}

impl fmt::Debug for Replacer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.regex.fmt(f)
    }
}

/// Returns the groups of the leftmost match that has the highest priority.
fn search(
    nfa: &NFA,
    text: &[u8],
    check: impl Fn() -> Result<(), Error>,
) -> Result<Option<Slots>, Error> {
    let unset: Slots = vec![None; nfa.group_info().slot_len()].into();
    // The paths that have reached the next byte, highest priority first.
    let mut paths = vec![(nfa.start_unanchored(), unset)];
    let (mut visited_at, mut stack) = (vec![usize::MAX; nfa.states().len()], Vec::new());
    let (mut at, mut found) = (0, None);
    while !paths.is_empty() {
        check()?;
        stack.extend(paths.drain(..).rev());
        while let Some((id, mut slots)) = stack.pop() {
            if std::mem::replace(&mut visited_at[id.as_usize()], at) == at {
                continue;
            }
            match nfa.state(id) {
                State::ByteRange { trans } => {
                    paths.extend(trans.matches(text, at).then_some((trans.next, slots)));
                }
                State::Sparse(all) => paths.extend(all.matches(text, at).map(|next| (next, slots))),
                State::Dense(all) => paths.extend(all.matches(text, at).map(|next| (next, slots))),
                State::Look { look, next } => {
                    let holds = nfa.look_matcher().matches(*look, text, at);
                    stack.extend(holds.then_some((*next, slots)));
                }
                State::Union { alternates } => {
                    stack.extend(alternates.iter().rev().map(|next| (*next, Rc::clone(&slots))));
                }
                State::BinaryUnion { alt1, alt2 } => {
                    stack.extend([(*alt2, Rc::clone(&slots)), (*alt1, slots)]);
                }
                State::Capture { next, slot, .. } => {
                    check()?;
                    Rc::make_mut(&mut slots)[slot.as_usize()] = Some(at);
                    stack.push((*next, slots));
                }
                State::Fail => {}
                State::Match { .. } => {
                    found = Some(slots);
                    stack.clear();
                }
            }
        }
        at += 1;
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn long_search_stops_at_a_failed_check() {
        let (replacer, value) = (Replacer::new("(.*a.{500})b").unwrap(), "a".repeat(1 << 16) + "b");
        let stopped = || Err(Error::execution("stopped"));
        assert!(replacer.replace((&value, "$1"), stopped, |_| Ok(())).is_err());

        let replaced = Replacer::new("(a*)(?P<last>b)").unwrap();
        let replaced = replaced.replace((&value, "$last$1"), || Ok(()), |_| Ok(())).unwrap();
        assert_eq!(replaced, Some(format!("b{}", "a".repeat(1 << 16))));
    }

    proptest! {
        #[test]
        fn search_captures_the_same_groups_as_the_regex_crate(
            pattern in prop::collection::vec(
                prop::sample::select(&["a", "é", "(.*)", "(.+?)", "(a|ab)", "(b?)*", ".", "|", ")|(", "?", "([ab])+", "\\b", "$"][..]),
                0..6,
            ),
            values in prop::collection::vec("[abé-]{0,5}", 1..8),
        ) {
            let Ok(replacer) = Replacer::new(&pattern.concat()) else { return Ok(()) };
            for value in values.iter().map(String::as_bytes) {
                let expected = replacer.regex.captures(value).map(|groups| {
                    let bounds = groups.iter().map(|g| [g.map(|g| g.start()), g.map(|g| g.end())]);
                    bounds.flatten().collect::<Slots>()
                });
                prop_assert_eq!(search(replacer.nfa().unwrap(), value, || Ok(())).unwrap(), expected);
            }
        }
    }
}
