//! Records the selectors of exports, which read the bucket without a querier.

use varve_bucket::Bucket;
use varve_model::{Error, Matcher, TenantId};

use super::log::{Selector, SelectorLog};
use super::{store, terms};

/// Records that an export has read `selectors` at `now_ms`, so that their metrics do not appear unused.
/// The record is durable on return. As in a query, a selector for every metric does not count.
///
/// # Errors
/// Fails if the bucket is unavailable or refuses the write.
pub async fn record_export(
    bucket: &Bucket,
    tenant: &TenantId,
    selectors: &[Vec<Matcher>],
    now_ms: i64,
) -> Result<(), Error> {
    // An export shows nothing about the time since which queries are recorded.
    let mut log = SelectorLog::new(i64::MAX);
    let reads = selectors.iter().filter_map(|matchers| terms(matchers, &[]));
    log.last_used.extend(reads.map(|terms| (Selector::new(&terms), now_ms)));
    if log.last_used.is_empty() {
        return Ok(());
    }
    store::append(bucket, tenant, &log).await?;
    if let Err(error) = store::compact(bucket, tenant).await {
        tracing::debug!(%tenant, %error, "failed to merge stored selectors, retrying later");
    }
    Ok(())
}
