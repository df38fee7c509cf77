//! Defines the majority of the cluster, and tracks whether this node is in contact with it.
//!
//! A node that is cut off considers all other nodes down. Work that must have one owner therefore
//! follows the last view of the cluster that a majority has confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::member::State;
use crate::{RoleMembers, Table};

/// Time for which a confirmation is valid. It is shorter than the time after which the controller
/// considers a node down.
const CONFIRMATION_VALIDITY: Duration = Duration::from_secs(4);

/// The members of a role, as last confirmed by a controller that a majority reported to.
#[derive(Clone, Debug)]
pub struct MajorityView {
    /// The nodes that were up at the confirmation, and the nodes that have joined since.
    pub members: RoleMembers,
    /// Whether the confirmation is at most a few seconds old. Otherwise, other nodes may have taken
    /// over this node's work.
    pub is_current: bool,
    /// A number that increases when contact with the majority resumes after an interruption.
    pub term: u64,
}

/// A function that returns the last confirmed view, or `None` before the first confirmation.
pub type MajorityViewFn = Arc<dyn Fn() -> Option<MajorityView> + Send + Sync>;

/// The last view of a controller with a majority.
pub(crate) struct Confirmation {
    at: Instant,
    down: BTreeSet<u64>,
    term: u64,
}

impl Table {
    /// Returns whether the nodes for which `is_up` returns true hold more than half of the votes.
    /// Two disjoint sets of nodes are therefore never both a majority.
    ///
    /// The nodes that host partitions have equal votes. The exception is one of three or more zones
    /// that has at least half of these nodes. Its nodes share slightly fewer votes than all other
    /// nodes have together, so that a majority remains after the loss of any zone.
    pub(crate) fn is_majority(&self, is_up: impl Fn(u64) -> bool) -> bool {
        // The number of hosts that are up and the number of all hosts, by zone.
        let mut zones = BTreeMap::<&str, (usize, usize)>::new();
        for node in self.hosted().into_keys().filter_map(|node| self.node(node)) {
            let (up, all) = zones.entry(node.info.zone.as_str()).or_default();
            *up += usize::from(is_up(node.number));
            *all += 1;
        }
        let (up, all) =
            zones.values().fold((0_usize, 0_usize), |sum, zone| (sum.0 + zone.0, sum.1 + zone.1));
        match zones.values().find(|(_, size)| zones.len() >= 3 && size * 2 >= all) {
            Some(&(large_up, large)) => {
                let (others_up, others) = (up - large_up, all - large);
                let votes =
                    |inside: usize, outside: usize| inside * (2 * others - 1) + outside * 2 * large;
                votes(large_up, others_up) * 2 > votes(large, others)
            }
            None => all == 0 || up * 2 > all,
        }
    }
}

impl State {
    /// Records the nodes that the current controller considers down, if it has a majority.
    pub(crate) fn confirm_majority(&mut self, table: &Table, now: Instant) {
        let down: BTreeSet<u64> =
            self.oldest.keys().copied().filter(|node| *node != self.controller).collect();
        if table.is_majority(|node| !down.contains(&node)) {
            let last = self.confirmation.as_ref();
            let term = last.map_or(0, |last| last.term + u64::from(!last.is_current(now)));
            self.confirmation = Some(Confirmation { at: now, down, term });
        }
    }

    /// Returns the last confirmed view of the nodes with `role`.
    pub(crate) fn majority_view(&self, role: &str, local_node: u64) -> Option<MajorityView> {
        let confirmation = self.confirmation.as_ref()?;
        let all = self.table.as_ref()?.nodes.iter().filter(|node| node.info.roles.contains(role));
        let live = all.filter(|node| !confirmation.down.contains(&node.number));
        let nodes = live.map(|node| (node.number, node.info.address.clone())).collect();
        Some(MajorityView {
            members: RoleMembers { local_node, nodes },
            is_current: confirmation.is_current(Instant::now()),
            term: confirmation.term,
        })
    }
}

impl Confirmation {
    fn is_current(&self, now: Instant) -> bool {
        now.duration_since(self.at) < CONFIRMATION_VALIDITY
    }
}
