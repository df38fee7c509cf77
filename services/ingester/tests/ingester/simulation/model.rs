//! Reference model that tracks sent and acknowledged samples and validates reads against them.

use std::collections::BTreeMap;

/// The identity of a sample: tenant, partition, series and timestamp.
pub(crate) type Key = (usize, u32, u32, i64);

/// A sample value, compared by bits. All test values are positive, so the derived order matches the
/// order used to resolve conflicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Value {
    Float(u64),
    /// Bits of the sum, which is the only field that varies between the test's histograms.
    Histogram(u64),
}

/// The outcome of sending a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SendOutcome {
    Acknowledged,
    /// The append failed, or its response does not identify which samples were refused.
    Unknown,
}

/// The history of one key.
#[derive(Clone, Debug, Default)]
struct KeyHistory {
    /// The value that a reader saw after the last restart.
    seen: Option<Value>,
    /// Values sent since the last restart, in order, excluding refused values.
    sent: Vec<(Value, SendOutcome)>,
}

#[derive(Default)]
pub(crate) struct Model {
    known: BTreeMap<Key, KeyHistory>,
}

impl Model {
    pub(crate) fn sent(&mut self, key: Key, value: Value, outcome: SendOutcome) {
        self.known.entry(key).or_default().sent.push((value, outcome));
    }

    /// Checks the samples that were read. If `restarted` is set, no earlier append is still in
    /// flight, so a missing sample can never appear later.
    pub(crate) fn check(
        &mut self,
        actual: &BTreeMap<Key, Value>,
        restarted: bool,
    ) -> Result<(), String> {
        for (key, value) in actual {
            if !self.known.contains_key(key) {
                return Err(format!("{key:?} was never sent, but has value {value:?}"));
            }
        }
        for (key, known) in &mut self.known {
            known.check(actual.get(key).copied(), restarted).map_err(|e| format!("{key:?} {e}"))?;
        }
        if restarted {
            self.known.retain(|_, known| known.seen.is_some());
        }
        Ok(())
    }
}

impl KeyHistory {
    /// Checks that `actual` is the greatest acknowledged value, or a greater value that was sent.
    /// Several values are possible, because a conflicting value is accepted once the first has been
    /// shipped.
    fn check(&mut self, actual: Option<Value>, restarted: bool) -> Result<(), String> {
        let Self { seen, sent } = &*self;
        let acknowledged = sent.iter().filter(|(_, outcome)| *outcome == SendOutcome::Acknowledged);
        let least = acknowledged.map(|(value, _)| *value).chain(*seen).max();
        let known = |value| *seen == Some(value) || sent.iter().any(|(sent, _)| *sent == value);
        if actual < least || actual.is_some_and(|value| !known(value)) {
            return Err(format!("had {seen:?}, then {sent:?} were sent, but now has {actual:?}"));
        }
        if restarted {
            self.seen = actual;
            self.sent.clear();
        }
        Ok(())
    }
}
