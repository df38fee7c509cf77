//! The regular expressions of `label_replace` and alert templates, whose search can be stopped.
//!
//! The `regex` crate cannot stop a search. A search that could take long therefore simulates the
//! NFA here, which is slower but calls a check for each byte.

use std::fmt;
use std::ops::Range;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use regex::bytes::{Captures, Regex};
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

/// The capture groups of one match.
enum Groups<'a> {
    OfRegex(Captures<'a>),
    OfNfa(Slots),
}

impl Groups<'_> {
    /// Returns the position of a group, unless the group is not part of the match.
    fn get(&self, index: usize) -> Option<Range<usize>> {
        match self {
            Self::OfRegex(captures) => captures.get(index).map(|group| group.range()),
            Self::OfNfa(slots) => {
                let [start, end] = *slots.as_chunks::<2>().0.get(index)?;
                Some(start?..end?)
            }
        }
    }
}

/// A compiled pattern. Its methods call `check` frequently during a long search, and stop at the
/// first error.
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
        Self::unanchored(&anchored(pattern), &RequestMemory::default())
    }

    /// Compiles a pattern like [`compile_search`](super::compile_search).
    ///
    /// # Errors
    /// Fails like that function.
    pub fn unanchored(pattern: &str, memory: &RequestMemory) -> Result<Self, MatcherError> {
        let compiled = compile_shared(pattern, memory)?;
        Ok(Self { regex: compiled.engine.clone(), compiled, nfa: OnceLock::new() })
    }

    /// Returns whether `value` contains a match.
    ///
    /// # Errors
    /// Fails if `check` fails.
    pub fn is_match(
        &self,
        value: &str,
        check: impl Fn() -> Result<(), Error>,
    ) -> Result<bool, Error> {
        Ok(self.find(value, 0, check)?.is_some())
    }

    /// If `value` matches, returns `template` with the captured groups. See [`expand`](super::expand()).
    ///
    /// Calls `reserve` with an upper bound of the length of the result in bytes.
    ///
    /// # Errors
    /// Fails if `check` or `reserve` fails.
    pub fn replace(
        &self,
        (value, template): (&str, &str),
        check: impl Fn() -> Result<(), Error>,
        reserve: impl FnOnce(usize) -> Result<(), Error>,
    ) -> Result<Option<String>, Error> {
        let groups = self.find(value, 0, check)?;
        groups.map(|groups| self.expand((value, template), &groups, reserve)).transpose()
    }

    /// Replaces every match in `value` with `template`, like Go's `Regexp.ReplaceAllString`.
    ///
    /// Before each replacement, calls `reserve` with an upper bound of the result's length so far.
    ///
    /// # Errors
    /// Fails if `check` or `reserve` fails.
    pub fn replace_all(
        &self,
        (value, template): (&str, &str),
        check: impl Fn() -> Result<(), Error>,
        reserve: impl Fn(usize) -> Result<(), Error>,
    ) -> Result<String, Error> {
        let (mut out, mut copied, mut from) = (String::new(), 0, 0);
        while from <= value.len()
            && let Some(groups) = self.find(value, from, &check)?
            && let Some(Range { start, end }) = groups.get(0)
        {
            // Each search can read the whole rest of the value.
            check()?;
            from = end + usize::from(start == end);
            // An empty match does not count inside a character, or directly after another match.
            if let Some(unmatched) = value.get(copied..start).filter(|_| end > copied || end == 0) {
                out.push_str(unmatched);
                let reserve = |bytes: usize| reserve(bytes.saturating_add(out.len()));
                let replacement = self.expand((value, template), &groups, reserve)?;
                out.push_str(&replacement);
                copied = end;
            }
        }
        Ok(out + value.get(copied..).unwrap_or_default())
    }

    /// Returns the first match that starts at or after the byte `from`.
    fn find<'a>(
        &self,
        value: &'a str,
        from: usize,
        check: impl Fn() -> Result<(), Error>,
    ) -> Result<Option<Groups<'a>>, Error> {
        let value = value.as_bytes();
        if self.compiled.memory.saturating_mul(value.len()) <= MAX_UNCHECKED_WORK {
            return Ok(self.regex.captures_at(value, from).map(Groups::OfRegex));
        }
        Ok(search(self.nfa()?, value, from, check)?.map(Groups::OfNfa))
    }

    fn expand(
        &self,
        (value, template): (&str, &str),
        groups: &Groups<'_>,
        reserve: impl FnOnce(usize) -> Result<(), Error>,
    ) -> Result<String, Error> {
        let group = |index| value.as_bytes().get(groups.get(index)?);
        reserve(max_len(template, group(0)))?;
        Ok(expand_groups(template, &self.regex, group))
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

/// Returns the groups of the leftmost match at or after the byte `from` with the highest priority.
fn search(
    nfa: &NFA,
    text: &[u8],
    from: usize,
    check: impl Fn() -> Result<(), Error>,
) -> Result<Option<Slots>, Error> {
    let unset: Slots = vec![None; nfa.group_info().slot_len()].into();
    // The paths that have reached the next byte, highest priority first.
    let mut paths = vec![(nfa.start_unanchored(), unset)];
    let (mut visited_at, mut stack) = (vec![usize::MAX; nfa.states().len()], Vec::new());
    let (mut at, mut found) = (from, None);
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

    #[test]
    fn empty_matches_are_replaced_as_in_go() {
        for (pattern, value, expected) in
            [("", "aé", "-a-é-"), ("b*", "abbé", "-a-é-"), ("a*", "aab", "-b-"), ("^", "", "-")]
        {
            let replacer = Replacer::unanchored(pattern, &RequestMemory::default()).unwrap();
            let replaced = replacer.replace_all((value, "-"), || Ok(()), |_| Ok(()));
            assert_eq!(replaced.unwrap(), expected, "{pattern}");
        }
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
            let (pattern, memory) = (pattern.concat(), RequestMemory::default());
            let replacers = [Replacer::new(&pattern), Replacer::unanchored(&pattern, &memory)];
            for replacer in replacers.iter().flatten() {
                for value in values.iter().map(String::as_bytes) {
                    for from in 0..=value.len() {
                        let expected = replacer.regex.captures_at(value, from).map(|groups| {
                            let bounds = groups.iter().map(|g| [g.map(|g| g.start()), g.map(|g| g.end())]);
                            bounds.flatten().collect::<Slots>()
                        });
                        let found = search(replacer.nfa().unwrap(), value, from, || Ok(()));
                        prop_assert_eq!(found.unwrap(), expected);
                    }
                }
            }
        }
    }
}
