//! Requests the series that other heads have gained since a handover, before a limit refuses a series.
//!
//! The appends of a replica do not show every change of the `partitions` limit, so any series that
//! seems new may exist in another head. An *update* is a handover that requests only the changes since
//! the previous response of each head. A replica runs one update per tenant at a time, and all waiting
//! appends share it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep_until};
use varve_head::HeadError;
use varve_model::TenantId;

use super::{HandoverSources, REFUSAL_WAIT, SeriesHandover, TenantHandovers};
use crate::Ingester;
use crate::hosted::HostedReplica;

/// Minimum interval between the starts of a tenant's updates on one replica. It bounds the requests to
/// other heads while the tenant stays at a limit.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(100);

impl TenantHandovers {
    fn running(&self) -> impl Iterator<Item = SeriesHandover> {
        [&self.latest].into_iter().chain(&self.update).filter(|one| one.is_running()).cloned()
    }
}

impl Ingester {
    /// Returns a future that waits until `hosted` has all series of `tenant` that other heads had at
    /// this call, in the hash range with `range_bits`. Returns `None` if there are no such heads.
    ///
    /// The future fails like [`SeriesHandover::wait`], but never because of an update. An update is
    /// pending only for [`REFUSAL_WAIT`], because each retry of an append would need a new update from
    /// the same slow head. No update starts while a handover that is no longer pending still runs.
    pub(crate) fn update_moved_series<'a>(
        &'a self,
        hosted: &'a Arc<HostedReplica>,
        tenant: &str,
        range_bits: u32,
    ) -> Option<BoxFuture<'a, Result<(), HeadError>>> {
        let tenant = TenantId::new(tenant).ok()?;
        let removed = self.removed_partitions(hosted, &tenant, range_bits);
        let sources = HandoverSources { removed, is_update: true };
        if self.source_groups(hosted, tenant.as_str(), &sources).is_empty() {
            return None;
        }
        Some(self.wait_for_update(hosted, tenant, sources.removed).boxed())
    }

    async fn wait_for_update(
        &self,
        hosted: &Arc<HostedReplica>,
        tenant: TenantId,
        removed: BTreeSet<u32>,
    ) -> Result<(), HeadError> {
        // These handovers may have read a head before it gained the series.
        let (earlier, previous_start) = {
            let handovers = hosted.series_handovers.read();
            let Some(known) = handovers.get(tenant.as_str()) else { return Ok(()) };
            (known.running().collect::<Vec<_>>(), known.update.as_ref().map(|one| one.started))
        };
        for handover in &earlier {
            handover.wait().await?;
        }
        if earlier.iter().any(SeriesHandover::is_running) {
            return Ok(());
        }
        if let Some(started) = previous_start {
            sleep_until(started + MIN_UPDATE_INTERVAL).await;
        }
        let update = {
            let mut handovers = hosted.series_handovers.write();
            let Some(known) = handovers.get_mut(tenant.as_str()) else { return Ok(()) };
            let newer = known.update.take().filter(|one| Some(one.started) != previous_start);
            let update = newer.unwrap_or_else(|| {
                let sources = HandoverSources { removed, is_update: true };
                self.start_handover(hosted, tenant, sources, Instant::now() + REFUSAL_WAIT)
            });
            known.update.insert(update).clone()
        };
        update.wait().await
    }
}
