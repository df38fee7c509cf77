//! The requests of an export that reads its samples from the bucket.

use varve_block::EncodedSeries;
use varve_bucket::Catalog;
use varve_model::{Matcher, TenantId, TimeRange};
use varve_wire::v1::diagnostics_client::DiagnosticsClient;
use varve_wire::{convert, v1};

use super::{Ingester, Ingesters, READ_TIMEOUT, wait};
use crate::error::Result;

impl Ingesters {
    /// Returns whether the ingesters have unshipped samples of `selectors` in `range`.
    ///
    /// # Errors
    /// Fails if a partition of the tenant has no reachable leader.
    pub async fn has_unshipped(
        &self,
        catalog: &Catalog,
        (tenant, range): (&TenantId, TimeRange),
        selectors: &[Vec<Matcher>],
    ) -> Result<bool> {
        let snapshot = catalog.refresh(tenant).await?;
        let catalog_version = catalog.settled_version(&snapshot);
        let mut has_samples = false;
        for (ingester, replicas) in self.leaders(catalog, tenant).await? {
            let scope = v1::Scope { catalog_version, replicas, ..convert::scope(tenant, range) };
            for matchers in selectors {
                let visit = |series: EncodedSeries| {
                    has_samples |= !series.chunks.is_empty();
                    Ok(())
                };
                ingester.select(scope.clone(), matchers, visit).await?;
            }
        }
        Ok(has_samples)
    }

    /// Records that an export with read-only credentials has read `selectors`. Returns whether any
    /// ingester has stored the record.
    pub async fn record_export(&self, tenant: &TenantId, selectors: &[Vec<Matcher>]) -> bool {
        let set = |all: &Vec<Matcher>| v1::MatcherSet { matchers: convert::matchers(all) };
        let request = v1::Samples {
            scope: Some(convert::scope(tenant, TimeRange::ALL)),
            selectors: selectors.iter().map(set).collect(),
        };
        for Ingester { address, .. } in &self.reachable {
            let Ok(channel) = self.pool.channel(address) else { continue };
            let mut client = DiagnosticsClient::new(channel);
            if wait(address, READ_TIMEOUT, client.record_export(request.clone())).await.is_ok() {
                return true;
            }
        }
        false
    }
}
