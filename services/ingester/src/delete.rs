//! The ingester's part in a deletion. The ingester ships the affected samples to the bucket, where
//! the deletion applies, and then drops them from memory.
//!
//! Each block records the newest catalog version known before it was written. A deletion applies
//! only to blocks whose recorded version is older than the deletion's version. Samples appended
//! after a deletion are therefore kept, regardless of when they are shipped.

use std::sync::Arc;
use std::time::Duration;

use varve_head::Partition;
use varve_model::{Error, ErrorKind, HashRange, Matcher, TenantId, TimeRange};
use varve_runtime::Interrupt;
use varve_store_rpc::matchers::compile_selectors;
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::hosted::{HostedReplica, RetirementStage};
use crate::replicas::catch_up_with_earlier_terms;
use crate::scope::blocking;

/// A selection of one tenant's samples to delete.
pub(crate) struct SelectedSamples {
    tenant: TenantId,
    /// Empty if the whole tenant is selected, including its exemplars and metadata.
    selectors: Vec<Vec<Matcher>>,
    range: TimeRange,
}

impl SelectedSamples {
    pub(crate) async fn read(samples: &v1::Samples) -> Result<Arc<Self>> {
        let (tenant, range) = convert::read_scope(samples.scope.as_ref())?;
        let selectors = compile_selectors(samples.scope.as_ref(), &samples.selectors).await?;
        Ok(Arc::new(Self { tenant, selectors, range }))
    }

    /// Returns the replicas among `all` that lead their partition and hold any of the selected data.
    ///
    /// # Errors
    /// Fails if a new leader cannot apply the entries of earlier terms, which may hold such data.
    pub(crate) async fn leaders(
        self: &Arc<Self>,
        all: Vec<Arc<HostedReplica>>,
    ) -> Result<Vec<Arc<HostedReplica>>> {
        let mut leaders = Vec::new();
        for hosted in all.into_iter().filter(|hosted| hosted.leads()) {
            if !hosted.is(RetirementStage::Shipped) && !catch_up_with_earlier_terms(&hosted).await {
                return Err(IngesterError::NoLeader(hosted.id));
            }
            let (samples, partition) = (Arc::clone(self), Arc::clone(&hosted.partition));
            let interrupt = Interrupt::default();
            let _guard = interrupt.on_drop();
            if blocking("deletion", move || samples.has_data_in(&partition, &interrupt)).await? {
                leaders.push(hosted);
            }
        }
        Ok(leaders)
    }

    fn has_data_in(&self, partition: &Partition, interrupt: &Interrupt) -> Result<bool> {
        let Self { tenant, selectors, range } = self;
        if selectors.is_empty() {
            return Ok(partition.hash_range(tenant).is_some()
                || !partition.metadata(tenant, None, 1).values.is_empty());
        }
        for matchers in selectors {
            let mut slices =
                partition.series(tenant, matchers, *range, HashRange::ALL, interrupt)?;
            if slices.any(|slice| !slice.values.is_empty()) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Ingester {
    /// Drops shipped samples immediately from each partition that this ingester leads and that
    /// holds any of the selected samples. If a whole tenant is selected, also drops its metadata.
    pub(crate) async fn run_release(&self, request: v1::ReleaseRequest) -> Result<()> {
        let samples = SelectedSamples::read(&request.samples.unwrap_or_default()).await?;
        // The release also removes series that were not deleted. Only they keep their places under
        // the series limits.
        let SelectedSamples { tenant, selectors, range } = &*samples;
        for hosted in self.hosted() {
            hosted.partition.deactivate_deleted_series(tenant, selectors, *range).await?;
        }
        for hosted in samples.leaders(self.hosted()).await? {
            if samples.selectors.is_empty() {
                hosted.partition.remove_metadata(&samples.tenant).await?;
            }
            self.release(&hosted).await?;
        }
        Ok(())
    }

    async fn release(&self, hosted: &Arc<HostedReplica>) -> Result<()> {
        // The cuts of a window are released in order, so all pending cuts must be shipped first.
        let mut pending_blocks = hosted.pending_blocks.lock().await;
        self.ship_cuts(hosted, &mut pending_blocks).await?;
        let shipped = hosted.partition.shipped_cuts(Duration::ZERO);
        let (count, confirmed) = (shipped.len(), self.confirm_cuts(hosted, shipped).await?);
        hosted.partition.seal_and_release(&confirmed, false).await?;
        if confirmed.len() < count {
            let text = "the catalog has lost shipped blocks; retry after they are shipped again";
            return Err(IngesterError::CatalogCheck(Error::new(ErrorKind::Unavailable, text)));
        }
        Ok(())
    }
}
