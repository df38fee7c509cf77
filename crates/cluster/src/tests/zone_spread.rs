//! Checks that table versions spread replicas over zones (rule T-12). The simulation of whole
//! clusters includes this file too.

use super::Table;

/// Returns whether a replica on one of `nodes` could move to a zone with two replicas fewer.
pub(super) fn is_crowded(table: &Table, nodes: &[u64]) -> bool {
    let zone = |node: u64| table.node(node).map(|node| &node.info.zone);
    let count = |node: u64| nodes.iter().filter(|other| zone(**other) == zone(node)).count();
    let ingesters = table.nodes.iter().filter(|node| node.info.roles.contains("ingester"));
    let mut targets = ingesters.filter(|node| !node.leaving && !nodes.contains(&node.number));
    targets.any(|to| nodes.iter().any(|from| count(to.number) + 2 <= count(*from)))
}

/// Asserts that every new group is spread, or keeps all nodes of the group that it replaces. The
/// rule applies in this form only if no ingester has been down for five minutes.
pub(super) fn assert_zone_spread(versions: &[Table]) {
    let pairs = versions.iter().zip(versions.iter().skip(1));
    for (before, after) in pairs.filter(|(before, after)| before.version + 1 == after.version) {
        for (old, new) in before.partitions.iter().zip(&after.partitions) {
            let is_new = new.replicas.iter().any(|replica| replica.id >= before.next_replica);
            let nodes: Vec<u64> = new.replicas.iter().map(|replica| replica.node).collect();
            let keeps_all = old.replicas.iter().all(|r| r.node == 0 || nodes.contains(&r.node));
            assert!(
                !is_new || keeps_all || !is_crowded(before, &nodes),
                "version {} moves {:?} to the nodes {nodes:?} of {:#?}",
                after.version,
                old.replicas,
                before.nodes
            );
        }
    }
}
