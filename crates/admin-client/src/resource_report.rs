//! The output of `varve cluster nodes`.

use varve_model::date::CivilTime;
use varve_wire::v1::{ClusterResources, NodeResources};

use crate::format::{format_bytes, format_unreachable, write_table};

/// Formats one table of all nodes and one table of the compactors.
pub(crate) fn format_resources(resources: &ClusterResources) -> String {
    let mut out = String::new();
    let header = ["id", "name", "version", "memory", "unshipped cuts", "disk"];
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(resources.nodes.iter().map(|node| {
        [
            node.node.to_string(),
            node.name.clone(),
            node.version.clone(),
            if node.memory_bytes == 0 { "-".to_owned() } else { format_bytes(node.memory_bytes) },
            node.unshipped_cuts.map_or_else(|| "-".to_owned(), |cuts| cuts.to_string()),
            disk(node),
        ]
    }));
    write_table(&rows, &mut out);

    let header =
        ["id", "name", "running", "completed", "failed", "read", "written", "last success"];
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(resources.nodes.iter().filter_map(|node| {
        let compaction = node.compaction.as_ref()?;
        Some([
            node.node.to_string(),
            node.name.clone(),
            compaction.running_jobs.to_string(),
            compaction.completed_jobs.to_string(),
            compaction.failed_jobs.to_string(),
            format_bytes(compaction.read_bytes),
            format_bytes(compaction.written_bytes),
            format!("{}Z", CivilTime::from_unix(compaction.last_success_ms / 1000)),
        ])
    }));
    if rows.len() > 1 {
        out.push_str("\ncompaction jobs since each node started:\n");
        write_table(&rows, &mut out);
    }
    out + &format_unreachable(&resources.unreachable)
}

fn disk(node: &NodeResources) -> String {
    let (free, total) = (node.disk_free_bytes, node.disk_total_bytes);
    if !node.disk_error.is_empty() {
        return node.disk_error.clone();
    }
    let used = 100.0 * total.saturating_sub(free) as f64 / total.max(1) as f64;
    format!("{used:.0}% used, {} of {} free", format_bytes(free), format_bytes(total))
}
