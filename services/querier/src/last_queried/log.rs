//! A set of selectors with the time of their last use. Logs can be merged in any order.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use varve_model::{METRIC_NAME, MatchOp, Matcher, promql};

use super::terms::{LISTED_LABEL_OP, Term};

/// A querier records a selector once per period, which limits the number of bucket requests.
pub(super) const PERIOD_MS: i64 = 3_600_000;
/// Memory and JSON overhead of a selector or matcher in addition to its text, in bytes.
const OVERHEAD_BYTES: usize = 96;

/// The [`Term`]s of a read. The default selector matches all metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Selector(Vec<(String, String, String)>);

impl Selector {
    pub(super) fn new(terms: &[Term<'_>]) -> Self {
        Self(
            terms.iter().map(|&(name, op, value)| (name.into(), op.into(), value.into())).collect(),
        )
    }

    /// Returns the approximate size in bytes.
    pub(super) fn size(&self) -> usize {
        let matchers = self.0.iter().map(|(name, _, value)| name.len() + value.len());
        OVERHEAD_BYTES * (1 + self.0.len()) + matchers.sum::<usize>()
    }

    /// Returns the matchers. A matcher that this build cannot parse is omitted, which can only widen
    /// the selector.
    pub(crate) fn matchers(&self) -> Vec<Matcher> {
        let compile = |memory: &varve_model::RequestMemory| -> Vec<Matcher> {
            let parse = |(name, op, value): &(String, String, String)| {
                Matcher::within(MatchOp::parse(op)?, name, value, memory).ok()
            };
            self.0.iter().filter_map(parse).collect()
        };
        let unlimited = varve_model::RequestMemory::default();
        let small = unlimited.run_if_small(compile);
        small.unwrap_or_else(|| varve_runtime::block_in_place(|| compile(&unlimited)))
    }

    /// Returns the metric name, if the selector consists of one exact name.
    pub(crate) fn metric_name(&self) -> Option<&str> {
        match &self.0[..] {
            [(name, op, value)] if name == METRIC_NAME && op == MatchOp::Equal.as_str() => {
                Some(value)
            }
            _ => None,
        }
    }

    /// Returns the label whose values the request has listed, if it has read nothing else. The name
    /// is empty in a request for label names.
    pub(crate) fn listed_label(&self) -> Option<&str> {
        self.0.iter().find(|(_, op, _)| op == LISTED_LABEL_OP).map(|(name, ..)| name.as_str())
    }
}

/// Formats the selector in the syntax of Grafana's variables.
impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let matchers = self.matchers();
        let selector = promql::selector(&matchers);
        match self.listed_label() {
            None => f.write_str(&selector),
            Some("") => write!(f, "label_names({selector})"),
            Some(label) if matchers.is_empty() => write!(f, "label_values({label})"),
            Some(label) => write!(f, "label_values({selector}, {label})"),
        }
    }
}

/// The selectors that a tenant has used. All times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SelectorLog {
    /// The time at which the first querier started to record.
    started_ms: i64,
    /// The time up to which selectors may have been dropped from the log.
    dropped_until_ms: i64,
    /// The time of the tenant's first read since all queriers record every kind of read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) first_read_ms: Option<i64>,
    #[serde(with = "as_pairs")]
    pub(super) last_used: BTreeMap<Selector, i64>,
}

impl SelectorLog {
    /// Creates an empty log that is complete since `started_ms`.
    pub(super) fn new(started_ms: i64) -> Self {
        Self { started_ms, dropped_until_ms: 0, first_read_ms: None, last_used: BTreeMap::new() }
    }

    /// Returns the time since which the log has every selector.
    pub(crate) fn complete_since(&self) -> i64 {
        self.started_ms.max(self.dropped_until_ms)
    }

    /// Returns the matchers of each selector and the time of its last use, most recent first.
    /// Label lists without a metric name are omitted, because they read no particular metric.
    pub(crate) fn selectors(&self) -> impl Iterator<Item = (Vec<Matcher>, i64)> + Send {
        let mut all = self.most_recent_first();
        all.retain(|(selector, _)| selector.listed_label().is_none());
        all.into_iter().map(|(selector, time)| (selector.matchers(), time))
    }

    /// Returns the time since which the log identifies the metrics of every read, or `None` if the
    /// tenant has not read any metric.
    pub(crate) fn observed_since(&self) -> Option<i64> {
        let dropped = (self.dropped_until_ms > 0).then_some(self.dropped_until_ms);
        let oversized = self.last_used.get(&Selector::default()).copied();
        let unknown_until = dropped.max(oversized).map_or(0, period_end);
        self.first_read_ms.map(|first| first.max(unknown_until))
    }

    /// Returns the selectors that may have been used since `time_ms`. Oversized selectors are
    /// omitted, and delay [`Self::observed_since`] instead.
    pub(crate) fn used_since(&self, time_ms: i64) -> impl Iterator<Item = &Selector> {
        self.last_used
            .iter()
            .filter(move |(selector, time)| !selector.0.is_empty() && period_end(**time) > time_ms)
            .map(|(selector, _)| selector)
    }

    /// Adds a selector that counts as used at all times.
    pub(crate) fn add_permanent(&mut self, terms: &[Term<'_>]) {
        self.last_used.insert(Selector::new(terms), i64::MAX);
    }

    /// Records that the selectors used up to `time_ms` may be missing.
    pub(super) fn mark_dropped(&mut self, time_ms: i64) {
        self.dropped_until_ms = self.dropped_until_ms.max(time_ms);
    }

    /// Adds the selectors of `other`.
    pub(crate) fn merge(&mut self, other: Self) {
        self.first_read_ms = self.first_read_ms.into_iter().chain(other.first_read_ms).min();
        self.started_ms = self.started_ms.min(other.started_ms);
        self.mark_dropped(other.dropped_until_ms);
        for (selector, time) in other.last_used {
            let known = self.last_used.entry(selector).or_insert(time);
            *known = time.max(*known);
        }
    }

    /// Drops the least recently used selectors until the others fit in `max_bytes`.
    pub(super) fn truncate(&mut self, max_bytes: usize) {
        let mut bytes = 0;
        let first_excess = self.most_recent_first().into_iter().find(|(selector, _)| {
            bytes += selector.size();
            bytes > max_bytes
        });
        if let Some((_, until)) = first_excess {
            self.last_used.retain(|_, time| *time > until);
            self.mark_dropped(until);
        }
    }

    fn most_recent_first(&self) -> Vec<(&Selector, i64)> {
        let mut all: Vec<_> = self.last_used.iter().map(|(key, time)| (key, *time)).collect();
        all.sort_by_key(|(_, time)| Reverse(*time));
        all
    }
}

/// Returns the time up to which a record at `time_ms` also represents later uses of its selector.
fn period_end(time_ms: i64) -> i64 {
    (time_ms.div_euclid(PERIOD_MS) + 1).saturating_mul(PERIOD_MS)
}

/// Encodes the map as an array of pairs, because JSON keys must be strings.
mod as_pairs {
    use serde::{Deserializer, Serializer};

    use super::{BTreeMap, Deserialize, Selector};

    type Map = BTreeMap<Selector, i64>;

    pub(super) fn serialize<S: Serializer>(map: &Map, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(map)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Map, D::Error> {
        Ok(Vec::<(Selector, i64)>::deserialize(from)?.into_iter().collect())
    }
}
