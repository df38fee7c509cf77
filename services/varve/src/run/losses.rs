//! Acknowledgment of data losses, which the cluster table and the catalogs record.

use varve_bucket::Catalog;
use varve_cluster::Cluster;
use varve_model::date::CivilTime;
use varve_model::{Error, ErrorKind, TenantId, TimeRange, TimeRanges};

/// Accepts the possible data losses of `nodes`, and the loss of the quarantined blocks of `tenant`.
///
/// # Errors
/// Returns `NotFound`, and changes nothing, if a node or the tenant has no such loss. Also fails if the
/// bucket is unavailable.
pub(super) async fn acknowledge(
    cluster: &Cluster,
    catalog: &Catalog,
    nodes: &[u64],
    tenant: Option<&TenantId>,
) -> Result<(), Error> {
    let Some(tenant) = tenant else { return cluster.acknowledge_losses(nodes, &[]).await };
    let mut blocks = catalog.refresh(tenant).await?.quarantined().await?;
    blocks.retain(|block| block.is_unacknowledged_loss());
    if blocks.is_empty() {
        let text = format!("tenant {tenant} has no quarantined block whose loss is unacknowledged");
        return Err(Error::new(ErrorKind::NotFound, text));
    }
    let utc = |ms: i64| CivilTime::from_unix(ms.div_euclid(1000));
    let describe = |period: &TimeRange| {
        let lost = blocks.iter().filter(|block| block.span().overlaps(period));
        let (from, to) = (utc(period.start + 1), utc(period.end));
        let cause = match &Vec::from_iter(lost)[..] {
            [block] => format!("block {} was", block.id),
            several => format!("{} blocks were", several.len()),
        };
        format!(
            "samples of tenant {tenant} from {from}Z to {to}Z may be missing: {cause} quarantined"
        )
    };
    let periods: TimeRanges = blocks.iter().map(|block| block.span()).collect();
    let summaries: Vec<String> = periods.as_slice().iter().map(describe).collect();
    // The status lists the loss before queries stop reporting it.
    cluster.acknowledge_losses(nodes, &summaries).await?;
    Ok(catalog.acknowledge_loss(tenant, blocks).await?)
}
