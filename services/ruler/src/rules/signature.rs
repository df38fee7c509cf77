//! Pairs each rule with its predecessor in an earlier version of the group, to keep its state.

use serde::{Deserialize, Serialize};

use super::{Kind, Rule};

/// The parts of a rule's definition by which it is recognized. Stored in the bucket as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Signature {
    /// The rule's kind, name and labels, in a format that must not change. Several rules of a group
    /// can have the same identity.
    pub(crate) identity: String,
    pub(crate) expr: String,
    pub(crate) for_ms: i64,
}

impl Rule {
    pub(crate) fn signature(&self) -> Signature {
        let (kind, for_ms) = match &self.kind {
            Kind::Record(_) => ("record", 0),
            Kind::Alert { durations, .. } => ("alert", durations.for_ms),
        };
        let identity = format!("{kind} {} {:?}", self.name, self.labels);
        Signature { identity, expr: self.expr.clone(), for_ms }
    }
}

/// Returns the index of each new rule's predecessor in `old`. No index occurs twice.
///
/// Unchanged rules are paired first, then rules whose `for` has changed. The remaining rules of an
/// identity were edited, and are paired in order. If their number has changed too, their
/// predecessors are ambiguous, and they get none.
pub(crate) fn predecessors(new: &[Signature], old: &[Signature]) -> Vec<Option<usize>> {
    let mut pairs = vec![None; new.len()];
    let mut unpaired: Vec<usize> = (0..old.len()).collect();
    for compare_for in [true, false] {
        for (rule, pair) in new.iter().zip(&mut pairs).filter(|(_, pair)| pair.is_none()) {
            let is_same = |old: &Signature| {
                (&old.identity, &old.expr) == (&rule.identity, &rule.expr)
                    && (!compare_for || old.for_ms == rule.for_ms)
            };
            *pair = unpaired.iter().position(|i| is_same(&old[*i])).map(|at| unpaired.remove(at));
        }
    }
    let edited: Vec<usize> = (0..new.len()).filter(|i| pairs[*i].is_none()).collect();
    for i in &edited {
        let with_identity = |indexes: &[usize], rules: &[Signature]| -> Vec<usize> {
            indexes.iter().copied().filter(|j| rules[*j].identity == new[*i].identity).collect()
        };
        let (after, before) = (with_identity(&edited, new), with_identity(&unpaired, old));
        if after.len() == before.len() {
            pairs[*i] = after.iter().position(|j| j == i).map(|rank| before[rank]);
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word of `new` and `old` is a rule: one character each for identity, expression and
    /// `for`. Returns one character per new rule.
    fn paired(new: &str, old: &str) -> String {
        let signature = |word: &str| Signature {
            identity: word[..1].to_owned(),
            expr: word[1..2].to_owned(),
            for_ms: word[2..].parse().unwrap(),
        };
        let parse = |text: &str| text.split(' ').map(signature).collect::<Vec<_>>();
        let pairs = predecessors(&parse(new), &parse(old)).into_iter();
        pairs.map(|pair| pair.map_or("-".to_owned(), |i| i.to_string())).collect()
    }

    #[test]
    fn rules_with_the_same_identity_keep_their_own_predecessor() {
        for (case, new, old, expected) in [
            ("reordered", "Ay1 Ax1", "Ax1 Ay1", "10"),
            ("first removed", "Ay1", "Ax1 Ay1", "1"),
            ("inserted before", "Az1 Ax1", "Ax1", "-0"),
            ("one edited and moved", "Ay1 Az1", "Ax1 Ay1", "10"),
            ("both edited", "Au1 Av1", "Ax1 Ay1", "01"),
            ("only `for` differs", "Ax2 Ax1", "Ax1 Ax2", "10"),
            ("`for` edited", "Ay3 Ax3", "Ax1 Ay1", "10"),
            ("exact duplicates", "Ax1 Ax1", "Ax1 Ax1", "01"),
            ("ambiguous", "Au1 Av1", "Ax1", "--"),
            ("renamed", "Bx1", "Ax1", "-"),
        ] {
            assert_eq!(paired(new, old), expected, "{case}");
        }
    }
}
