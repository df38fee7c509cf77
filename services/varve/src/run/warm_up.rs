//! The warm-up, which loads catalogs and block footers before the process reports readiness.
//!
//! It is only an optimization. Queries load missing data themselves and report any error.

use std::time::Duration;

use futures::stream::{self, StreamExt};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use varve_bucket::{Catalog, FileCache};
use varve_model::TenantId;

use crate::cli::Failure;

/// How long readiness waits for the bucket's first response.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of tenants that are loaded concurrently.
const TENANTS_IN_FLIGHT: usize = 8;

/// Starts the warm-up, and waits at most `max_wait` for it. Loads footers only if `cache` is set.
pub(super) async fn warm_up(catalog: Catalog, cache: Option<FileCache>, max_wait: Duration) {
    if max_wait.is_zero() {
        return;
    }
    let (responded, first_response) = oneshot::channel::<()>();
    let task = varve_runtime::spawn(async move {
        let started = Instant::now();
        let tenants = match catalog.tenants_to_warm_up().await {
            Ok(tenants) => tenants,
            Err(error) => {
                tracing::info!(%error, "failed to list tenants, skipping the warm-up");
                return;
            }
        };
        drop(responded);
        let count = tenants.len();
        let load = |tenant: TenantId| {
            let (catalog, cache) = (catalog.clone(), cache.clone());
            async move {
                if let Err(error) = load_tenant(&catalog, cache, &tenant, count).await {
                    tracing::info!(%tenant, %error, "failed to warm up the caches of a tenant");
                }
            }
        };
        stream::iter(tenants).for_each_concurrent(TENANTS_IN_FLIGHT, load).await;
        tracing::info!(tenants = count, duration = ?started.elapsed(), "warm-up finished");
    });
    let finished = async {
        timeout(FIRST_RESPONSE_TIMEOUT, first_response).await.is_ok() && task.await.is_ok()
    };
    if timeout(max_wait, finished).await != Ok(true) {
        tracing::info!("the warm-up continues in the background");
    }
}

/// Loads the share of one of `count` tenants in the leaves and the footers.
async fn load_tenant(
    catalog: &Catalog,
    cache: Option<FileCache>,
    tenant: &TenantId,
    count: usize,
) -> Result<(), Failure> {
    let blocks = catalog.warm_up(tenant, catalog.warm_up_budget() / count as u64).await?;
    if let Some(cache) = cache {
        cache.warm_up(tenant, &blocks, cache.warm_up_budget() / count as u64).await?;
    }
    Ok(())
}
