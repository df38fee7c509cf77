//! Applies a push or a deletion to a group.

use std::time::Duration;

use async_trait::async_trait;
use varve_bucket::paths::ObjectPath;
use varve_model::{Error, TenantId};
use varve_service::{Admission, Push, PushStore};

use crate::group::{Group, GroupingLabels};
use crate::sample_writer::{SampleWriter, WriteOutcome};
use crate::store::{LoadedGroup, run_blocking};
use crate::{Pushgateway, format};

/// Maximum number of timestamps that are tried for the samples of one change.
const MAX_WRITE_ATTEMPTS: usize = 5;

#[async_trait]
impl PushStore for Pushgateway {
    fn admit(&self, tenant: &TenantId) -> Admission {
        self.deps.writer.admit(tenant)
    }

    async fn push(&self, tenant: TenantId, push: Push) -> Result<(), Error> {
        let Push { labels, families, replaces_all } = push;
        let _lock = self.locks.lock(&format::group_dir(&tenant, &labels)).await;
        let loaded = self.load(&tenant, &labels).await?;
        let (mut next, now) = (loaded.group.clone(), self.deps.clock.now_ms());
        let apply = move || {
            let change =
                Group::pushed(labels, families, replaces_all, (next.changed.next(now), now));
            next.merge(change.clone());
            next.validate().map(|()| (change, next))
        };
        let (change, next) = run_blocking(apply).await??;
        self.deps.tenants.admit(&tenant).await?;
        let path = self.store.save(&tenant, next.clone(), self.options.max_group_bytes).await?;
        // Write only the pushed families. Another node may be changing the other families.
        if let Err(error) = self.write(&tenant, &change, None).await.into_result() {
            // The previous objects still exist, so this restores the previous state.
            self.remove(&[path]).await;
            return Err(error);
        }
        self.complete(&tenant, loaded, &next, replaces_all).await
    }

    async fn delete_group(&self, tenant: TenantId, labels: GroupingLabels) -> Result<(), Error> {
        let _lock = self.locks.lock(&format::group_dir(&tenant, &labels)).await;
        let loaded = self.load(&tenant, &labels).await?;
        let has_objects = !loaded.merged.is_empty() || !loaded.unreadable.is_empty();
        if !has_objects && !self.deps.tenants.exists(&tenant) {
            return Ok(());
        }
        // The stored deletion also covers copies of the old metrics in a concurrent `POST`.
        let next = Group::deleted(labels, loaded.group.changed.next(self.deps.clock.now_ms()));
        self.store.save(&tenant, next.clone(), u64::MAX).await?;
        self.complete(&tenant, loaded, &next, true).await
    }
}

impl Pushgateway {
    async fn load(
        &self,
        tenant: &TenantId,
        labels: &GroupingLabels,
    ) -> Result<LoadedGroup<'_>, Error> {
        let dir = format::group_dir(tenant, labels);
        let listing = self.store.bucket.list(&dir).await?;
        self.store.load(tenant, &dir, listing).await
    }

    /// Completes a stored change: marks the removed series as stale, and deletes the objects that
    /// `next` supersedes. Only a change that `replaces_all` supersedes unreadable objects.
    async fn complete(
        &self,
        tenant: &TenantId,
        previous: LoadedGroup<'_>,
        next: &Group,
        replaces_all: bool,
    ) -> Result<(), Error> {
        // A refused marker is no error, because its series may have been refused as well.
        let failure = self.write(tenant, &previous.group, Some(next)).await.failure;
        self.remove(&previous.merged).await;
        if replaces_all {
            for (path, _) in &previous.unreadable {
                self.store.bucket.delete(path).await?;
                self.unreadable.remove(path);
            }
        }
        failure.map_or(Ok(()), Err)
    }

    /// Writes the samples of `group`. If `successor` is given, writes staleness markers for the
    /// series that the successor lacks instead.
    ///
    /// The timestamp is taken after the change was stored. It is therefore not earlier than the
    /// timestamp of any rewrite that missed the change.
    async fn write(
        &self,
        tenant: &TenantId,
        group: &Group,
        successor: Option<&Group>,
    ) -> WriteOutcome {
        let mut attempts = 0;
        loop {
            let now = self.deps.clock.now_ms();
            let mut writer = SampleWriter::new(&*self.deps.writer, tenant, now);
            match successor {
                None => writer.extend(&mut group.samples()).await,
                Some(successor) => writer.extend(&mut group.stale_markers(successor)).await,
            }
            let outcome = writer.finish().await;
            attempts += 1;
            if !outcome.has_duplicates || attempts == MAX_WRITE_ATTEMPTS {
                return outcome;
            }
            // Another change or a rewrite has used the same millisecond.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    async fn remove(&self, paths: &[ObjectPath]) {
        if let Err(error) = self.store.delete(paths).await {
            tracing::warn!(%error, "failed to delete an object of pushed metrics");
        }
    }
}
