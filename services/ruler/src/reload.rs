//! Puts uploaded changes into effect.
//!
//! A synchronization visits all groups, so one synchronization applies all uploads that arrive
//! within [`BATCH_DELAY`]. Requests that report rules wait for it.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{sleep, timeout};
use varve_model::TenantId;
use varve_runtime::block_in_place;
use varve_runtime::cpu::CpuShare;
use varve_wire::v1::ReloadRequest;

use crate::Ruler;

/// Time from a change to its synchronization.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// Time for which a change waits for the first synchronization.
const STARTUP_WAIT: Duration = Duration::from_secs(15);
/// Time for which a request waits until the changes of its tenant are in effect.
const REQUEST_WAIT: Duration = Duration::from_secs(5);

/// The changes to uploaded groups that this ruler has read. They are numbered from 1.
#[derive(Default)]
pub(crate) struct Changes {
    /// The number of the newest change.
    pub(crate) newest: u64,
    /// The number of the newest change that needs no further synchronization.
    applied: u64,
    /// The newest change of each tenant, unless it has been applied.
    pending: BTreeMap<String, u64>,
}

impl Changes {
    /// Records that the changes up to `number` need no further synchronization.
    pub(crate) fn set_applied(&mut self, number: u64) {
        self.applied = self.applied.max(number);
        self.pending.retain(|_, pending| *pending > number);
    }
}

impl Ruler {
    /// Reads the changed groups from the bucket, and schedules a synchronization. Handles the
    /// `Reload` RPC. The work counts toward the CPU share of their tenant.
    pub fn reload<'a>(self: &'a Arc<Self>, change: &'a ReloadRequest) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if !self.deps.has_role {
                return;
            }
            let share = CpuShare::of(&change.tenant);
            share.turn().await;
            share.measure(self.uploaded.refresh_changed(change)).await;
            let mut number = 0;
            self.changes.send_modify(|changes| {
                changes.newest += 1;
                number = changes.newest;
                changes.pending.insert(change.tenant.clone(), number);
            });
            tokio::spawn(Arc::clone(self).apply_change(number, share));
        })
    }

    /// Synchronizes the groups, unless another synchronization includes the change `number`.
    async fn apply_change(self: Arc<Self>, number: u64, share: CpuShare) {
        sleep(BATCH_DELAY).await;
        if timeout(STARTUP_WAIT, self.shared.ready()).await.is_err() {
            return;
        }
        share.turn().await;
        let mut cache = self.discovery.lock().await;
        if self.changes.borrow().applied < number {
            // Encoding and compiling a large group must not delay other tasks.
            let mut sync = Box::pin(share.measure(self.sync_groups(&mut cache)));
            poll_fn(|context| block_in_place(|| sync.as_mut().poll(context))).await;
        }
    }

    /// Waits until the tenant's changes that this ruler has read so far are in effect.
    pub(crate) async fn changes_applied(&self, tenant: &TenantId) {
        let pending = self.changes.borrow().pending.get(tenant.as_str()).copied();
        if let Some(number) = pending.filter(|_| *self.shared.is_ready.borrow()) {
            let mut changes = self.changes.subscribe();
            let _ = timeout(REQUEST_WAIT, changes.wait_for(|all| all.applied >= number)).await;
        }
    }
}
