//! Tracks a lower bound on the timestamps of each node's unshipped samples. When a node is
//! forgotten, the bound is the start of the recorded data loss.

use std::collections::HashMap;

use tokio::time::Instant;

use crate::Table;
use crate::member::{Member, State};
use crate::reports::oldest_since;

impl Member {
    /// Updates the lower bounds on unshipped sample timestamps for the controller and for the nodes
    /// that are down. The bounds are sent to every reporting node, because a future controller may
    /// never receive a report from these nodes.
    pub(crate) fn update_oldest_unshipped(&self, table: &Table, own: u64) {
        let (now, now_ms) = (Instant::now(), self.clock.now_ms());
        let replica_report =
            self.replica_report.get().and_then(|replica_report| replica_report().oldest_ms);
        let mut state = self.state.lock();
        let State { reports: Some(reports), oldest, .. } = &mut *state else { return };
        let mut bounds = HashMap::from([(own, oldest_since(replica_report, now_ms))]);
        let is_down = |id: &str| reports.of(id, now).is_none();
        let others = table.nodes.iter().filter(|node| node.number != own);
        for node in others.filter(|node| is_down(&node.info.data_dir_id)) {
            let before = oldest.get(&node.number).copied();
            let known = match reports.oldest(&node.info.data_dir_id, now, now_ms) {
                i64::MIN => before.unwrap_or(i64::MIN),
                reported => reported,
            };
            bounds.insert(node.number, known);
        }
        *oldest = bounds;
    }
}
