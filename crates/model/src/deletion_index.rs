//! Finds the deletions that may apply to a series, without checking each deletion.
//!
//! Each selector is filed under the value prefixes of one of its matchers. The chosen matcher is the
//! one whose prefixes the fewest other selectors share.

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::HashMap;

use crate::{Deletion, Labels, Matcher};

/// The index of a deletion, and the index of one of its selectors.
type SelectorId = (usize, usize);

/// Deletions, indexed by the label values that their selectors require.
#[derive(Debug, Default)]
pub struct DeletionIndex {
    deletions: Vec<Deletion>,
    by_name: BTreeMap<String, Prefixes>,
    /// The selectors without matchers.
    unconditional: Vec<SelectorId>,
}

/// The selectors that are filed under one label name.
#[derive(Debug, Default)]
struct Prefixes {
    selectors: HashMap<Vec<u8>, Vec<SelectorId>>,
    /// The lengths of the keys of `selectors`.
    lengths: BTreeSet<usize>,
}

impl DeletionIndex {
    /// Indexes `deletions`.
    pub fn new(deletions: Vec<Deletion>) -> Self {
        let mut uses: HashMap<(&str, &[u8]), usize> = HashMap::new();
        for matcher in deletions.iter().flat_map(|deletion| &deletion.selectors).flatten() {
            for prefix in matcher.prefixes() {
                *uses.entry((matcher.name(), prefix)).or_default() += 1;
            }
        }
        let rank = |matcher: &&Matcher| {
            let prefixes = matcher.prefixes().into_iter();
            prefixes.map(|prefix| (prefix.is_empty(), uses[&(matcher.name(), prefix)])).max()
        };
        let (mut by_name, mut unconditional) = (BTreeMap::<_, Prefixes>::new(), Vec::new());
        for (at, deletion) in deletions.iter().enumerate() {
            for (selector, matchers) in deletion.selectors.iter().enumerate() {
                let Some(matcher) = matchers.iter().min_by_key(rank) else {
                    unconditional.push((at, selector));
                    continue;
                };
                let filed = by_name.entry(matcher.name().to_owned()).or_default();
                for prefix in matcher.prefixes() {
                    filed.selectors.entry(prefix.to_vec()).or_default().push((at, selector));
                    filed.lengths.insert(prefix.len());
                }
            }
        }
        drop(uses);
        Self { deletions, by_name, unconditional }
    }

    /// Returns all deletions.
    pub fn deletions(&self) -> &[Deletion] {
        &self.deletions
    }

    /// Returns the selectors that may match a series, each with the index of its deletion. The list
    /// has every selector that matches, possibly more than once.
    pub fn candidates(&self, labels: &Labels) -> Vec<(usize, &[Matcher])> {
        let mut found = self.unconditional.clone();
        for (name, Prefixes { selectors, lengths }) in &self.by_name {
            let value = labels.get(name).as_bytes();
            let prefixes = lengths.iter().map_while(|length| value.get(..*length));
            found.extend(prefixes.filter_map(|prefix| selectors.get(prefix)).flatten());
        }
        let resolve =
            |(at, selector): SelectorId| (at, &self.deletions[at].selectors[selector][..]);
        found.into_iter().map(resolve).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{MatchOp, TimeRange};

    fn index(selectors: impl IntoIterator<Item = Vec<Vec<Matcher>>>) -> DeletionIndex {
        let deletion = |selectors| Deletion { version: 1, selectors, range: TimeRange::ALL };
        DeletionIndex::new(selectors.into_iter().map(deletion).collect())
    }

    #[test]
    fn series_is_checked_only_against_the_deletions_of_its_values() {
        for end in ["", ".*", "[0-9]*"] {
            let pod = |i| Matcher::new(MatchOp::Regex, "pod", &format!("p{i}-{end}")).unwrap();
            let index = index((0..500).map(|i| vec![vec![Matcher::equal("job", "a"), pod(i)]]));
            let labels = Labels::from_pairs([("job", "a"), ("pod", "p12-")]).unwrap();
            let found: Vec<usize> = index.candidates(&labels).iter().map(|(at, _)| *at).collect();
            assert_eq!(found, [12], "{end}");
        }
    }

    fn matcher() -> impl Strategy<Value = Matcher> {
        let op = prop::sample::select(&["=", "!=", "=~", "!~"][..]);
        let values = ["", "a", "ab", "a|", "b|ab", "a.*", ".*b", "ab+", "a?b", "(?i)A", "^a+"];
        (op, "[xy]", prop::sample::select(values.to_vec())).prop_map(|(op, name, value)| {
            Matcher::new(MatchOp::parse(op).unwrap(), &name, value).unwrap()
        })
    }

    proptest! {
        #[test]
        fn candidates_include_every_matching_selector(
            selectors in prop::collection::vec(
                prop::collection::vec(prop::collection::vec(matcher(), 0..3), 0..3), 0..6),
            pairs in prop::collection::btree_map("[xy]", "[ab]{1,3}", 0..3),
        ) {
            let (index, labels) = (index(selectors), Labels::from_pairs(pairs.iter()).unwrap());
            let mut found = index.candidates(&labels);
            found.retain(|(_, matchers)| matchers.iter().all(|m| m.matches(labels.get(m.name()))));
            for (at, deletion) in index.deletions().iter().enumerate() {
                prop_assert_eq!(found.iter().any(|(of, _)| *of == at), deletion.matches(&labels));
            }
        }
    }
}
