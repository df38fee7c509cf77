//! The rule that spreads the replicas of a group over zones.
//!
//! A group is *spread* if none of its replicas could move to a zone that has at least two replicas
//! fewer. Three replicas are therefore in three zones, regardless of the sizes of the zones. All
//! nodes without a zone count as one zone.

use std::collections::BTreeMap;

/// A set of nodes with their zones.
#[derive(Default)]
pub(crate) struct Zones<'a> {
    by_node: BTreeMap<u64, &'a str>,
    by_zone: BTreeMap<&'a str, Vec<u64>>,
}

impl<'a> FromIterator<(u64, &'a str)> for Zones<'a> {
    fn from_iter<I: IntoIterator<Item = (u64, &'a str)>>(nodes: I) -> Self {
        let mut zones = Self::default();
        for (node, zone) in nodes {
            zones.by_node.insert(node, zone);
            zones.by_zone.entry(zone).or_default().push(node);
        }
        zones
    }
}

impl Zones<'_> {
    /// Returns whether `node` is in the set.
    pub(crate) fn contains(&self, node: u64) -> bool {
        self.by_node.contains_key(&node)
    }

    /// Returns the nodes of each zone.
    pub(crate) fn members(&self) -> impl Iterator<Item = &[u64]> {
        self.by_zone.values().map(Vec::as_slice)
    }

    /// Returns how many nodes of `group` are in the zone of `node`.
    pub(crate) fn count_in_zone_of(&self, node: u64, group: &[u64]) -> usize {
        let zone = self.by_node.get(&node);
        group.iter().filter(|other| self.by_node.get(*other) == zone).count()
    }

    /// Returns whether `group` is spread over the zones of this set, which must contain its nodes.
    pub(crate) fn is_spread(&self, group: &[u64]) -> bool {
        let count = |node: &u64| self.count_in_zone_of(*node, group);
        let most = group.iter().map(count).max().unwrap_or(0);
        let mut unused =
            self.members().filter_map(|nodes| nodes.iter().find(|node| !group.contains(node)));
        most <= 1 || unused.all(|node| count(node) + 1 >= most)
    }
}
