//! Series deletion: ingesters ship the affected samples, the catalog records the deletion, and the
//! ingesters then release the samples from memory.

use std::sync::Arc;

use futures::future::try_join_all;
use varve_bucket::Catalog;
use varve_cluster::{Channel, Pool, Topology};
use varve_model::{Error, ErrorKind, Matcher, TenantId, TimeRange};
use varve_wire::v1::ingest_client::IngestClient;
use varve_wire::{convert, v1};

/// A client for all ingesters of the cluster.
pub(super) struct Ingesters {
    pub(super) topology: Arc<Topology>,
    pub(super) pool: Arc<Pool>,
}

impl Ingesters {
    /// Ships the data of all partitions and returns the IDs of the new blocks. If `only` is set,
    /// ships only the partitions that contain those samples.
    pub(super) async fn ship(&self, only: Option<v1::Samples>) -> Result<Vec<String>, Error> {
        let request = v1::ShipRequest { only };
        let shipped = self.call_all(|mut client| {
            let request = request.clone();
            async move { Ok(client.ship(request).await?.into_inner().blocks) }
        });
        Ok(shipped.await?.concat())
    }

    /// Releases shipped data from the memory of the partitions that contain `samples`.
    pub(super) async fn release(&self, samples: v1::Samples) -> Result<(), Error> {
        let request = v1::ReleaseRequest { samples: Some(samples) };
        let released = self.call_all(|mut client| {
            let request = request.clone();
            async move { client.release(request).await.map(drop) }
        });
        released.await.map(drop)
    }

    /// Calls all ingesters concurrently.
    async fn call_all<T, F>(
        &self,
        call: impl Fn(IngestClient<Channel>) -> F,
    ) -> Result<Vec<T>, Error>
    where
        F: Future<Output = Result<T, tonic::Status>>,
    {
        let call = &call;
        let calls = self.topology.ingesters().iter().map(|address| async move {
            let failed = |cause: &str| {
                Error::new(ErrorKind::Unavailable, format!("ingester {address}: {cause}"))
            };
            let channel = self.pool.channel(address).map_err(|e| failed(&e.to_string()))?;
            call(IngestClient::new(channel)).await.map_err(|status| failed(status.message()))
        });
        try_join_all(calls).await
    }
}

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
