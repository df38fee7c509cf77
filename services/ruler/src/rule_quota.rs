//! Selects the groups that fit into each tenant's `max_rules`.
//!
//! The limit only keeps new groups from starting. A group that any ruler has evaluated stays, so
//! neither a spike of `for_each` values nor a lower limit resolves an alert.

use std::collections::{BTreeMap, HashSet};

use varve_model::TenantId;

use crate::discovery::Groups;
use crate::group::Shared;
use crate::limits::weight;
use crate::rules::{ForEachValue, GroupConfig, GroupKey};
use crate::state;

/// A group definition that counts toward `max_rules` once for each of its `for_each` values.
pub(crate) struct Candidate<'a> {
    /// The key without a `for_each` value.
    pub(crate) key: GroupKey,
    pub(crate) config: &'a GroupConfig,
    /// The `for_each` values, or a single `None`.
    pub(crate) values: &'a [Option<ForEachValue>],
}

impl Candidate<'_> {
    fn keys(&self) -> impl Iterator<Item = GroupKey> {
        self.values.iter().map(|each| GroupKey { each: each.clone(), ..self.key.clone() })
    }
}

/// Returns the groups that may be loaded, and one message for each tenant that has further groups.
/// `previous` holds the groups that are loaded now.
pub(crate) fn select<'a>(
    candidates: &[Candidate<'a>],
    previous: &Groups,
    shared: &Shared,
) -> (BTreeMap<GroupKey, &'a GroupConfig>, Vec<String>) {
    let saved: HashSet<String> = shared.store.list().into_iter().map(|(name, _)| name).collect();
    let is_running = |key: &GroupKey| {
        previous.contains_key(key) || {
            let id = key.id();
            // Release 0.1.0 saves a state for every group, but no checkpoints.
            shared.checkpoints.latest(&id).is_some() || saved.contains(&state::name(&id))
        }
    };
    let (mut selected, mut totals) = (BTreeMap::new(), BTreeMap::<&TenantId, usize>::new());
    let mut incomplete = Vec::new();
    for candidate in candidates {
        let (weight, before) = (weight(candidate.config), selected.len());
        selected.extend(candidate.keys().filter(is_running).map(|key| (key, candidate.config)));
        let running = selected.len() - before;
        *totals.entry(&candidate.key.tenant).or_default() += running * weight;
        if running < candidate.values.len() {
            incomplete.push((candidate, weight));
        }
    }
    let mut errors = BTreeMap::new();
    for (candidate, weight) in incomplete {
        let GroupKey { tenant, file, name, .. } = &candidate.key;
        let (limits, total) = ((shared.limits)(tenant), totals.entry(tenant).or_default());
        for key in candidate.keys() {
            if selected.contains_key(&key) {
                continue;
            }
            if let Err(cause) = limits.check_weight(*total + weight) {
                errors.entry(tenant).or_insert_with(|| {
                    format!(
                        "failed to load some groups of tenant {tenant}, such as {name:?} in \
                         {file:?}: {cause}"
                    )
                });
                break;
            }
            *total += weight;
            selected.insert(key, candidate.config);
        }
    }
    (selected, errors.into_values().collect())
}
