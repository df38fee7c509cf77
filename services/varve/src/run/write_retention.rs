//! Makes distributors accept old samples for as long as the compactors keep them.
//!
//! A sender drops the samples that are refused. A shortened retention must therefore apply to writes
//! only after its delay. The bucket is read only after the limits have changed, and during a delay.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use varve_bucket::Bucket;
use varve_compactor::{PublishedRetention, Retention, published_retentions};
use varve_distributor::{Limits, LimitsPatch, Overrides, OverridesConfig};
use varve_runtime::config::HumanDuration;

use super::SharedDeps;
use crate::cli::Failure;

/// Interval between reads of the published settings. It gives the compactors time to publish a
/// change.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum time that the start of a process waits for the published settings.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the limits for writes: the configured limits, with the retention that is in effect.
pub(super) async fn limits(shared: &SharedDeps) -> watch::Receiver<Arc<Overrides>> {
    let (mut configured, bucket) = (shared.overrides.clone(), shared.bucket.clone());
    if shared.config.compactor.retention_delay.0.is_zero() {
        return configured;
    }
    let first = Arc::clone(&configured.borrow_and_update());
    let read = tokio::time::timeout(STARTUP_TIMEOUT, in_effect(&first, &bucket)).await;
    // An unknown retention counts as unlimited.
    let unlimited = || first.with_retention_of(&Overrides::default());
    let initial = read.ok().and_then(Result::ok).unwrap_or_else(unlimited);
    let (sender, receiver) = watch::channel(Arc::new(initial));
    varve_runtime::spawn(follow(configured, first, bucket, sender));
    receiver
}

async fn follow(
    mut configured: watch::Receiver<Arc<Overrides>>,
    mut current: Arc<Overrides>,
    bucket: Bucket,
    sender: watch::Sender<Arc<Overrides>>,
) {
    let (mut is_settled, mut is_reloadable) = (false, true);
    while is_reloadable || !is_settled {
        let limits = Arc::clone(&current);
        let poll = async {
            tokio::time::sleep(POLL_INTERVAL).await;
            in_effect(&limits, &bucket).await
        };
        tokio::select! {
            changed = configured.changed(), if is_reloadable => {
                is_reloadable = changed.is_ok();
                is_settled = false;
                current = Arc::clone(&configured.borrow_and_update());
                sender.send_modify(|old| *old = Arc::new(current.with_retention_of(old)));
            }
            read = poll, if !is_settled => match read {
                Ok(extended) => {
                    is_settled = extended == *current;
                    sender.send_replace(Arc::new(extended));
                }
                Err(error) => tracing::debug!(%error, "failed to read the published retention"),
            },
        }
    }
}

/// Returns `configured`, extended to the longest periods that any compactor applies.
async fn in_effect(configured: &Overrides, bucket: &Bucket) -> Result<Overrides, Failure> {
    let mut extended = configured.clone();
    let (defaults, tenants) = configured.all();
    if !tenants.values().chain([defaults]).any(refuses_old_samples) {
        return Ok(extended);
    }
    for PublishedRetention { defaults, tenants } in published_retentions(bucket).await? {
        let tenants = tenants.into_iter().map(|(id, periods)| (id, patch(&periods))).collect();
        let published = Overrides::new(&OverridesConfig { defaults: patch(&defaults), tenants })?;
        extended = extended.with_retention_of(&published);
    }
    Ok(extended)
}

fn refuses_old_samples(limits: &Limits) -> bool {
    !limits.longest_retention().0.is_zero() || !limits.raw_retention.0.is_zero()
}

fn patch(periods: &Retention) -> LimitsPatch {
    let period = |ms: i64| Some(HumanDuration::from_millis(ms.unsigned_abs()));
    LimitsPatch {
        retention: period(periods.others),
        raw_retention: period(periods.raw),
        ..LimitsPatch::default()
    }
}
