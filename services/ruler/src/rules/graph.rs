//! Finds the groups whose output a group reads, among the groups of all tenants.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use varve_model::TenantId;
use varve_runtime::block_in_place;

use super::dependencies::Selector;
use super::{Group, GroupKey};

/// The rules that write each metric, each as its group and its index.
type Writers = BTreeMap<String, Vec<(Arc<Group>, usize)>>;
/// The groups whose output a group reads, each with its ID.
type InputGroups = Arc<[(Arc<Group>, String)]>;

/// One version of all groups, indexed by the metrics that they write.
#[derive(Default)]
pub(crate) struct RuleGraph {
    pub(crate) groups: Arc<BTreeMap<GroupKey, Arc<Group>>>,
    writers: BTreeMap<TenantId, Writers>,
    /// The results of [`Self::input_groups`] so far.
    inputs: Mutex<BTreeMap<GroupKey, InputGroups>>,
}

impl RuleGraph {
    pub(crate) fn new(groups: Arc<BTreeMap<GroupKey, Arc<Group>>>) -> Self {
        let mut writers = BTreeMap::<TenantId, Writers>::new();
        for group in groups.values() {
            let by_metric = writers.entry(group.key.tenant.clone()).or_default();
            for (index, rule) in group.rules.iter().enumerate() {
                for metric in rule.metrics() {
                    let rules = by_metric.entry(metric.to_owned()).or_default();
                    rules.push((Arc::clone(group), index));
                }
            }
        }
        Self { groups, writers, inputs: Mutex::default() }
    }

    /// Returns the rules of a tenant that write `metric`, each as its group and its index.
    pub(crate) fn writers(&self, tenant: &TenantId, metric: &str) -> &[(Arc<Group>, usize)] {
        self.writers.get(tenant).and_then(|all| all.get(metric)).map_or(&[], Vec::as_slice)
    }

    /// Returns the groups whose output the group `key` can select, which may include that group.
    pub(crate) fn input_groups(&self, key: &GroupKey) -> InputGroups {
        if let Some(known) = self.inputs.lock().get(key) {
            return Arc::clone(known);
        }
        let Some(reader) = self.groups.get(key) else { return Arc::default() };
        // The search compares each selector with many rules.
        let inputs = block_in_place(|| self.find_input_groups(reader));
        self.inputs.lock().insert(key.clone(), Arc::clone(&inputs));
        inputs
    }

    fn find_input_groups(&self, reader: &Group) -> InputGroups {
        let mut inputs = BTreeMap::new();
        for selector in reader.rules.iter().flat_map(|rule| rule.inputs().selectors) {
            for tenant in reader.sources.iter() {
                let named = selector.metric().map(|metric| self.writers(tenant, metric));
                let all = self.writers.get(tenant).filter(|_| named.is_none());
                let all = all.into_iter().flat_map(BTreeMap::values).flatten();
                for (group, index) in named.into_iter().flatten().chain(all) {
                    if !inputs.contains_key(&group.key) && group.may_feed(*index, &selector) {
                        inputs.insert(&group.key, (Arc::clone(group), group.key.id()));
                    }
                }
            }
        }
        inputs.into_values().collect()
    }
}

impl Group {
    /// Returns whether `selector` can match a series of the rule with this index.
    pub(crate) fn may_feed(&self, index: usize, selector: &Selector) -> bool {
        let rule = &self.rules[index];
        let each = self.key.each.as_ref().filter(|each| !rule.labels.contains_key(&each.label));
        each.is_none_or(|each| selector.allows(&each.label, &each.value))
            && rule.metrics().any(|metric| selector.dependency(rule, metric).is_some())
    }
}
