//! Lets an ingester record the selectors of an export whose own credentials are read-only.

use varve_model::{Matcher, TenantId, TimeRange};
use varve_wire::v1::diagnostics_client::DiagnosticsClient;
use varve_wire::{convert, v1};

use super::{Ingester, Ingesters, READ_TIMEOUT, wait};

impl Ingesters {
    /// Records that an export has read `selectors`. Returns whether any ingester has stored the record.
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
