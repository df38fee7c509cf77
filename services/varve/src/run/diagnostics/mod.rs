//! Collects the queries and resources of all nodes, and cancels a query on any node.

mod server;

use tonic::{Code, Status};
use varve_cluster::{Channel, Cluster, MAX_MESSAGE};
use varve_config::Role;
use varve_model::{Error, ErrorKind, TenantId};
use varve_querier::{ClusterUses, MAX_LOAD_MINUTES, merge_activity, parse_query_id};
use varve_wire::nodes::node_label;
use varve_wire::v1::diagnostics_client::DiagnosticsClient;
use varve_wire::v1::{
    CancelQueryRequest, ClusterResources, MetricUsesRequest, NodeResources, NodeStatus,
    QueriesRequest, QueryActivity, ResourcesRequest, UnreachableNode,
};

pub(super) use self::server::service;

fn client(channel: Channel) -> DiagnosticsClient<Channel> {
    DiagnosticsClient::new(channel).max_decoding_message_size(MAX_MESSAGE)
}

/// Returns the name of a tenant in a request, where an empty name means all tenants.
fn tenant_name(tenant: Option<TenantId>) -> String {
    tenant.map(|tenant| tenant.to_string()).unwrap_or_default()
}

fn runs_queries(node: &NodeStatus) -> bool {
    node.roles.iter().any(|role| role == Role::Querier.name() || role == Role::Ruler.name())
}

/// Collects the uses of a tenant's metrics that are not recorded in the bucket.
pub(super) async fn metric_uses(cluster: &Cluster, tenant: &TenantId) -> ClusterUses {
    let call = |node, channel| {
        let request = MetricUsesRequest { node, tenant: tenant.to_string() };
        async move {
            client(channel).metric_uses(request).await.map_err(|status| match status.code() {
                Code::Unimplemented => Status::unimplemented("the node runs an older release"),
                _ => status,
            })
        }
    };
    let (responses, unreachable) = cluster.call_nodes(runs_queries, call).await;
    let nodes = responses.into_iter().map(|(_, response)| response.into_inner()).collect();
    ClusterUses { cluster: cluster.status().await.cluster, nodes, unreachable }
}

/// Implements [`Admin::queries`](varve_service::Admin::queries).
pub(super) async fn queries(
    cluster: &Cluster,
    tenant: Option<TenantId>,
    minutes: u64,
) -> Result<QueryActivity, Error> {
    let Ok(minutes @ 1..=MAX_LOAD_MINUTES) = u32::try_from(minutes) else {
        let text = format!("minutes must be from 1 to {MAX_LOAD_MINUTES}, got {minutes}");
        return Err(Error::invalid(text));
    };
    let tenant = tenant_name(tenant);
    let call = |node, channel| {
        let request = QueriesRequest { node, tenant: tenant.clone(), minutes };
        async move { client(channel).queries(request).await }
    };
    let (responses, unreachable) = cluster.call_nodes(runs_queries, call).await;
    let activity = merge_activity(responses.into_iter().map(|(_, response)| response.into_inner()));
    Ok(QueryActivity { minutes, unreachable, ..activity })
}

/// Implements [`Admin::cancel_query`](varve_service::Admin::cancel_query).
pub(super) async fn cancel_query(
    cluster: &Cluster,
    tenant: Option<TenantId>,
    id: &str,
) -> Result<(), Error> {
    let Some((owner, number)) = parse_query_id(id) else {
        let text = format!("invalid query ID {id:?}: expected an ID from /api/v1/admin/queries");
        return Err(Error::invalid(text));
    };
    let tenant = tenant_name(tenant);
    let call = |node, channel| {
        let request = CancelQueryRequest { node, tenant: tenant.clone(), number };
        async move { client(channel).cancel_query(request).await }
    };
    let (responses, unreachable) = cluster.call_nodes(|node| node.node == owner, call).await;
    if let Some(UnreachableNode { node, name, error }) = unreachable.first() {
        let label = node_label(*node, name);
        let text = format!("failed to cancel query {id}: {label} is unreachable: {error}");
        return Err(Error::new(ErrorKind::Unavailable, text));
    }
    if responses.iter().any(|(_, response)| response.get_ref().found) {
        return Ok(());
    }
    Err(Error::new(ErrorKind::NotFound, format!("query {id} is not running; it may have finished")))
}

/// Implements [`Admin::resources`](varve_service::Admin::resources).
pub(super) async fn resources(cluster: &Cluster) -> ClusterResources {
    let call =
        |node, channel| async move { client(channel).resources(ResourcesRequest { node }).await };
    let (responses, unreachable) = cluster.call_nodes(|_| true, call).await;
    let nodes = responses.into_iter().map(|(NodeStatus { node, name, roles, .. }, response)| {
        NodeResources { node, name, roles, ..response.into_inner() }
    });
    ClusterResources { nodes: nodes.collect(), unreachable }
}
