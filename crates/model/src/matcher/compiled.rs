//! Regex compilation within the memory of a request, and the reuse of compiled expressions.
//!
//! Dashboards and rules repeat the same few patterns, and the querier, ingester and store-gateway
//! each compile them. Small expressions are therefore cached. A large expression is shared for as
//! long as a matcher uses it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::Hir;

use super::re2::{self, Translation};
use super::{MatcherError, cost};
use crate::RequestMemory;

/// The nesting limit for the `regex` crate. Each group allowed by the translator takes up to three
/// levels: a group, a repetition and a concatenation.
const NEST_LIMIT: u32 = 3 * re2::MAX_NESTING as u32 + 10;
/// The lowest and the highest size limit of an NFA, in bytes.
const MIN_NFA_BYTES: usize = 8 << 10;
const MAX_NFA_BYTES: usize = 16 << 20;
/// Minimum size of an NFA per byte of its pattern, for the choice of the first size limit.
const NFA_BYTES_PER_PATTERN_BYTE: usize = 8;
/// The maximum number of cached expressions, and the maximum size of the NFA of each in bytes.
const CACHE_CAPACITY: usize = 128;
const MAX_CACHED_NFA_BYTES: usize = 32 << 10;

static REGEXES: CompiledCache<Regex> = CompiledCache::new();

/// A pattern that is compiled for the engine `T`.
pub(super) struct Compiled<T> {
    pub(super) engine: T,
    /// Estimated memory in bytes.
    pub(super) memory: usize,
    /// The translated pattern.
    text: String,
}

/// The reusable expressions of the engine `T`.
pub(super) struct CompiledCache<T>(Mutex<Entries<T>>);

struct Entries<T> {
    /// Recently compiled small expressions, newest first.
    small: VecDeque<Arc<Compiled<T>>>,
    large: Vec<Weak<Compiled<T>>>,
}

impl<T> CompiledCache<T> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(Entries { small: VecDeque::new(), large: Vec::new() }))
    }

    fn lock(&self) -> MutexGuard<'_, Entries<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the expression for a translated pattern if it is cached, and charges its memory.
    pub(super) fn get(
        &self,
        text: &str,
        memory: &RequestMemory,
    ) -> Result<Option<Arc<Compiled<T>>>, MatcherError> {
        let has_text = |compiled: &Arc<Compiled<T>>| compiled.text == text;
        let cache = self.lock();
        let small = cache.small.iter().find(|compiled| has_text(compiled)).cloned();
        let found = small.or_else(|| cache.large.iter().filter_map(Weak::upgrade).find(has_text));
        drop(cache);
        let Some(compiled) = found else { return Ok(None) };
        memory.charge(compiled.memory)?;
        Ok(Some(compiled))
    }

    /// Compiles a translated pattern and charges its memory. `build` receives a size limit in bytes,
    /// and returns `None` if the NFA exceeds that limit.
    pub(super) fn build(
        &self,
        Translation { text, capture_groups }: &Translation,
        memory: &RequestMemory,
        build: impl Fn(usize) -> Result<Option<T>, MatcherError>,
    ) -> Result<Arc<Compiled<T>>, MatcherError> {
        let first = (text.len() * NFA_BYTES_PER_PATTERN_BYTE).next_power_of_two();
        // The size of the NFA is unknown, so the limit doubles until the NFA fits.
        let mut nfa = first.clamp(MIN_NFA_BYTES, MAX_NFA_BYTES);
        let compiled = loop {
            let bytes = cost::of_compiled(nfa, *capture_groups);
            memory.check_timeout()?;
            memory.charge(bytes)?;
            match build(nfa)? {
                Some(engine) => {
                    break Arc::new(Compiled { engine, memory: bytes, text: text.clone() });
                }
                None if nfa < MAX_NFA_BYTES => nfa *= 2,
                None => return Err(MatcherError::of(regex::Error::CompiledTooBig(nfa))),
            }
            memory.refund(bytes);
        };
        let mut cache = self.lock();
        if nfa <= MAX_CACHED_NFA_BYTES {
            cache.small.truncate(CACHE_CAPACITY - 1);
            cache.small.push_front(Arc::clone(&compiled));
        } else {
            cache.large.retain(|compiled| compiled.strong_count() > 0);
            cache.large.push(Arc::downgrade(&compiled));
        }
        drop(cache);
        Ok(compiled)
    }
}

/// Returns the expression of the `regex` crate for a translated pattern, and charges its memory.
///
/// Label values are always UTF-8, but the result is a byte regex because only byte regexes support
/// an ASCII `\B`.
pub(super) fn regex(
    translation: &Translation,
    memory: &RequestMemory,
) -> Result<Arc<Compiled<Regex>>, MatcherError> {
    let build = |nfa| {
        let mut builder = RegexBuilder::new(&translation.text);
        builder.size_limit(nfa).dfa_size_limit(cost::dfa_limit(nfa)).nest_limit(NEST_LIMIT);
        match builder.build() {
            Ok(regex) => Ok(Some(regex)),
            Err(regex::Error::CompiledTooBig(_)) => Ok(None),
            Err(error) => Err(MatcherError::of(error)),
        }
    };
    let cached = REGEXES.get(&translation.text, memory)?;
    cached.map_or_else(|| REGEXES.build(translation, memory, build), Ok)
}

/// Parses a translated pattern with the syntax of [`regex()`].
pub(super) fn parse(text: &str) -> Result<Hir, MatcherError> {
    let mut parser = ParserBuilder::new().utf8(false).nest_limit(NEST_LIMIT).build();
    parser.parse(text).map_err(MatcherError::of)
}
