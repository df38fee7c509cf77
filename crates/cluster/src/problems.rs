//! Descriptions of cluster problems for operators, with their impact and suggested fixes.

use std::time::Duration;

use varve_wire::v1::{ClusterProblem, NodeStatus};

use crate::Table;
use crate::table::{INGESTER, Node, STORE_GATEWAY};

pub(crate) fn problem(summary: impl Into<String>, impact: &str, remedy: &str) -> ClusterProblem {
    ClusterProblem {
        summary: summary.into(),
        impact: impact.to_owned(),
        remedy: remedy.to_owned(),
        ..Default::default()
    }
}

/// Returns the problem to report for a node that is down. `without_majority` is the number of the
/// node's partitions that have lost their quorum, and `partitions` is the total number of
/// partitions.
pub(crate) fn node_down_problem(
    node: &NodeStatus,
    downtime: Duration,
    failure: Option<&String>,
    (without_majority, partitions): (usize, usize),
) -> ClusterProblem {
    let (number, label, address) = (node.node, node.label(), &node.address);
    let seconds = downtime.as_secs();
    let summary = match failure {
        Some(cause) => format!("{label} at {address} has stopped: {cause}"),
        None => format!("{label} at {address} has been unreachable for {seconds} s"),
    };
    let (group, runbook) = ("nodes are down".to_owned(), "VarveDown".to_owned());
    if without_majority == 0 {
        let remedy = format!(
            "restart the node (other nodes handle its work in the meantime), or if its disk is \
             lost, run: varve cluster forget {number}"
        );
        return ClusterProblem { group, runbook, ..problem(summary, "", &remedy) };
    }
    let impact = format!(
        "writes to {without_majority} of {partitions} partitions and queries of recent samples fail until \
         the node returns"
    );
    let remedy =
        format!("restart the node, or if its disk is lost, run: varve cluster forget {number}");
    ClusterProblem { group, runbook, ..problem(summary, &impact, &remedy) }
}

/// Returns the problems that follow from the table alone, such as missing roles.
pub(crate) fn table_problems(table: &Table) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    let unhosted = table.partitions.iter().filter(|p| p.replicas.is_empty()).count();
    if unhosted > 0 {
        let summary =
            format!("{unhosted} of {} partitions have no ingester", table.partitions.len());
        let remedy = "start a process with the ingester role";
        problems.push(problem(summary, "writes to these partitions fail", remedy));
    }
    let with = |role: &str| table.nodes.iter().filter(|n| n.info.roles.contains(role)).count();
    if with(STORE_GATEWAY) == 0 {
        let remedy = "start a process with the store-gateway role";
        problems.push(problem(
            "the cluster has no store-gateway",
            "queries that read blocks from the bucket fail",
            remedy,
        ));
    }
    let staying = |node: &Node| node.info.roles.contains(INGESTER) && !node.leaving;
    if let Some(leaving) = table.nodes.iter().find(|node| node.leaving)
        && !table.nodes.iter().any(staying)
    {
        let summary = format!(
            "{} cannot finish draining, because no other ingester would remain",
            leaving.label()
        );
        problems.push(problem(summary, "", "start another ingester, or cancel the drain"));
    }
    problems.extend(replication_problem(table));
    problems.extend(table.loss_problems());
    problems
}

/// Returns the problem of partitions that have fewer replicas than expected. Replicas on nodes that
/// are down still count, because those nodes are reported separately.
fn replication_problem(table: &Table) -> Option<ClusterProblem> {
    let count = Some(table.under_replicated(|_| true)).filter(|count| *count > 0)?;
    let (expected, possible) = (table.expected_replicas(), table.target_replicas());
    let summary = format!(
        "{count} of {} partitions have fewer than {expected} replicas",
        table.partitions.len()
    );
    let remedy = if possible < expected {
        format!(
            "start {} more ingester(s), or accept fewer replicas: varve cluster set-replication \
             {possible}",
            expected - possible
        )
    } else {
        "wait for the partitions to move to new replica groups; this needs the bucket and a \
         majority of each group"
            .to_owned()
    };
    Some(ClusterProblem {
        runbook: "VarveUnderReplicated".to_owned(),
        ..problem(summary, "", &remedy)
    })
}
