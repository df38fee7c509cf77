//! The subcommands of `varve cluster`. Each returns the text to print.

use varve_wire::v1::NodeStatus;

use crate::format::format_status;
use crate::{AdminClient, ClientError};

/// Returns a table of all nodes, followed by the current problems.
///
/// # Errors
/// Fails if the request fails.
pub async fn status(client: &AdminClient) -> Result<String, ClientError> {
    Ok(format_status(&client.status().await?))
}

/// Starts or cancels a drain, and warns if fewer than three ingesters will remain.
///
/// # Errors
/// Fails if a request fails.
pub async fn drain(client: &AdminClient, node: u64, cancel: bool) -> Result<String, ClientError> {
    client.drain(node, cancel).await?;
    if cancel {
        return Ok(format!("canceled draining node {node}; it remains in the cluster"));
    }
    let remains = |other: &&NodeStatus| {
        other.node != node && !other.leaving && other.roles.iter().any(|role| role == "ingester")
    };
    let warning = match client.status().await?.nodes.iter().filter(remains).count() {
        0..3 => {
            "warning: fewer than three ingesters will remain; unless cluster.replication_factor \
             is set, each partition has only one replica until there are three again\n"
        }
        _ => "",
    };
    Ok(format!(
        "{warning}node {node} is draining: it will move its partitions to other nodes, upload its \
         data to the bucket, and stop once no query needs it; run `varve cluster status` to follow \
         the progress"
    ))
}

/// Permanently removes a node whose disk is lost, and reports the possible data loss.
///
/// # Errors
/// Fails if the node does not exist or a request fails. If `confirmed` is false, the node is not
/// removed, and the error describes the data that would be lost.
pub async fn forget(
    client: &AdminClient,
    node: u64,
    confirmed: bool,
) -> Result<String, ClientError> {
    let nodes = client.status().await?.nodes;
    let status = nodes.iter().find(|status| status.node == node);
    let loss = describe_loss(status.ok_or_else(|| format!("node {node} does not exist"))?);
    if !confirmed {
        return Err(format!("{loss}; add --yes to remove the node").into());
    }
    client.forget(node).await?;
    Ok(format!("node {node} was removed from the cluster; {loss}"))
}

/// Describes the data that is lost if the node is removed.
fn describe_loss(NodeStatus { node, address, at_risk, .. }: &NodeStatus) -> String {
    match at_risk.len() {
        0 => format!("removing node {node} ({address}) loses no data: other nodes have all of it"),
        partitions => format!(
            "removing node {node} ({address}) loses the unshipped samples of {partitions} \
             partitions, at most the last few hours before the node went down"
        ),
    }
}
