//! The output of `varve cluster status`, and the formatting that other commands share.

use std::fmt::Write;

use varve_wire::nodes::node_label;
use varve_wire::v1::{ClusterProblem, ClusterStatus, NodeStatus, UnreachableNode};

use crate::zones::essential_zone_notes;

/// Maximum number of problems that are listed below the example of a merged entry.
const MAX_LISTED_MEMBERS: usize = 5;

/// Formats the cluster status as human-readable text.
pub(crate) fn format_status(status: &ClusterStatus) -> String {
    let ClusterStatus { cluster, version, node, controller, partitions, nodes, .. } = status;
    let mut out = String::new();
    if nodes.is_empty() {
        out.push_str("this process has not joined a cluster yet\n");
    } else {
        let label = |id: u64| nodes.iter().find(|node| node.node == id).map(NodeStatus::label);
        let _ = writeln!(
            out,
            "cluster {cluster}, table version {version}, {partitions} partitions, replication factor \
             {}, format {}\nreported by {}; controller: {}\n",
            status.replication_factor,
            status.format,
            label(*node).as_deref().unwrap_or("a process that has not joined"),
            label(*controller).as_deref().unwrap_or("unreachable"),
        );
        write_node_table(nodes, &mut out);
        write_pending_format(status, &mut out);
        for note in essential_zone_notes(nodes) {
            let _ = writeln!(out, "\n{note}");
        }
    }
    if status.moving > 0 {
        let moving = status.moving;
        let _ = writeln!(
            out,
            "\n{moving} partitions have moved; their previous ingesters are still shipping data to \
             the bucket"
        );
    }
    for problem in &status.problems {
        let mark = if problem.is_notice { "notice:" } else { "!" };
        let _ = write!(out, "\n{mark} {}\n", problem.summary);
        for (heading, text) in
            [("impact", &problem.impact), ("fix", &problem.remedy), ("runbook", &problem.runbook)]
        {
            if !text.is_empty() {
                let _ = writeln!(out, "  {heading}: {text}");
            }
        }
        write_members(problem, &mut out);
    }
    out
}

/// Lists the nodes that keep the cluster from a newer format that other nodes allow.
fn write_pending_format(status: &ClusterStatus, out: &mut String) {
    let newest = status.nodes.iter().map(|node| node.max_format).max().unwrap_or(0);
    let awaited = status.nodes.iter().filter(|node| node.max_format < newest || !node.up);
    let awaited: Vec<String> = awaited.map(NodeStatus::label).collect();
    if newest > status.format && !awaited.is_empty() {
        let _ = writeln!(
            out,
            "\nformat {newest} is waiting for nodes that are down, run an older build or set \
             cluster.max_format: {}",
            awaited.join(", ")
        );
    }
}

/// Lists further problems of a merged entry. The entry's summary contains the first problem.
fn write_members(problem: &ClusterProblem, out: &mut String) {
    let listed = &problem.members[..problem.members.len().min(1 + MAX_LISTED_MEMBERS)];
    for member in listed.iter().skip(1) {
        let _ = writeln!(out, "  also: {}", member.summary);
    }
    if let more @ 1.. = (problem.count as usize).saturating_sub(listed.len()) {
        let _ = writeln!(out, "  and {more} more; see the Health page or /api/v1/admin/cluster");
    }
}

/// Returns one warning for each node whose data is missing from a response.
pub(crate) fn format_unreachable(nodes: &[UnreachableNode]) -> String {
    let mut out = String::new();
    for UnreachableNode { node, name, error } in nodes {
        let _ = match node {
            0 => writeln!(out, "warning: the figures are incomplete: {error}"),
            _ => writeln!(out, "warning: {} is not included: {error}", node_label(*node, name)),
        };
    }
    out
}

/// Writes one table row for each node. The `partitions` column counts the partitions assigned to
/// the node. The `with data` column counts the partitions for which the node has data, including
/// partitions that have moved to other nodes.
fn write_node_table(nodes: &[NodeStatus], out: &mut String) {
    let header = ["id", "name", "address", "zone", "partitions", "with data", "state", "roles"];
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(nodes.iter().map(|node| {
        [
            node.node.to_string(),
            node.name.clone(),
            node.address.clone(),
            node.zone.clone(),
            node.partitions.len().to_string(),
            node.stored_partitions.len().to_string(),
            state(node).to_owned(),
            node.roles.join(","),
        ]
    }));
    write_table(&rows, out);
}

/// Writes rows with aligned columns.
pub(crate) fn write_table<const N: usize>(rows: &[[String; N]], out: &mut String) {
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let widths: [usize; N] = std::array::from_fn(width);
    for row in rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
        let _ = writeln!(out, "{}", cells.collect::<Vec<_>>().join("  ").trim_end());
    }
}

/// Formats a size with a binary unit, such as `1.5 GiB`.
pub(crate) fn format_bytes(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    match bytes.checked_ilog(1024).unwrap_or(0) {
        0 => format!("{bytes} B"),
        power => {
            let value = bytes as f64 / 1024_u64.pow(power) as f64;
            format!("{value:.1} {}", UNITS[power as usize - 1])
        }
    }
}

fn state(node: &NodeStatus) -> &'static str {
    match (node.up, node.leaving) {
        (true, false) => "up",
        (true, true) => "draining",
        (false, _) => "down",
    }
}
