//! Counts the active series of each group in a hash range. A *group* consists of the series that
//! have the same values of some labels, and a *grouping* is the list of these labels.
//!
//! The series are visited once, when a grouping is first used. Its counts are then updated whenever
//! a series becomes active or inactive. A group without active series takes no memory.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hash::Hash;
use std::sync::atomic::{AtomicUsize, Ordering};

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use parking_lot::RwLock;
use varve_model::{HashRange, Labels, TenantId};
use xxhash_rust::xxh64::xxh64;

use crate::index::Index;
use crate::index::dictionary::{Dictionary, PairId};
use crate::index::shared_labels::SharedLabels;
use crate::series::Series;
use crate::series::map::PAGES_PER_LOCK;
use crate::state::State;
use crate::state::sweep::step;
use crate::state::tenant::Tenant;

/// Maximum number of labels of a grouping. Further labels are ignored.
const MAX_LABELS: usize = 4;
/// Number of periods after which an unused grouping is dropped.
const MAX_UNUSED_PERIODS: usize = 12;
/// Maximum number of characters of a label value in the name of a group.
const MAX_VALUE_CHARS: usize = 80;
/// The item of a [`GroupKey`] for a label that the series do not have.
const ABSENT: PairId = PairId::MAX;

/// The label pairs of a group. Their IDs are not reused while the group has a series.
type GroupKey = [PairId; MAX_LABELS];

/// The counts of one grouping in one hash range.
#[derive(Debug)]
pub(crate) struct GroupCounts {
    by: Vec<String>,
    range: HashRange,
    /// The lowest series reference that the first count has not reached.
    counted_until: u64,
    series: HashMap<GroupKey, u32>,
    /// The number of active released series, by [`group_hash`].
    released: HashMap<u64, u32>,
    unused_periods: AtomicUsize,
}

impl GroupCounts {
    pub(crate) fn is_for(&self, by: &[String], range: HashRange) -> bool {
        self.range == range && self.by == by
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.counted_until == u64::MAX
    }

    pub(crate) fn mark_used(&self) {
        self.unused_periods.store(0, Ordering::Relaxed);
    }

    /// Returns the number of active series in the group of `labels`.
    pub(crate) fn get(&self, labels: &Labels, index: &Index) -> u64 {
        let key = self.by.iter().zip(0..MAX_LABELS).try_fold(
            [ABSENT; MAX_LABELS],
            |mut key, (name, at)| {
                let value = labels.get(name);
                if !value.is_empty() {
                    key[at] = index.find(name, value)?;
                }
                Some(key)
            },
        );
        let in_head = key.and_then(|key| self.series.get(&key));
        let released = self.released.get(&group_hash(&self.by, |name| labels.get(name)));
        in_head.into_iter().chain(released).copied().map(u64::from).sum()
    }

    /// Returns the [`group_name`] and the series count of the `limit` largest groups. Released
    /// series are not included.
    pub(crate) fn largest(&self, limit: usize, dictionary: &Dictionary) -> Vec<(String, u64)> {
        let mut largest = BinaryHeap::new();
        for (key, count) in &self.series {
            let group = (Reverse(*count), key);
            if largest.len() < limit {
                largest.push(group);
            } else if let Some(mut smallest) = largest.peek_mut().filter(|other| group < **other) {
                *smallest = group;
            }
        }
        let name = |key: &GroupKey| group_name(&self.by, |name| dictionary.value(key, name));
        largest.into_iter().map(|(Reverse(count), key)| (name(key), count.into())).collect()
    }

    /// Records that `series` has become active or inactive.
    pub(crate) fn update(&mut self, series: &Series, dictionary: &Dictionary, is_active: bool) {
        if series.reference >= self.counted_until || !self.range.contains(series.first_hash()) {
            return;
        }
        let (mut key, pairs) = ([ABSENT; MAX_LABELS], series.record.pairs());
        for (item, name) in key.iter_mut().zip(&self.by) {
            let has_name = |id: &PairId| dictionary.get(*id).is_some_and(|p| *p.name == **name);
            *item = pairs.iter().copied().find(has_name).unwrap_or(ABSENT);
        }
        update_count(&mut self.series, key, is_active);
    }

    /// Adds a released series to the count of its group, or subtracts it. `hash` is its
    /// [`Labels::hash64`].
    pub(crate) fn update_released(&mut self, labels: SharedLabels<'_>, hash: u64, is_active: bool) {
        if self.range.contains(hash) {
            let group = group_hash(&self.by, |name| labels.get(name));
            update_count(&mut self.released, group, is_active);
        }
    }

    /// Like [`Self::update_released`], for a series without labels. `groups` has the [`group_hash`] of
    /// each of its groups. The groups of other groupings are counted too, but are never looked up.
    pub(crate) fn update_unlabeled(&mut self, groups: &[u64], hash: u64, is_active: bool) {
        if self.range.contains(hash) {
            for group in groups {
                update_count(&mut self.released, *group, is_active);
            }
        }
    }

    /// Records that `periods` have passed. Returns whether the grouping is in use.
    pub(crate) fn advance(&mut self, periods: usize) -> bool {
        self.released.shrink_to_fit();
        self.series.shrink_to(2 * self.series.len());
        *self.unused_periods.get_mut() += periods;
        *self.unused_periods.get_mut() < MAX_UNUSED_PERIODS
    }
}

/// Increments or decrements the count of a group, and removes a count of zero.
fn update_count<K: Hash + Eq>(counts: &mut HashMap<K, u32>, group: K, is_active: bool) {
    match counts.entry(group) {
        entry if is_active => *entry.or_default() += 1,
        Entry::Occupied(count) if *count.get() == 1 => _ = count.remove(),
        entry => _ = entry.and_modify(|count| *count -= 1),
    }
}

/// Counts the groups of a tenant by the labels `by` in `range`, unless their counts exist. Holds the
/// lock for a few series at a time.
pub(crate) fn count(state: &RwLock<State>, id: &TenantId, by: &[String], range: HashRange) {
    let pages = match state.read().tenants.get(id) {
        Some(tenant) if tenant.active.grouping(by, range).is_none() => tenant.series.pages(),
        _ => return,
    };
    for pages in pages.chunks(PAGES_PER_LOCK) {
        let until = (pages[pages.len() - 1] + 1) * 64;
        step(state, |state| state.tenants.get_mut(id).map(|t| t.count(by, range, pages, until)));
    }
    // Series may have been created in the meantime.
    if let Some(tenant) = state.write().tenants.get_mut(id) {
        let mut rest = tenant.series.pages();
        rest.retain(|page| Some(page) > pages.last());
        tenant.count(by, range, &rest, u64::MAX);
    }
}

impl Tenant {
    /// Continues the first count of a grouping with `pages`, which must be the last pages before the
    /// reference `until` that this count has not visited.
    fn count(&mut self, by: &[String], range: HashRange, pages: &[u64], until: u64) {
        let active = &mut self.active;
        let existing = active.groupings.iter().position(|g| g.is_for(by, range));
        let at = existing.unwrap_or_else(|| {
            let mut grouping = GroupCounts {
                by: by.to_vec(),
                range,
                counted_until: 0,
                series: HashMap::new(),
                released: HashMap::new(),
                unused_periods: AtomicUsize::new(0),
            };
            for (hash, labels) in active.released_labels() {
                grouping.update_released(labels, hash, true);
            }
            for (hash, groups) in active.unlabeled.iter() {
                grouping.update_unlabeled(groups, hash, true);
            }
            active.groupings.push(grouping);
            active.groupings.len() - 1
        });
        // A concurrent count of the same grouping may be ahead.
        let (grouping, map) = (&mut active.groupings[at], &self.series);
        let from = grouping.counted_until;
        grouping.counted_until = from.max(until);
        for series in map.in_pages(pages) {
            if series.reference >= from && map.is_active(series.reference) {
                grouping.update(series, self.index.dictionary(), true);
            }
        }
    }
}

/// Returns a hash of a group. `value` returns the value of a label. Manifests store the result,
/// so the function must not change. A collision affects only the limits of the sender's own tenant.
pub(crate) fn group_hash<'a>(by: &[String], value: impl Fn(&str) -> &'a str) -> u64 {
    by.iter().fold(0, |hash, name| xxh64(value(name).as_bytes(), xxh64(name.as_bytes(), hash)))
}

/// Formats a group like a selector, for example `{cluster="eu-1"}`. `value` returns the value of a
/// label. Long values are truncated.
pub(crate) fn group_name<'a>(by: &[String], value: impl Fn(&str) -> &'a str) -> String {
    varve_model::promql::label_set(by.iter().map(|name| (name, truncated(value(name)))))
}

/// Truncates a label value for a message.
pub(crate) fn truncated(value: &str) -> String {
    value.chars().take(MAX_VALUE_CHARS).collect()
}
