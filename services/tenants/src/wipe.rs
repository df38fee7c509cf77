//! Wipes the cached data of purged tenants from this process (docs/design/catalog.md).
//!
//! The data directory stores the records that the last check has handled. A process that was down
//! during a purge therefore wipes its caches after its start, even if the name was restored since.

use std::time::Duration;

use tokio::time::sleep;
use varve_model::{Error, TenantId};
use varve_runtime::Watchdog;
use varve_service::DeletionState;

use crate::manager::LONGEST_ROUND;
use crate::records::{Record, Records};
use crate::{TenantManager, copies};

/// Interval between checks for purged tenants. A check makes no request.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether a purge may have ended after the record with the number `handled`.
pub(crate) fn may_follow_purge(newest: &Record, handled: u64) -> bool {
    match newest.number.saturating_sub(handled) {
        0 => false,
        1 => newest.deletion.is_some_and(|deletion| deletion.state == DeletionState::Deleted),
        // The states of the skipped records are unknown.
        _ => true,
    }
}

impl TenantManager {
    /// Wipes the caches after each purge. Never returns.
    pub(crate) async fn wipe_periodically(&self) {
        let watchdog = Watchdog::start("tenant_deletion", CHECK_INTERVAL, LONGEST_ROUND);
        let mut handled = copies::load(&self.deps.wiped_file).await;
        loop {
            match self.wipe(&mut handled).await {
                Ok(()) => watchdog.completed(),
                Err(error) => {
                    watchdog.failed(&error);
                    tracing::warn!(%error, "failed to wipe the caches of deleted tenants, retrying");
                    sleep(self.config.poll_interval.0).await;
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn wipe(&self, handled: &mut Records) -> Result<(), Error> {
        let records = self.records.lock().clone();
        if records == *handled {
            return Ok(());
        }
        let mut purged = Vec::<TenantId>::new();
        for (tenant, record) in &records {
            if may_follow_purge(record, handled.get(tenant).map_or(0, |old| old.number)) {
                purged.push(tenant.clone());
            }
        }
        if !purged.is_empty() {
            self.deps.roles.wipe_caches(&purged).await?;
            tracing::info!(tenants = ?purged, "wiped the caches of deleted tenants");
        }
        *handled = records;
        // If the file stays outdated, the next start only repeats the wipe.
        copies::save(&self.deps.wiped_file, handled).await
    }
}
