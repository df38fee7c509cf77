//! Warnings about clusters that have several zones, but do not survive the loss of each of them.
//!
//! Such a cluster works, and a region may have only two zones. The warnings are therefore not
//! cluster problems, which raise an alert. All nodes without a zone count as one zone.

use std::collections::{BTreeMap, BTreeSet};

use varve_wire::v1::NodeStatus;

/// Returns one line for each zone whose loss would leave partitions without a majority of their
/// replicas. Returns no lines if all replicas are in one zone.
pub(crate) fn essential_zone_notes(nodes: &[NodeStatus]) -> Vec<String> {
    // The zones of the replicas, by partition.
    let mut groups = BTreeMap::<u32, Vec<&str>>::new();
    for node in nodes {
        for partition in &node.partitions {
            groups.entry(*partition).or_default().push(node.zone.as_str());
        }
    }
    let zones: BTreeSet<&str> = groups.values().flatten().copied().collect();
    if zones.len() < 2 {
        return Vec::new();
    }
    let note = |zone: &str| {
        let needs_zone = |group: &&Vec<&str>| {
            group.iter().filter(|other| **other == zone).count() * 2 >= group.len()
        };
        let (affected, all) = (groups.values().filter(needs_zone).count(), groups.len());
        (affected > 0).then(|| {
            format!(
                "the loss of {} would stop writes to {affected} of {all} partitions; to survive \
                 it, run at least three replicas in three zones",
                zone_label(zone)
            )
        })
    };
    zones.into_iter().filter_map(note).collect()
}

/// Returns a warning if the cluster can survive the loss of any zone with the ingester `drained`,
/// but not with the `remaining` ingesters alone.
pub(crate) fn drain_warning(
    drained: &NodeStatus,
    remaining: &[&NodeStatus],
    replication_factor: usize,
) -> Option<String> {
    let mut zones: Vec<&str> = remaining.iter().map(|node| node.zone.as_str()).collect();
    let survives_after = survives_zone_loss(&zones, replication_factor);
    zones.push(drained.zone.as_str());
    (!survives_after && survives_zone_loss(&zones, replication_factor)).then(|| {
        format!(
            "warning: one zone will hold at least half of a partition's replicas, so the loss of \
             that zone will stop writes; add an ingester to {}, or undo the drain with --cancel\n",
            zone_label(&drained.zone)
        )
    })
}

/// Returns whether a replica group can be placed so that each zone has less than half of its
/// replicas. `zones` has one entry for each ingester.
fn survives_zone_loss(zones: &[&str], replication_factor: usize) -> bool {
    let replicas = replication_factor.min(zones.len());
    let max_per_zone = replicas.saturating_sub(1) / 2;
    let mut sizes = BTreeMap::<&str, usize>::new();
    for zone in zones {
        *sizes.entry(*zone).or_default() += 1;
    }
    let capacity: usize = sizes.into_values().map(|size| size.min(max_per_zone)).sum();
    replicas > 0 && capacity >= replicas
}

fn zone_label(zone: &str) -> String {
    if zone.is_empty() { "the nodes without a zone".to_owned() } else { format!("zone {zone}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one node for each letter, which is its zone. All nodes host partition 0.
    fn nodes(layout: &str) -> Vec<NodeStatus> {
        let node = |zone: char| NodeStatus {
            zone: zone.to_string(),
            partitions: vec![0],
            ..NodeStatus::default()
        };
        layout.chars().map(node).collect()
    }

    #[test]
    fn zones_with_half_of_the_replicas_are_noted_unless_there_is_only_one_zone() {
        for (layout, expected) in
            [("aaa", ""), ("abc", ""), ("aabbc", ""), ("abb", "b"), ("aabc", "a"), ("ab", "ab")]
        {
            let notes = essential_zone_notes(&nodes(layout));
            assert_eq!(notes.len(), expected.len(), "{layout}: {notes:?}");
            for (note, zone) in notes.iter().zip(expected.chars()) {
                assert!(note.starts_with(&format!("the loss of zone {zone} ")), "{note}");
            }
        }
    }

    #[test]
    fn drain_warns_only_if_it_makes_a_zone_essential() {
        // The first node is drained.
        for (layout, factor, warns) in [
            ("caabb", 3, true),
            ("abc", 3, true),
            ("aabbc", 5, true),
            ("aabbc", 3, false),
            ("abcd", 3, false),
            ("aaaa", 3, false),
            ("abbb", 3, false),
            ("abc", 1, false),
            ("a", 3, false),
        ] {
            let all = nodes(layout);
            let remaining: Vec<&NodeStatus> = all.iter().skip(1).collect();
            let warning = drain_warning(&all[0], &remaining, factor);
            assert_eq!(warning.is_some(), warns, "{layout} with {factor} replicas");
        }
    }
}
