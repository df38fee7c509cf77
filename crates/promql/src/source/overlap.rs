//! Selections *overlap* if they may select the same sample. Storage has no snapshots, so the
//! overlapping selectors of a query share one read. A sample that arrives during the query then
//! affects all of them or none.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::{MatchOp, Matcher};

use super::Selection;

/// Maximum cost of comparing the selections of a query in pairs. The remaining selections are
/// assumed to overlap.
const MAX_COMPARISON_COST: usize = 1 << 16;
/// Cost of matching a value, relative to a comparison of two label names.
const MATCH_COST: usize = 16;
/// Maximum number of labels by whose values a set of selections may be partitioned.
const MAX_PARTITION_LABELS: usize = 8;

/// The selects that one read must serve.
#[derive(Clone, Debug)]
pub struct Overlap {
    /// The identity of the read. A source may discard the read after all clones are dropped.
    pub identity: Arc<()>,
    /// The selection of each select.
    pub selections: Arc<[Selection]>,
    /// Whether selects may be repeated, so that the read must outlast the last of them.
    pub is_repeated: bool,
}

impl Overlap {
    /// Creates an overlap with a new identity.
    pub fn new(selections: Vec<Selection>, is_repeated: bool) -> Self {
        Self { identity: Arc::default(), selections: selections.into(), is_repeated }
    }
}

impl Selection {
    /// Returns true only if this selection has all series of `other`.
    pub fn has_series_of(&self, other: &Self) -> bool {
        self.matchers.iter().all(|matcher| other.matchers.contains(matcher))
    }

    /// Returns whether this selection has all raw samples that `other` needs of a common series.
    pub fn has_times_of(&self, other: &Self) -> bool {
        let has_end = match self.newest_only {
            true => other.newest_only && other.range.end == self.range.end,
            false => other.range.end <= self.range.end,
        };
        has_end && self.range.start <= other.range.start
    }

    /// Returns true only if this selection has all raw samples of `other`.
    pub fn contains(&self, other: &Self) -> bool {
        self.has_times_of(other) && self.has_series_of(other)
    }

    /// Returns the length of the time range, in milliseconds.
    pub fn length_ms(&self) -> i64 {
        self.range.end.saturating_sub(self.range.start)
    }
}

/// A selection and the index of its selector.
type Entry<'a> = (usize, &'a Selection);

/// Partitions selectors, each with its selections, into *classes* that do not overlap each other.
/// Returns the indexes of the selectors of each class, in ascending order.
pub fn overlap_classes(selectors: &[Vec<Selection>]) -> Vec<Vec<usize>> {
    let mut classes = Classes((0..selectors.len()).collect());
    let mut budget = ComparisonBudget(MAX_COMPARISON_COST);
    let entries = selectors.iter().enumerate();
    let entries = entries.flat_map(|(at, own)| own.iter().map(move |one| (at, one)));
    let mut pending: Vec<Vec<Entry<'_>>> = vec![entries.collect()];
    while let Some(set) = pending.pop() {
        if let Some(subsets) = partition_by_value(&set) {
            pending.extend(subsets);
            continue;
        }
        for (at, (selector, selection)) in set.iter().enumerate() {
            if budget.0 == 0 {
                set.iter().for_each(|(other, _)| classes.join(*selector, *other));
                break;
            }
            for (other, earlier) in &set[..at] {
                if !budget.proves_disjoint(selection, earlier) {
                    classes.join(*selector, *other);
                }
            }
        }
    }
    let mut members = vec![Vec::new(); selectors.len()];
    (0..selectors.len()).for_each(|selector| members[classes.first(selector)].push(selector));
    members.retain(|class| !class.is_empty());
    members
}

/// Partitions a set by a label that all selections compare with `=`, if their values differ.
fn partition_by_value<'a>(set: &[Entry<'a>]) -> Option<Vec<Vec<Entry<'a>>>> {
    let equalities =
        |one: &'a Selection| one.matchers.iter().filter(|matcher| matcher.op() == MatchOp::Equal);
    let [(_, first), _, ..] = set else { return None };
    equalities(first).take(MAX_PARTITION_LABELS).find_map(|label| {
        let mut subsets: BTreeMap<&str, Vec<Entry<'a>>> = BTreeMap::new();
        for entry in set {
            let own = equalities(entry.1).find(|matcher| matcher.name() == label.name())?;
            subsets.entry(own.value()).or_default().push(*entry);
        }
        (subsets.len() > 1).then(|| subsets.into_values().collect())
    })
}

/// A disjoint-set forest. Each selector refers to itself or to an earlier selector of its class.
struct Classes(Vec<usize>);

impl Classes {
    fn first(&mut self, mut selector: usize) -> usize {
        while self.0[selector] != selector {
            self.0[selector] = self.0[self.0[selector]];
            selector = self.0[selector];
        }
        selector
    }

    fn join(&mut self, a: usize, b: usize) {
        let (a, b) = (self.first(a), self.first(b));
        self.0[a.max(b)] = a.min(b);
    }
}

/// The remaining cost of comparisons.
struct ComparisonBudget(usize);

impl ComparisonBudget {
    fn spend(&mut self, cost: usize) -> bool {
        self.0 = self.0.saturating_sub(cost);
        self.0 > 0
    }

    fn proves_disjoint(&mut self, a: &Selection, b: &Selection) -> bool {
        if !self.spend(a.matchers.len().saturating_mul(b.matchers.len()).max(1)) {
            return false;
        }
        let pairs = a.matchers.iter().flat_map(|a| b.matchers.iter().map(move |b| (a, b)));
        let mut of_one_label = pairs.filter(|(a, b)| a.name() == b.name());
        !a.range.overlaps(&b.range)
            || of_one_label.any(|(a, b)| self.excludes(a, b) || self.excludes(b, a))
    }

    /// Returns true only if `b` rejects every value that `a` accepts.
    fn excludes(&mut self, a: &Matcher, b: &Matcher) -> bool {
        let is_negation =
            (a.op(), b.op()) == (MatchOp::Regex, MatchOp::NotRegex) && a.value() == b.value();
        is_negation
            || a.set_matches().is_some_and(|values| {
                values.iter().all(|value| self.spend(MATCH_COST) && !b.may_match(value))
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Engine, EngineOptions, Query};

    fn classes(text: &str) -> Vec<Vec<usize>> {
        let selections = Engine::new(EngineOptions::default()).selections(&Query::instant(text, 0));
        overlap_classes(&selections.into_iter().map(|one| vec![one]).collect::<Vec<_>>())
    }

    #[test]
    fn selectors_are_separate_only_if_they_cannot_select_the_same_sample() {
        for (text, count) in [
            ("x{a='1'} / x", 1),
            ("x{a='1'} / x{b='1'}", 1),
            ("x{a=~'1|2'} / x{a=~'2|3'}", 1),
            ("x / {job='j'}", 1),
            ("x offset 10m / rate(x[1h])", 1),
            ("x{a='1'} + x{a='2'} + x", 1),
            ("x / y", 2),
            ("x / {__name__=~'y|z'}", 2),
            ("x{a='1'} / x{a='2'}", 2),
            ("x{a='1'} / x{a!='1'}", 2),
            ("x{a='1'} / x{a=~'2.*'}", 2),
            ("x{a=~'5..'} / x{a!~'5..'}", 2),
            ("x - x offset 5m", 2),
        ] {
            assert_eq!(classes(text).len(), count, "{text}");
        }
        assert_eq!(classes("x{a='1'} + y + x + y{a='1'} + z"), [vec![0, 2], vec![1, 3], vec![4]]);
    }

    #[test]
    fn many_selectors_are_separated_by_value_or_assumed_to_overlap() {
        let chain = |op: &str| {
            let selectors: Vec<_> = (0..200).map(|i| format!("x{{a{op}'{i}'}}")).collect();
            classes(&selectors.join(" or ")).len()
        };
        assert_eq!((chain("="), chain("=~")), (200, 1));
    }
}
