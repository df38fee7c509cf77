//! The state of a pushed group, and the rule that merges concurrent changes to it.
//!
//! Every change has a [`Stamp`] that is higher than all stamps that its node has seen. Each family
//! has the value of its highest stamp, unless a `PUT` or `DELETE` has a higher one. The result of
//! [`Group::merge`] therefore does not depend on the order or on repetitions of its inputs.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use varve_model::{Error, LabelSet, Labels, METRIC_NAME};
use varve_push::Family;
use varve_runtime::random_bytes;

const PUSH_TIME: &str = "push_time_seconds";
const PUSH_FAILURE_TIME: &str = "push_failure_time_seconds";

/// The labels that identify a group within its tenant. Unlike in [`Labels`], an empty value differs
/// from a missing label.
pub(crate) type GroupingLabels = BTreeMap<String, String>;

/// The position of a change in a group's history: a time in milliseconds since the epoch, and a
/// random number that breaks ties.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Stamp(pub(crate) i64, pub(crate) u32);

/// The metrics pushed with one set of grouping labels.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Group {
    pub(crate) labels: GroupingLabels,
    /// The stamp of the last change.
    pub(crate) changed: Stamp,
    /// The stamp of the last `PUT` or `DELETE`.
    pub(crate) cleared: Stamp,
    /// Time of the last change in milliseconds since the epoch, or `None` if it deleted the group.
    pub(crate) pushed_ms: Option<i64>,
    pub(crate) families: BTreeMap<String, StampedFamily>,
}

/// The series of one metric family, without the grouping labels.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StampedFamily {
    pub(crate) stamp: Stamp,
    pub(crate) series: Arc<[(Labels, f64)]>,
}

impl Stamp {
    /// Returns a stamp that is higher than this one, even if the clock is behind.
    pub(crate) fn next(self, now_ms: i64) -> Self {
        Self(now_ms.max(self.0.saturating_add(1)), u32::from_le_bytes(random_bytes()))
    }
}

impl Group {
    /// Returns the change that a `POST` makes, or a `PUT` if `replaces_all` is set.
    ///
    /// As in Pushgateway, grouping labels override the labels of the series, and the two push time
    /// metrics override pushed metrics of the same names.
    pub(crate) fn pushed(
        labels: GroupingLabels,
        mut families: Vec<Family>,
        replaces_all: bool,
        (stamp, now_ms): (Stamp, i64),
    ) -> Self {
        families.retain(|family| ![PUSH_TIME, PUSH_FAILURE_TIME].contains(&family.name.as_str()));
        let stamped = |Family { name, series }| {
            let own =
                |(all, value): (Labels, f64)| (all.filter(|n| !labels.contains_key(n)), value);
            (name, StampedFamily { stamp, series: series.into_iter().map(own).collect() })
        };
        let families = families.into_iter().map(stamped).collect();
        let cleared = if replaces_all { stamp } else { Stamp::default() };
        Self { labels, changed: stamp, cleared, pushed_ms: Some(now_ms), families }
    }

    /// Returns the change that a `DELETE` makes.
    pub(crate) fn deleted(labels: GroupingLabels, stamp: Stamp) -> Self {
        Self { labels, changed: stamp, cleared: stamp, ..Self::default() }
    }

    /// Adds the changes that `other` contains.
    pub(crate) fn merge(&mut self, other: Self) {
        if other.changed >= self.changed {
            (self.labels, self.changed) = (other.labels, other.changed);
            self.pushed_ms = other.pushed_ms;
        }
        self.cleared = self.cleared.max(other.cleared);
        for (name, family) in other.families {
            if self.families.get(&name).is_none_or(|own| own.stamp < family.stamp) {
                self.families.insert(name, family);
            }
        }
        self.families.retain(|_, family| family.stamp >= self.cleared);
    }

    /// Checks that the grouping labels are valid and that no series occurs twice.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        Labels::from_pairs(&self.labels).map_err(|e| Error::invalid(e.to_string()))?;
        let mut seen = LabelSet::default();
        match self.own_series().find(|(labels, _)| !seen.insert(labels.clone())) {
            None => Ok(()),
            Some((labels, _)) => Err(Error::invalid(format!(
                "pushed metrics are invalid or inconsistent with existing metrics: {} was \
                 collected before",
                self.with_grouping_labels(&labels)
            ))),
        }
    }

    /// Returns the current value of each series. A deleted group has none.
    pub(crate) fn samples(&self) -> impl Iterator<Item = (Labels, Option<f64>)> + Send {
        self.own_series().map(|(labels, value)| (self.with_grouping_labels(&labels), Some(value)))
    }

    /// Returns a staleness marker for each series that `next` no longer has.
    pub(crate) fn stale_markers<'a>(
        &'a self,
        next: &Self,
    ) -> impl Iterator<Item = (Labels, Option<f64>)> + Send + use<'a> {
        let kept: LabelSet = next.own_series().map(|(labels, _)| labels).collect();
        let removed = self.own_series().filter(move |(labels, _)| !kept.contains(labels));
        removed.map(|(labels, _)| (self.with_grouping_labels(&labels), None))
    }

    /// Returns all series without the grouping labels, including the two push time metrics.
    fn own_series(&self) -> impl Iterator<Item = (Labels, f64)> + Send {
        let gauge = |name, value| (Labels::from_sorted([(METRIC_NAME, name)].into_iter()), value);
        let times = self.pushed_ms.map(|pushed_ms| {
            [gauge(PUSH_TIME, pushed_ms as f64 / 1_000.0), gauge(PUSH_FAILURE_TIME, 0.0)]
        });
        let pushed = self.families.values().flat_map(|family| family.series.iter().cloned());
        pushed.chain(times.into_iter().flatten())
    }

    fn with_grouping_labels(&self, own: &Labels) -> Labels {
        let mut builder = own.builder();
        for (name, value) in &self.labels {
            builder.set(name, value);
        }
        builder.build()
    }
}
