//! Regex compilation within the memory of a request, and the reuse of compiled expressions.
//!
//! Dashboards and rules repeat the same few patterns, and the querier, ingester and store-gateway
//! each compile them. Small expressions are therefore cached. A large expression is shared for as
//! long as a matcher uses it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use regex::bytes::{Regex, RegexBuilder};

use super::re2::{self, Translation};
use super::{MatcherError, cost};
use crate::RequestMemory;

/// The nesting limit for the `regex` crate. Each group allowed by the translator takes up to three
/// levels: a group, a repetition and a concatenation.
pub(super) const NEST_LIMIT: u32 = 3 * re2::MAX_NESTING as u32 + 10;
/// The lowest and the highest size limit of an NFA, in bytes.
const MIN_NFA_BYTES: usize = 8 << 10;
const MAX_NFA_BYTES: usize = 16 << 20;
/// Minimum size of an NFA per byte of its pattern, for the choice of the first size limit.
const NFA_BYTES_PER_PATTERN_BYTE: usize = 8;
/// The maximum number of cached expressions, and the maximum size of the NFA of each in bytes.
const CACHE_CAPACITY: usize = 128;
const MAX_CACHED_NFA_BYTES: usize = 32 << 10;

/// A compiled expression. Each clone has its own search caches.
#[derive(Clone)]
pub(super) struct Compiled {
    pub(super) regex: Regex,
    shared: Arc<Shared>,
}

struct Shared {
    regex: Regex,
    /// Estimated memory in bytes.
    memory: usize,
}

struct Cache {
    /// Recently compiled small expressions, newest first.
    small: VecDeque<Arc<Shared>>,
    large: Vec<Weak<Shared>>,
}

static CACHE: Mutex<Cache> = Mutex::new(Cache { small: VecDeque::new(), large: Vec::new() });

fn cache() -> MutexGuard<'static, Cache> {
    CACHE.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Compiled {
    fn new(shared: Arc<Shared>) -> Self {
        Self { regex: shared.regex.clone(), shared }
    }

    /// Returns the estimated memory in bytes.
    pub(super) fn memory(&self) -> usize {
        self.shared.memory
    }

    /// Returns the expression for a translated pattern if it is cached, and charges its memory.
    pub(super) fn cached(text: &str, memory: &RequestMemory) -> Result<Option<Self>, MatcherError> {
        let has_text = |shared: &Arc<Shared>| shared.regex.as_str() == text;
        let cache = cache();
        let small = cache.small.iter().find(|shared| has_text(shared)).cloned();
        let found = small.or_else(|| cache.large.iter().filter_map(Weak::upgrade).find(has_text));
        drop(cache);
        let Some(shared) = found else { return Ok(None) };
        memory.charge(shared.memory)?;
        Ok(Some(Self::new(shared)))
    }

    /// Compiles a translated pattern and charges its memory.
    ///
    /// Label values are always UTF-8, but the result is a byte regex because only byte regexes
    /// support an ASCII `\B`.
    pub(super) fn build(
        Translation { text, capture_groups }: &Translation,
        memory: &RequestMemory,
    ) -> Result<Self, MatcherError> {
        let first = (text.len() * NFA_BYTES_PER_PATTERN_BYTE).next_power_of_two();
        // The size of the NFA is unknown, so the limit doubles until the NFA fits.
        let mut nfa = first.clamp(MIN_NFA_BYTES, MAX_NFA_BYTES);
        let shared = loop {
            let bytes = cost::of_compiled(nfa, *capture_groups);
            memory.charge(bytes)?;
            let mut builder = RegexBuilder::new(text);
            builder.size_limit(nfa).dfa_size_limit(cost::dfa_limit(nfa)).nest_limit(NEST_LIMIT);
            match builder.build() {
                Ok(regex) => break Arc::new(Shared { regex, memory: bytes }),
                Err(regex::Error::CompiledTooBig(_)) if nfa < MAX_NFA_BYTES => nfa *= 2,
                Err(error) => return Err(MatcherError { reason: error.to_string() }),
            }
            memory.refund(bytes);
        };
        let mut cache = cache();
        if nfa <= MAX_CACHED_NFA_BYTES {
            cache.small.truncate(CACHE_CAPACITY - 1);
            cache.small.push_front(Arc::clone(&shared));
        } else {
            cache.large.retain(|shared| shared.strong_count() > 0);
            cache.large.push(Arc::downgrade(&shared));
        }
        drop(cache);
        Ok(Self::new(shared))
    }
}
