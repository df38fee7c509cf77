//! Estimates of the memory that the `regex` crate needs for a pattern. The crate limits the size of
//! an automaton, but reports neither that size nor the size of its other structures.

/// Size of the syntax tree nodes of a literal character, in bytes.
const LITERAL_BYTES: usize = 96;
/// Size of the nodes of an operator, a group or a case-insensitive character, in bytes.
const OPERATOR_BYTES: usize = 320;
/// Size of an ASCII class, such as `\w` or `[a-z]`, in bytes.
const CLASS_BYTES: usize = 1 << 10;
/// Size of a Unicode class or a case-insensitive class, in bytes. Both can have thousands of ranges.
const UNICODE_CLASS_BYTES: usize = 32 << 10;
/// Charge for a wide range in a case-insensitive pattern, in bytes. It limits CPU time, because case
/// folding visits each of up to a million characters.
const CASE_FOLDING_BYTES: usize = 1 << 20;
/// Maximum size of the cache of the lazy DFA, in bytes. This is the default of the `regex` crate.
const MAX_DFA_BYTES: usize = 2 << 20;
/// Maximum size of the one-pass DFA, which the `regex` crate builds only for capture groups.
const MAX_ONE_PASS_BYTES: usize = 1 << 20;
/// Assumed ratio of the size of a DFA to the size of its NFA.
const DFA_RATIO: usize = 16;

/// Returns the temporary memory for translating and parsing a Go pattern, in bytes.
pub(super) fn of_parsing(pattern: &str) -> usize {
    let sets_flag_i = |rest: &str| rest.trim_start_matches(['m', 's', 'U']).starts_with('i');
    let ignores_case = pattern.split("(?").skip(1).any(sets_flag_i);
    let class = if ignores_case { UNICODE_CLASS_BYTES } else { CLASS_BYTES };
    let literal = if ignores_case { OPERATOR_BYTES } else { LITERAL_BYTES };
    let (mut bytes, mut total) = (pattern.bytes(), 0_usize);
    while let Some(byte) = bytes.next() {
        total = total.saturating_add(match byte {
            b'\\' => match bytes.next() {
                Some(b'p' | b'P') => UNICODE_CLASS_BYTES,
                Some(b'd' | b'D' | b's' | b'S' | b'w' | b'W') => class,
                _ => literal,
            },
            b'[' => class,
            b'.' | b'+' | b'*' | b'?' | b'(' | b'|' | b'{' | b'^' | b'$' => OPERATOR_BYTES,
            _ => literal,
        });
    }
    let folded = if ignores_case { wide_ranges(pattern) } else { 0 };
    total.saturating_add(folded.saturating_mul(CASE_FOLDING_BYTES))
}

/// Returns an upper bound of the number of ranges and classes with thousands of characters.
fn wide_ranges(pattern: &str) -> usize {
    let is_wide = |pair: &&[u8]| {
        // In UTF-8, the characters from U+0800 start with a byte of at least 0xE0.
        matches!(
            pair,
            [b'\\', b'p' | b'P' | b'D' | b'S' | b'W' | b'x'] | [b':', b'^'] | [b'-', 0xE0..=0xFF]
        )
    };
    pattern.as_bytes().windows(2).filter(is_wide).count()
}

/// Returns the size limit of the lazy DFA for an NFA of at most `nfa` bytes.
pub(super) fn dfa_limit(nfa: usize) -> usize {
    (DFA_RATIO * nfa).min(MAX_DFA_BYTES)
}

/// Returns the memory of a compiled expression whose NFA has at most `nfa` bytes.
pub(super) fn of_compiled(nfa: usize, capture_groups: usize) -> usize {
    // The `regex` crate has one NFA for each direction, and a matcher has one NFA and its search
    // state. The lazy DFA rarely fills its cache.
    let automata = 2 * nfa + dfa_limit(nfa) / 8;
    match capture_groups {
        0 => automata,
        // A search keeps the positions of all groups for each state of the NFA.
        _ => nfa
            .saturating_mul(capture_groups)
            .saturating_add(automata + (DFA_RATIO * nfa).min(MAX_ONE_PASS_BYTES)),
    }
}
