//! Lets the compactor ship a tenant's late samples before the raw samples of their days expire.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::timeout;
use varve_compactor::ShipFn;
use varve_model::{Error, ErrorKind, TenantId, TimeRange};
use varve_wire::{convert, v1};

use super::SharedDeps;
use super::ingesters::Ingesters;

/// Timeout for one request to the ingesters. They continue to ship their cuts after it.
const SHIP_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the function with which the compactor ships samples.
pub(super) fn ship_fn(shared: &SharedDeps) -> ShipFn {
    let (topology, pool) = (shared.topology.clone(), Arc::clone(&shared.pool));
    Arc::new(move |tenant, range| {
        let ingesters = Ingesters { topology: topology.clone(), pool: Arc::clone(&pool) };
        ship(ingesters, tenant, range).boxed()
    })
}

/// Ships the partitions that hold samples of `tenant` in `range`. Usually there are none.
async fn ship(ingesters: Ingesters, tenant: TenantId, range: TimeRange) -> Result<(), Error> {
    // An empty matcher set selects all series. Without a set, the range would be ignored.
    let samples = v1::Samples {
        scope: Some(convert::scope(&tenant, range)),
        selectors: vec![v1::MatcherSet::default()],
    };
    let Ok(shipped) = timeout(SHIP_TIMEOUT, ingesters.ship(Some(samples))).await else {
        return Err(Error::new(
            ErrorKind::Unavailable,
            format!("no response within {SHIP_TIMEOUT:?}"),
        ));
    };
    shipped.map(drop)
}
