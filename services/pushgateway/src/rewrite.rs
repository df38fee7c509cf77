//! The owner's periodic round: writes the samples of all groups again and deletes expired groups.
//! A failure affects only its own object or tenant.

use std::collections::BTreeMap;

use futures::future::FutureExt;
use futures::stream::{self, StreamExt};
use varve_bucket::ObjectInfo;
use varve_bucket::paths::{self, ObjectPath};
use varve_model::{Error, TenantId};

use crate::Pushgateway;
use crate::group::Group;
use crate::sample_writer::SampleWriter;
use crate::store::Store;

/// How long the object of a deletion is kept. It must outlive all pushes that were in flight.
const DELETION_RETENTION_MS: i64 = 600_000;
const MAX_CONCURRENT_TENANTS: usize = 8;
/// Maximum number of groups of one tenant that are loaded concurrently.
const MAX_CONCURRENT_LOADS: usize = 8;

/// The objects of each group of a tenant, by group directory.
type TenantListing = BTreeMap<ObjectPath, Vec<ObjectInfo>>;
/// Unreadable objects, each with the cause.
type Unreadable = Vec<(ObjectPath, String)>;

impl Pushgateway {
    /// Runs one round. Fails only if the bucket cannot be listed.
    pub(crate) async fn rewrite(&self) -> Result<(), Error> {
        // The time precedes the listing, so the samples of an unlisted change are newer.
        let now = self.deps.clock.now_ms();
        let listing = self.store.bucket.list(&paths::push_groups()).await?;
        self.rewrite_store.retain_cached(&listing);
        let mut tenants: BTreeMap<TenantId, TenantListing> = BTreeMap::new();
        let mut unreadable = Unreadable::new();
        for object in listing {
            match paths::push_group_of(&object.path) {
                Some((tenant, dir)) => {
                    tenants.entry(tenant).or_default().entry(dir).or_default().push(object);
                }
                None => unreadable.push((object.path, "the path belongs to no group".to_owned())),
            }
        }
        let rounds: Vec<_> = tenants
            .into_iter()
            .map(|(tenant, groups)| self.rewrite_tenant(tenant, groups, now).boxed())
            .collect();
        unreadable
            .extend(stream::iter(rounds).buffer_unordered(MAX_CONCURRENT_TENANTS).concat().await);
        self.unreadable.replace(unreadable);
        Ok(())
    }

    async fn rewrite_tenant(
        &self,
        tenant: TenantId,
        groups: TenantListing,
        now: i64,
    ) -> Unreadable {
        let (store, tenant): (&Store, _) = (&self.rewrite_store, &tenant);
        let load = |(dir, objects)| async move { store.load(tenant, &dir, objects).await }.boxed();
        let loads: Vec<_> = groups.into_iter().map(load).collect();
        let mut loads = stream::iter(loads).buffer_unordered(MAX_CONCURRENT_LOADS);
        let mut writer = SampleWriter::new(&*self.deps.writer, tenant, now);
        let (mut unreadable, mut expired) = (Vec::new(), Vec::new());
        while let Some(loaded) = loads.next().await {
            let mut loaded = match loaded {
                Ok(loaded) => loaded,
                Err(error) => {
                    tracing::warn!(%tenant, %error, "failed to load a group of pushed metrics");
                    continue;
                }
            };
            unreadable.append(&mut loaded.unreadable);
            if self.has_expired(&loaded.group, now) {
                writer.extend(&mut loaded.group.stale_markers(&Group::default())).await;
                expired.append(&mut loaded.merged);
            } else {
                writer.extend(&mut loaded.group.samples()).await;
            }
        }
        if let Err(error) = writer.finish().await.into_result() {
            tracing::warn!(%tenant, %error, "failed to write periodic samples for pushed metrics");
        }
        // A group's last change is deleted last, so an error cannot restore an earlier state.
        if let Err(error) = store.delete(&expired).await {
            tracing::warn!(%tenant, %error, "failed to delete expired pushed metrics, will retry");
        }
        unreadable
    }

    fn has_expired(&self, group: &Group, now: i64) -> bool {
        let ttl_ms = self.options.ttl_ms;
        match group.pushed_ms {
            Some(pushed_ms) => ttl_ms > 0 && now.saturating_sub(pushed_ms) > ttl_ms,
            None => now.saturating_sub(group.changed.0) > DELETION_RETENTION_MS,
        }
    }
}
