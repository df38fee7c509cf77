//! The subcommands of `varve cluster`. Each returns the text to print.

use varve_model::TenantId;
use varve_model::date::CivilTime;
use varve_wire::v1::NodeStatus;

use crate::format::format_status;
use crate::query_report::format_queries;
use crate::resource_report::format_resources;
use crate::zones::drain_warning;
use crate::{AdminClient, ClientError};

/// Returns a table of all nodes, followed by the current problems.
///
/// # Errors
/// Fails if the request fails.
pub async fn status(client: &AdminClient) -> Result<String, ClientError> {
    Ok(format_status(&client.status().await?))
}

/// Returns tables of the disk usage, memory usage and compaction progress of all nodes.
///
/// # Errors
/// Fails if the request fails.
pub async fn nodes(client: &AdminClient) -> Result<String, ClientError> {
    Ok(format_resources(&client.resources().await?))
}

/// Returns tables of the query load in the last `minutes`, the running queries and the slowest
/// queries. Each table has at most `limit` rows.
///
/// # Errors
/// Fails if `minutes` is out of range or the request fails.
pub async fn queries(
    client: &AdminClient,
    tenant: Option<&TenantId>,
    minutes: u32,
    limit: usize,
) -> Result<String, ClientError> {
    Ok(format_queries(&client.queries(tenant, minutes).await?, limit))
}

/// Cancels a running query on any node.
///
/// # Errors
/// Fails if the query is not running, its node is unreachable, or the request fails.
pub async fn cancel_query(client: &AdminClient, id: &str) -> Result<String, ClientError> {
    client.cancel_query(id).await?;
    Ok(format!("canceled query {id}; to prevent it from running again, add it to blocked_queries"))
}

/// Starts or cancels the drain of the node with this name or ID. Warns if too few ingesters will
/// remain for the replication factor, or to survive the loss of a zone.
///
/// # Errors
/// Fails if the node does not exist or a request fails.
pub async fn drain(client: &AdminClient, node: &str, cancel: bool) -> Result<String, ClientError> {
    let status = client.status().await?;
    let node = status.find_node(node)?;
    client.drain(node.node, cancel).await?;
    let label = node.label();
    if cancel {
        return Ok(format!("canceled draining {label}; it remains in the cluster"));
    }
    let remains =
        |other: &&NodeStatus| other.node != node.node && !other.leaving && is_ingester(other);
    let others: Vec<&NodeStatus> = status.nodes.iter().filter(remains).collect();
    let (remaining, factor) = (others.len(), status.replication_factor as usize);
    let mut warning = match is_ingester(node) && remaining < factor {
        true => format!(
            "warning: only {remaining} ingester(s) will remain, so partitions will have fewer than \
             {factor} replicas; with fewer than three replicas, a partition is unavailable while any \
             of its ingesters is down\n"
        ),
        false => String::new(),
    };
    if is_ingester(node) {
        warning.extend(drain_warning(node, &others, factor));
    }
    Ok(format!(
        "{warning}{label} is draining: it will move its partitions to other nodes, upload its data \
         to the bucket, and stop once no query needs it; run `varve cluster status` to follow the \
         progress"
    ))
}

/// Permanently removes the node with this name or ID, and reports the possible data loss.
///
/// # Errors
/// Fails if the node does not exist or a request fails. If `confirmed` is false, the node is not
/// removed, and the error describes the data that would be lost.
pub async fn forget(
    client: &AdminClient,
    node: &str,
    confirmed: bool,
) -> Result<String, ClientError> {
    let status = client.status().await?;
    let node = status.find_node(node)?;
    let loss = describe_loss(node);
    if !confirmed {
        return Err(format!("{loss}; add --yes to remove the node").into());
    }
    client.forget(node.node).await?;
    Ok(format!("{} was removed from the cluster; {loss}", node.label()))
}

/// Permanently removes all nodes that are down.
///
/// # Errors
/// Fails if no node is down, a request fails, or one of the nodes turns out to be running. If
/// `confirmed` is false, no node is removed, and the error lists the nodes.
pub async fn recover(client: &AdminClient, confirmed: bool) -> Result<String, ClientError> {
    let status = client.status().await?;
    // Without a controller, the status shows every node as down, including the responding one.
    let is_down = |node: &&NodeStatus| !node.up && node.node != status.node;
    let down: Vec<&NodeStatus> = status.nodes.iter().filter(is_down).collect();
    if down.is_empty() {
        return Err("no node is down, so there is nothing to recover".into());
    }
    let labels: Vec<String> = down.iter().map(|node| node.label()).collect();
    let labels = labels.join(", ");
    if !confirmed {
        return Err(format!(
            "this permanently removes {labels}, and abandons any unshipped samples that only they \
             have; add --yes if their disks are lost"
        )
        .into());
    }
    for node in down {
        client.forget(node.node).await?;
    }
    Ok(format!(
        "removed {labels}; the waiting processes will join within 20 seconds. If any samples may be \
         lost, `varve cluster status` will show their time range"
    ))
}

/// Accepts the possible data losses of the nodes with these IDs, and the loss of the quarantined blocks
/// of `tenant`.
///
/// # Errors
/// Fails if a node or the tenant has no such loss, or the request fails.
pub async fn acknowledge_loss(
    client: &AdminClient,
    nodes: &[u64],
    tenant: Option<&TenantId>,
) -> Result<String, ClientError> {
    client.acknowledge_loss(nodes, tenant).await?;
    Ok("acknowledged the data loss; queries now return the remaining samples, and `varve cluster \
        status` continues to list the loss"
        .to_owned())
}

/// Sets the number of replicas per partition.
///
/// # Errors
/// Fails if the factor is out of range or the request fails.
pub async fn set_replication(client: &AdminClient, factor: u32) -> Result<String, ClientError> {
    client.set_replication(factor).await?;
    Ok(format!(
        "set the replication factor to {factor}; partitions that need more or fewer replicas move to \
         new replica groups"
    ))
}

fn is_ingester(node: &NodeStatus) -> bool {
    node.roles.iter().any(|role| role == "ingester")
}

/// Describes the data that is lost if the node is removed.
fn describe_loss(node: &NodeStatus) -> String {
    let (label, address) = (node.label(), &node.address);
    let partitions = node.at_risk.len();
    if partitions == 0 {
        return format!("removing {label} at {address} loses no data: other nodes have all of it");
    }
    let start = match node.oldest_ms {
        i64::MIN => "an unknown time".to_owned(),
        ms => format!("{}Z", CivilTime::from_unix(ms.div_euclid(1000))),
    };
    format!(
        "removing {label} at {address} loses the unshipped samples of {partitions} partition(s), if \
         there are any: usually the last few hours, and at most those since {start}"
    )
}
