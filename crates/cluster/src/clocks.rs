//! Detects nodes whose clock is wrong.
//!
//! Each report carries the sender's time. The controller compares all clocks with their median, so
//! it also notices when its own clock is the wrong one.

use tokio::time::Instant;
use varve_wire::v1::ClusterProblem;

use crate::Table;
use crate::reports::Reports;
use crate::table::Node;

/// Clock offset from which a node is reported, in milliseconds. It is far above the delay of a
/// report, and far below the offset that the catalog tolerates.
const MAX_CLOCK_OFFSET_MS: u64 = 10_000;

/// Returns how far the median clock of the live nodes is ahead of the controller's clock, in
/// milliseconds. Of two medians, the one closer to the controller's clock is used.
pub(crate) fn median_offset_ms(table: &Table, reports: &Reports, now: Instant) -> i64 {
    let mut offsets: Vec<i64> = reports.live(table, now).map(|(_, r)| r.clock_offset_ms).collect();
    offsets.sort_unstable();
    let middle = [offsets.len().saturating_sub(1) / 2, offsets.len() / 2];
    let medians = middle.into_iter().filter_map(|at| offsets.get(at).copied());
    medians.min_by_key(|offset| offset.unsigned_abs()).unwrap_or(0)
}

/// Returns the problem of a node whose clock is `offset_ms` ahead of the median, if that is too far.
pub(crate) fn clock_problem(node: &Node, offset_ms: i64) -> Option<ClusterProblem> {
    let direction = if offset_ms > 0 { "ahead of" } else { "behind" };
    let seconds = (offset_ms.unsigned_abs() + 500) / 1000;
    (offset_ms.unsigned_abs() >= MAX_CLOCK_OFFSET_MS).then(|| ClusterProblem {
        summary: format!(
            "the clock of {} is {seconds} s {direction} the other nodes",
            node.label()
        ),
        impact: "on this node, rules and queries without a timestamp use the wrong time, and \
                 current samples may be refused"
            .to_owned(),
        remedy: "synchronize the node's clock, for example with NTP".to_owned(),
        group: "nodes have inaccurate clocks".to_owned(),
        runbook: "VarveClockSkew".to_owned(),
        ..Default::default()
    })
}
