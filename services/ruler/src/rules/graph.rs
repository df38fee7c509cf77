//! Finds the groups whose output a group reads, among the groups of all tenants.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::TenantId;

use super::dependencies::Selector;
use super::{Group, GroupKey, Output};

/// The rules that write each metric, each as its group and its index.
type Writers = BTreeMap<String, Vec<(Arc<Group>, usize)>>;

/// One version of all groups, indexed by the metrics that they write.
#[derive(Default)]
pub(crate) struct RuleGraph {
    pub(crate) groups: Arc<BTreeMap<GroupKey, Arc<Group>>>,
    writers: BTreeMap<TenantId, Writers>,
}

impl RuleGraph {
    pub(crate) fn new(groups: Arc<BTreeMap<GroupKey, Arc<Group>>>) -> Self {
        let mut writers = BTreeMap::<TenantId, Writers>::new();
        for group in groups.values() {
            let by_metric = writers.entry(group.key.tenant.clone()).or_default();
            for (index, rule) in group.rules.iter().enumerate() {
                for metric in rule.metrics() {
                    by_metric
                        .entry(metric.to_owned())
                        .or_default()
                        .push((Arc::clone(group), index));
                }
            }
        }
        Self { groups, writers }
    }

    /// Returns the rules of a tenant that write `metric`, each as its group and its index.
    pub(crate) fn writers(&self, tenant: &TenantId, metric: &str) -> &[(Arc<Group>, usize)] {
        self.writers.get(tenant).and_then(|all| all.get(metric)).map_or(&[], Vec::as_slice)
    }

    /// Returns the groups whose output a selector of `reader` can match, which may include `reader`.
    pub(crate) fn input_groups(&self, reader: &Group) -> Vec<Arc<Group>> {
        let mut inputs = BTreeMap::new();
        for selector in reader.rules.iter().flat_map(|rule| rule.inputs().selectors) {
            for tenant in reader.sources.iter() {
                let named = selector.metric().map(|metric| self.writers(tenant, metric));
                let all = self.writers.get(tenant).filter(|_| named.is_none());
                let all = all.into_iter().flat_map(BTreeMap::values).flatten();
                for (group, index) in named.into_iter().flatten().chain(all) {
                    if !inputs.contains_key(&group.key) && group.may_feed(*index, &selector) {
                        inputs.insert(&group.key, Arc::clone(group));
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
            && Output::of(rule).any(|output| selector.dependency(&output).is_some())
    }
}
