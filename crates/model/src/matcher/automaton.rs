//! The regex engine of matchers: a lazy DFA, whose search can pause after any byte.
//!
//! One byte can cost as much as a visit of all states of the NFA. The `regex` crate cannot pause a
//! search, so a large pattern and a long value could occupy a thread for minutes.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, NFA, WhichCaptures};
use regex_automata::util::pool::{Pool, PoolGuard};
use regex_automata::{Anchored, Input};
use regex_syntax::hir::{Hir, HirKind, Look};

use super::compiled::{Compiled, CompiledCache};
use super::re2::Translation;
use super::{MatcherError, cost};
use crate::RequestMemory;

/// The reason why no search fails.
const NEVER_QUITS: &str = "the DFA has no quit bytes, and may clear its cache any number of times";

static AUTOMATA: CompiledCache<Program> = CompiledCache::new();

type CreateCache = Box<dyn Fn() -> Cache + Send + Sync + UnwindSafe + RefUnwindSafe>;

/// The immutable part of an automaton.
struct Program {
    dfa: DFA,
    matches_empty: bool,
    /// The text with which every match starts.
    prefix: Box<[u8]>,
}

/// A compiled pattern that must match a whole value. Each clone has its own search caches.
pub(super) struct Automaton {
    program: Arc<Compiled<Program>>,
    caches: Pool<Cache, CreateCache>,
}

impl Clone for Automaton {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.program))
    }
}

impl Automaton {
    fn new(program: Arc<Compiled<Program>>) -> Self {
        let shared = Arc::clone(&program);
        let create: CreateCache = Box::new(move || shared.engine.dfa.create_cache());
        Self { program, caches: Pool::new(create) }
    }

    /// Returns the automaton of a translated pattern if it is cached, and charges its memory.
    pub(super) fn cached(text: &str, memory: &RequestMemory) -> Result<Option<Self>, MatcherError> {
        Ok(AUTOMATA.get(text, memory)?.map(Self::new))
    }

    /// Compiles `hir`, the syntax tree of `translation`, and charges its memory.
    pub(super) fn build(
        translation: &Translation,
        hir: Hir,
        memory: &RequestMemory,
    ) -> Result<Self, MatcherError> {
        let anchored = Hir::concat(vec![Hir::look(Look::Start), hir, Hir::look(Look::End)]);
        let build = |size_limit| {
            let config = thompson::Config::new().utf8(false).which_captures(WhichCaptures::None);
            let config = config.nfa_size_limit(Some(size_limit));
            match NFA::compiler().configure(config).build_from_hir(&anchored) {
                Ok(nfa) => Program::new(nfa, size_limit, &anchored).map(Some),
                Err(error) if error.size_limit().is_some() => Ok(None),
                Err(error) => Err(MatcherError::of(error)),
            }
        };
        AUTOMATA.build(translation, memory, build).map(Self::new)
    }

    /// Returns the estimated memory in bytes.
    pub(super) fn memory(&self) -> usize {
        self.program.memory
    }

    pub(super) fn prefix(&self) -> &[u8] {
        &self.program.engine.prefix
    }

    /// Returns the highest cost of one byte of a value.
    pub(super) fn cost_per_byte(&self) -> usize {
        self.program.engine.dfa.get_nfa().states().len()
    }

    pub(super) fn matches(&self, value: &str) -> bool {
        let Program { dfa, matches_empty, .. } = &self.program.engine;
        if value.is_empty() { *matches_empty } else { is_match(dfa, &mut self.caches.get(), value) }
    }

    /// Starts a search that returns the same result as [`Self::matches`].
    pub(super) fn search<'a>(&'a self, value: &'a str) -> Search<'a> {
        let (dfa, mut cache) = (&self.program.engine.dfa, self.caches.get());
        let state = dfa.start_state_forward(&mut cache, &input(value)).expect(NEVER_QUITS);
        Search { dfa, cache, state, rest: value.as_bytes() }
    }
}

impl Program {
    fn new(nfa: NFA, size_limit: usize, anchored: &Hir) -> Result<Self, MatcherError> {
        let config = DFA::config().cache_capacity(cost::dfa_limit(size_limit));
        // A large NFA gets the smallest cache that works, whose size is similar to its own.
        let config = config.skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).map_err(MatcherError::of)?;
        let matches_empty = is_match(&dfa, &mut dfa.create_cache(), "");
        let mut parts = anchored.kind().subs().iter().map(Hir::kind);
        let prefix = match parts.find(|part| !matches!(part, HirKind::Look(_))) {
            Some(HirKind::Literal(literal)) => literal.0.clone(),
            _ => Box::default(),
        };
        Ok(Self { dfa, matches_empty, prefix })
    }
}

fn input(value: &str) -> Input<'_> {
    Input::new(value).anchored(Anchored::Yes)
}

fn is_match(dfa: &DFA, cache: &mut Cache, value: &str) -> bool {
    dfa.try_search_fwd(cache, &input(value)).expect(NEVER_QUITS).is_some()
}

/// A paused search.
pub(super) struct Search<'a> {
    dfa: &'a DFA,
    cache: PoolGuard<'a, Cache, CreateCache>,
    state: LazyStateID,
    rest: &'a [u8],
}

impl Search<'_> {
    /// Reads at most `bytes` more bytes. Returns whether the value matches, once that is known.
    pub(super) fn advance(&mut self, bytes: usize) -> Option<bool> {
        let Self { dfa, cache, state, rest } = self;
        if rest.is_empty() {
            return Some(dfa.next_eoi_state(cache, *state).expect(NEVER_QUITS).is_match());
        }
        let (now, later) = rest.split_at(bytes.min(rest.len()));
        for byte in now {
            *state = dfa.next_state(cache, *state, *byte).expect(NEVER_QUITS);
        }
        *rest = later;
        state.is_dead().then_some(false)
    }
}
