//! Gives imported series the labels that they would have after remote write: external labels are
//! added, replica labels are dropped, and the tenant's relabeling rules apply.

use std::collections::{BTreeMap, BTreeSet};

use varve_model::Labels;
use varve_relabel::{Rule, relabel};
use varve_tsdb::block::BlockMeta;

use super::{ImportOptions, TenantLimits};

/// The label changes for the series of one tenant.
#[derive(Clone, Debug)]
pub(super) struct Relabeling {
    /// The external labels from the options.
    external_labels: BTreeMap<String, String>,
    replica_labels: Vec<String>,
    rules: Vec<Rule>,
}

impl Relabeling {
    /// Combines the options with the tenant's limits.
    pub(super) fn new(options: &ImportOptions, limits: TenantLimits) -> Self {
        let TenantLimits {
            ha_replica_labels: mut replica_labels,
            write_relabel_configs: rules,
            ..
        } = limits;
        replica_labels.extend(options.replica_labels.iter().cloned());
        Self { external_labels: options.external_labels.clone(), replica_labels, rules }
    }

    /// Applies the tenant's rules to the result of [`Self::apply`]. Returns `None` if they drop the
    /// series.
    pub(super) fn apply_rules(&self, labels: Labels) -> Option<Labels> {
        if self.rules.is_empty() { Some(labels) } else { relabel(&labels, &self.rules) }
    }

    /// Returns the external labels of a block's series, without replica labels.
    pub(super) fn external_labels(&self, block: &BlockMeta) -> BTreeMap<String, String> {
        let configured = self.external_labels.iter().map(|(n, v)| (n.as_str(), v.as_str()));
        let all = public_labels(block).chain(configured);
        let kept = all.filter(|(name, _)| !self.drops(name));
        kept.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Returns whether a block has a replica label among its own external labels.
    pub(super) fn is_replica(&self, block: &BlockMeta) -> bool {
        block.external_labels().any(|(name, _)| self.drops(name))
    }

    /// Returns the labels of an imported series, and the name of its replica. The name is empty if
    /// the series has no replica label.
    ///
    /// As in Thanos, the external labels of a block override the series' own labels. As in remote
    /// write, the external labels from the options do not.
    pub(super) fn apply(&self, labels: &Labels, block: &BlockMeta) -> (Labels, String) {
        let mut builder = labels.builder();
        for (name, value) in block.external_labels() {
            let is_used = is_public(name) || self.drops(name);
            if is_used && !self.external_labels.contains_key(name) {
                builder.set(name, value);
            }
        }
        for (name, value) in &self.external_labels {
            if labels.get(name).is_empty() {
                builder.set(name, value);
            }
        }
        let mut replica = String::new();
        for name in &self.replica_labels {
            if !builder.get(name).is_empty() {
                replica.extend([builder.get(name), "/"]);
                builder.remove(name);
            }
        }
        (builder.build(), replica)
    }

    /// Returns the labels with which a series would be stored, or `None` if the rules drop it.
    pub(super) fn stored_labels(&self, labels: &Labels, block: &BlockMeta) -> Option<Labels> {
        self.apply_rules(self.apply(labels, block).0)
    }

    /// Returns the external labels of `block` that replace the labels of its series.
    pub(super) fn overriding<'a>(
        &self,
        block: &'a BlockMeta,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        public_labels(block)
            .filter(|(name, _)| !self.drops(name) && !self.external_labels.contains_key(*name))
    }

    /// Returns the names of the replica labels.
    pub(super) fn replica_labels(&self) -> BTreeSet<&str> {
        self.replica_labels.iter().map(String::as_str).collect()
    }

    /// Returns whether `name` is a replica label, which imported series lose.
    pub(super) fn drops(&self, name: &str) -> bool {
        self.replica_labels.iter().any(|label| label == name)
    }
}

/// Returns a block's own external labels, without internal labels such as `__org_id__`.
pub(super) fn public_labels(block: &BlockMeta) -> impl Iterator<Item = (&str, &str)> {
    block.external_labels().filter(|(name, _)| is_public(name))
}

/// Returns whether an external label becomes a label of the series.
pub(super) fn is_public(name: &str) -> bool {
    !name.starts_with("__")
}

#[cfg(test)]
mod tests {
    use varve_tsdb::block::ThanosMeta;

    use super::*;

    type Pairs<'a> = &'a [(&'a str, &'a str)];

    fn apply(series: Pairs, block: Pairs, option: Pairs) -> (Labels, String) {
        let map =
            |pairs: Pairs| pairs.iter().map(|(n, v)| (n.to_string(), v.to_string())).collect();
        let thanos = Some(ThanosMeta { labels: Some(map(block)), ..ThanosMeta::default() });
        let options = ImportOptions { external_labels: map(option), ..ImportOptions::default() };
        let relabeling = Relabeling::new(
            &options,
            TenantLimits {
                ha_replica_labels: vec!["__replica__".to_owned()],
                ..TenantLimits::default()
            },
        );
        relabeling.apply(&labels(series), &BlockMeta { thanos, ..BlockMeta::default() })
    }

    fn labels(pairs: Pairs) -> Labels {
        Labels::from_pairs(pairs.iter().copied()).expect("valid labels")
    }

    #[test]
    fn only_the_external_labels_of_a_block_override_series_labels() {
        let [series, block, option] = ["series", "block", "option"].map(|v| [("cluster", v)]);
        assert_eq!(apply(&series, &block, &[]).0, labels(&block));
        assert_eq!(apply(&series, &[], &option).0, labels(&series));
        assert_eq!(apply(&[], &block, &option).0, labels(&option));
    }

    #[test]
    fn replica_labels_are_dropped_from_every_source() {
        let (replica, expected) = ([("__replica__", "a")], (Labels::empty(), "a/".to_owned()));
        assert_eq!(apply(&replica, &[("__org_id__", "x")], &[]), expected);
        assert_eq!(apply(&[], &replica, &[]), expected);
        assert_eq!(apply(&[], &[], &replica), expected);
    }
}
