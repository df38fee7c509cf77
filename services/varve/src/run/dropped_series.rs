//! Frees the places of the series that new relabeling rules drop or rename. These series get no stale
//! marker, so they would otherwise count toward the series limits for 20 more minutes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use varve_distributor::Overrides;
use varve_ingester::Ingester;
use varve_model::{Labels, TenantId, TimeRange};

use super::{STAGE_LISTENERS, SharedDeps};

/// Interval between two checks of the series.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Number of checks after a change of the limits. Other processes may load the change minutes later.
const CHECKS: u32 = 20;
/// Minimum age of the newest sample of a dropped series, in milliseconds. The rules can also match
/// their own output, so the labels alone do not show that a series has ended.
const MIN_IDLE_MS: i64 = 75_000;

/// Checks the series of `ingester` after the start, and after each change of the limits.
pub(super) fn spawn(shared: &SharedDeps, ingester: Ingester) {
    let (mut overrides, clock) = (shared.overrides.clone(), Arc::clone(&shared.clock));
    let token = shared.shutdown.register(STAGE_LISTENERS, "dropped-series");
    let follow = async move {
        let mut previous = Arc::clone(&overrides.borrow());
        loop {
            let limits = Arc::clone(&overrides.borrow_and_update());
            for _ in 0..CHECKS {
                let idle = TimeRange::new(i64::MIN, clock.now_ms() - MIN_IDLE_MS);
                deactivate(&ingester, (&previous, &limits), idle).await;
                sleep(CHECK_INTERVAL).await;
                if overrides.has_changed().unwrap_or(false) {
                    break;
                }
            }
            previous = limits;
            if overrides.changed().await.is_err() {
                return;
            }
        }
    };
    varve_runtime::spawn(async move {
        token.token().run_until_cancelled(follow).await;
    });
}

async fn deactivate(
    ingester: &Ingester,
    (previous, overrides): (&Overrides, &Arc<Overrides>),
    idle: TimeRange,
) {
    let tenants: BTreeSet<TenantId> = ingester.tenants_with_series().into_iter().collect();
    for tenant in tenants.iter().filter(|id| !overrides.tenant(id).write_relabel_configs.is_empty())
    {
        let (old, new) = (previous.tenant(tenant), overrides.tenant(tenant));
        let may_drop_any = old.write_relabel_configs != new.write_relabel_configs
            && new.removes_relabeling_input();
        let (overrides, id) = (Arc::clone(overrides), tenant.clone());
        let is_dropped =
            move |labels: &Labels| may_drop_any || overrides.tenant(&id).relabels(labels);
        ingester.deactivate_dropped_series(tenant, idle, is_dropped).await;
    }
}
