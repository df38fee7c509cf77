//! Series deletion: ingesters ship the affected samples, the catalog records the deletion, and the
//! ingesters then release the samples from memory.

use std::sync::Arc;

use varve_bucket::Catalog;
use varve_model::{Error, Matcher, TenantId, TimeRange};
use varve_wire::{convert, v1};

use super::ingesters::Ingesters;

/// Deletes the samples of the matching series in `range` and returns the deletion's ID.
///
/// Samples acknowledged before the call are deleted, because they are in blocks older than the
/// deletion. Samples appended after the call returns are kept. Writes that are in flight during the
/// call may or may not be deleted.
pub(super) async fn delete_series(
    ingesters: Ingesters,
    catalog: Arc<Catalog>,
    tenant: TenantId,
    selectors: Vec<Vec<Matcher>>,
    range: TimeRange,
) -> Result<String, Error> {
    let samples = v1::Samples {
        scope: Some(convert::scope(&tenant, range)),
        selectors: selectors
            .iter()
            .map(|s| v1::MatcherSet { matchers: convert::matchers(s) })
            .collect(),
    };
    ingesters.ship(Some(samples.clone())).await?;
    let deleted = catalog.delete(&tenant, selectors, range).await?;
    ingesters.release(samples).await?;
    // Wait for cached catalog versions to expire, so that every querier sees the deletion.
    tokio::time::sleep(catalog.config().max_staleness.0).await;
    tracing::info!(%tenant, id = %deleted.id, version = deleted.deletion.version, "deleted series");
    Ok(deleted.id.to_string())
}
