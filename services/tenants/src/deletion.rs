//! Schedules and cancels the deletion of a tenant, and applies the change on all nodes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use varve_bucket::Bucket;
use varve_cluster::Channel;
use varve_model::{Error, ErrorKind, TenantId};
use varve_runtime::config::HumanDuration;
use varve_service::{DeletionState, TenantDeletion};
use varve_wire::nodes::node_label;
use varve_wire::v1::tenants_client::TenantsClient;
use varve_wire::v1::{ReloadDeletionsRequest, UnreachableNode};

use crate::TenantManager;
use crate::records::{self, Record, Records};

/// Fails if any node is in `unreachable`.
fn require_reachable(unreachable: &[UnreachableNode]) -> Result<(), Error> {
    let Some(UnreachableNode { node, name, error, .. }) = unreachable.first() else {
        return Ok(());
    };
    let message = format!("failed to reach {}: {error}", node_label(*node, name));
    Err(Error::new(ErrorKind::Unavailable, message))
}

impl TenantManager {
    pub(crate) fn bucket(&self) -> &Bucket {
        self.deps.catalog.bucket()
    }

    /// Returns the time according to the bucket, so that a node's wrong clock cannot shorten a
    /// grace period.
    pub(crate) async fn bucket_time_ms(&self) -> Result<i64, Error> {
        Ok(self.bucket().now_ms().await?.unwrap_or_else(|| self.deps.clock.now_ms()))
    }

    /// Reads the deletions from the bucket and saves them in the data directory. This process
    /// enforces them on return.
    pub(crate) async fn reload_deletions(&self) -> Result<(), Error> {
        let _one_at_a_time = self.reloading.lock().await;
        let mut stored = self.records.lock().clone();
        let result = records::update(self.bucket(), &mut stored).await;
        match result {
            Ok(()) => self.change_records(|records| *records = stored),
            // Other nodes may have provided newer records in the meantime.
            Err(_) => self.adopt_newer(stored),
        }
        self.save_deletions().await;
        result
    }

    /// Changes the records that this process enforces.
    pub(crate) fn change_records(&self, change: impl FnOnce(&mut Records)) {
        let mut records = self.records.lock();
        change(&mut records);
        self.deletion_records.store(records.values().map(|r| r.number).sum(), Ordering::Relaxed);
        let deletions = records.iter().filter_map(|(id, new)| Some((id.clone(), new.deletion?)));
        let tenants = &self.deps.tenants;
        tenants.deleted.replace(deletions.collect());
        tenants.known.retain(|tenant| !tenants.deleted.is_purged(tenant));
        let kept = records.iter().filter_map(|(id, new)| {
            Some((id.clone(), (new.deletion.map(|at| at.state), new.limits.clone()?)))
        });
        self.deps.kept_limits.apply(kept.collect());
    }

    /// Reloads the deletions on all nodes, and fails if that fails on a node that is up. The other
    /// nodes read the deletions when they start, or at their next poll.
    pub(crate) async fn reload_on_all_nodes(&self) -> Result<(), Error> {
        let call = |_: u64, channel: Channel| async move {
            TenantsClient::new(channel).reload_deletions(ReloadDeletionsRequest {}).await.map(drop)
        };
        let (_, mut unreachable) = self.deps.cluster.call_nodes(|_| true, call).await;
        if !unreachable.is_empty() {
            let status = self.deps.cluster.status().await;
            // Without a controller, the status shows every node as down.
            for down in status.nodes.iter().filter(|node| !node.up && status.controller != 0) {
                unreachable.retain(|node| node.node != down.node);
            }
        }
        require_reachable(&unreachable)
    }

    pub(crate) async fn schedule(
        &self,
        tenant: &TenantId,
        grace_period: Duration,
    ) -> Result<TenantDeletion, Error> {
        let current = records::newest(self.bucket(), tenant).await?;
        match current.deletion.map(|deletion| deletion.state) {
            None => self.require_known(tenant).await?,
            Some(DeletionState::Scheduled) => {}
            Some(DeletionState::Purging | DeletionState::Deleted) => {
                let message = format!("tenant {tenant} was already deleted");
                return Err(Error::new(ErrorKind::Conflict, message));
            }
        }
        let (now_ms, grace_period) = (self.bucket_time_ms().await?, HumanDuration(grace_period));
        let deletion = TenantDeletion {
            state: DeletionState::Scheduled,
            requested_ms: now_ms,
            purge_at_ms: now_ms.saturating_add(grace_period.as_ms()),
            changed_ms: now_ms,
        };
        let mut record = current.next(Some(deletion));
        record.limits = self.deps.kept_limits.configured(tenant).or(record.limits);
        self.change(tenant, record).await?;
        tracing::info!(%tenant, %grace_period, "scheduled the deletion of a tenant");
        Ok(deletion)
    }

    pub(crate) async fn remove_deletion(&self, tenant: &TenantId) -> Result<(), Error> {
        let current = records::newest(self.bucket(), tenant).await?;
        match current.deletion.map(|deletion| deletion.state) {
            None => {
                let message = format!("tenant {tenant} is not deleted or scheduled for deletion");
                Err(Error::new(ErrorKind::NotFound, message))
            }
            Some(DeletionState::Purging) => {
                let message = format!(
                    "the grace period has ended and tenant {tenant} is being purged; its name can \
                     be restored afterward, without its data"
                );
                Err(Error::new(ErrorKind::Conflict, message))
            }
            // Data that has arrived since the purge must not appear in the new tenant.
            Some(DeletionState::Deleted) if self.has_data(tenant).await? => {
                let (state, changed_ms) = (DeletionState::Purging, self.bucket_time_ms().await?);
                let again = current.deletion.map(|old| TenantDeletion { state, changed_ms, ..old });
                self.change(tenant, current.next(again)).await?;
                let message = format!(
                    "tenant {tenant} has received data since its deletion and is being purged \
                     again; restore its name afterward"
                );
                Err(Error::new(ErrorKind::Conflict, message))
            }
            Some(state @ (DeletionState::Scheduled | DeletionState::Deleted)) => {
                let mut record = current.next(None);
                record.limits.take_if(|_| self.deps.kept_limits.configured(tenant).is_some());
                self.change(tenant, record).await?;
                tracing::info!(%tenant, ?state, "restored a tenant");
                Ok(())
            }
        }
    }

    /// Creates a record from [`Record::next`]. Returns `None` if another change came first.
    pub(crate) async fn append_record(
        &self,
        tenant: &TenantId,
        record: Record,
    ) -> Result<Option<Record>, Error> {
        let result = records::append(self.bucket(), tenant, record).await;
        // Even after a conflict or an error, the bucket may have a record that no node knows. The
        // other nodes read the records once they differ from the records of this node.
        self.records_may_differ.notify_one();
        result
    }

    /// Stores the next record of a tenant, and notifies all nodes.
    async fn change(&self, tenant: &TenantId, record: Record) -> Result<(), Error> {
        if self.append_record(tenant, record).await?.is_none() {
            let message = format!(
                "the deletion of tenant {tenant} was changed concurrently; check its state with \
                 `varve tenants show {}`",
                varve_model::shell::operand(tenant.as_str())
            );
            return Err(Error::new(ErrorKind::Conflict, message));
        }
        if let Err(error) = self.reload_on_all_nodes().await {
            tracing::warn!(%tenant, %error, "failed to notify a node of a changed deletion; it applies within tenants.poll_interval");
        }
        Ok(())
    }

    /// Fails if the tenant has neither data nor recent activity, which indicates a misspelled name.
    async fn require_known(&self, tenant: &TenantId) -> Result<(), Error> {
        if self.deps.tenants.known.is_created(tenant)
            || self.deps.catalog.refresh(tenant).await?.version() > 0
        {
            return Ok(());
        }
        let (usage, unreachable) = self.gather(tenant.as_str()).await;
        if !usage.is_empty() {
            return Ok(());
        }
        require_reachable(&unreachable)?;
        let message = format!("tenant {tenant} has no data and no recent activity");
        Err(Error::new(ErrorKind::NotFound, message))
    }
}
