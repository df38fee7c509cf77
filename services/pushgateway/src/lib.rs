//! Stores metrics that batch jobs push, like the Prometheus Pushgateway.
//!
//! Each push is written as samples and also saved as an object in the bucket. A finished job cannot
//! be scraped, so its samples are written again every minute with the current timestamp. One node
//! with the ruler role, called the *owner*, performs these *rewrites* for all groups. The owner
//! caches the groups, and other nodes notify it of changes.

mod group;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::Mutex;
use varve_bucket::Bucket;
use varve_bucket::paths::{self, ObjectPath};
use varve_cluster::{Address, Pool, RoleMembersFn};
use varve_model::{Error, ErrorKind, Labels, TenantId};
use varve_runtime::{Clock, ShutdownToken, Watchdog};
use varve_service::{Push, PushStore, Writer, write_samples};
use varve_wire::v1::ruler_client::RulerClient;
use varve_wire::{status, v1};

use crate::group::Group;

/// How long a round of the background task may take before it is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(600);
/// The key that determines which ruler node is the owner. It must be the same in all versions of
/// Varve.
const OWNERSHIP_KEY: &str = "pushed";
const REWRITE_INTERVAL_MS: i64 = 60_000;
/// Interval between checks of whether this node is the owner and a rewrite is due.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const RPC_TIMEOUT: Duration = Duration::from_secs(5);

/// The dependencies of a [`Pushgateway`].
pub struct Deps {
    /// The writer for the pushed samples.
    pub writer: Arc<dyn Writer>,
    /// The bucket that stores the groups.
    pub bucket: Bucket,
    /// The live nodes with the ruler role, among which the owner is chosen.
    pub rulers: RoleMembersFn,
    /// Connections to other nodes.
    pub pool: Arc<Pool>,
    /// The source of sample timestamps.
    pub clock: Arc<dyn Clock>,
}

/// A Pushgateway-compatible store. Any node accepts pushes, and the owner periodically writes the
/// samples of all groups again.
pub struct Pushgateway {
    deps: Deps,
    ttl_ms: i64,
    /// All groups by object path. `None` unless this node is the owner and has loaded them.
    groups: Mutex<Option<BTreeMap<ObjectPath, Group>>>,
    next_rewrite_ms: AtomicI64,
}

impl Pushgateway {
    /// Creates a Pushgateway that deletes each group `ttl_ms` after its last push, or never if
    /// `ttl_ms` is 0. Groups are rewritten and deleted only while [`Self::run`] is running.
    pub fn new(ttl_ms: i64, deps: Deps) -> Self {
        Self { deps, ttl_ms, groups: Mutex::default(), next_rewrite_ms: AtomicI64::new(i64::MIN) }
    }

    /// Writes the samples of all groups every minute while this node is the owner. Returns on
    /// shutdown.
    pub async fn run(&self, shutdown: ShutdownToken) {
        let work = async {
            let watchdog = Watchdog::start("pushgateway", POLL_INTERVAL, LONGEST_ROUND);
            loop {
                self.rewrite_if_due().await;
                watchdog.completed();
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        shutdown.token().run_until_cancelled(work).await;
    }

    /// Updates the cached group stored in the object named `object`. Handles the `Pushed` RPC.
    ///
    /// Does nothing unless this node is the owner.
    ///
    /// # Errors
    /// Fails if the object cannot be read.
    pub async fn reload_group(&self, object: &str) -> Result<(), Error> {
        let mut cache = self.groups.lock().await;
        // Without a cache, there is nothing to update. A node loads all groups when it becomes the
        // owner.
        let Some(groups) = &mut *cache else { return Ok(()) };
        let path = paths::pushed().join(object);
        match group::load(&self.deps.bucket, &path).await? {
            Some(group) => drop(groups.insert(path, group)),
            None => drop(groups.remove(&path)),
        }
        Ok(())
    }

    /// Notifies the owner that a group was changed or deleted.
    async fn notify_owner(&self, path: &ObjectPath) {
        let result = match (self.deps.rulers)().remote_owner(OWNERSHIP_KEY) {
            Some(owner) => self.notify_remote(owner, path.file_name()).await,
            None => self.reload_group(path.file_name()).await,
        };
        if let Err(error) = result {
            tracing::warn!(
                %error,
                "failed to notify the ruler that periodically writes pushed metrics; it may miss \
                 this change"
            );
            self.next_rewrite_ms.store(i64::MIN, Ordering::Relaxed);
        }
    }

    async fn notify_remote(&self, owner: &Address, object: &str) -> Result<(), Error> {
        let channel = self.deps.pool.channel(owner);
        let channel = channel.map_err(|e| Error::new(ErrorKind::Unavailable, e.to_string()))?;
        let mut client = RulerClient::new(channel);
        let call = client.pushed(v1::PushedRequest { object: object.to_owned() });
        match tokio::time::timeout(RPC_TIMEOUT, call).await {
            Ok(response) => response.map(drop).map_err(|e| status::error("ruler", &e)),
            Err(_) => Err(Error::new(
                ErrorKind::Timeout,
                format!("request to ruler timed out after {RPC_TIMEOUT:?}"),
            )),
        }
    }

    /// Writes the samples of all groups again and deletes expired groups. Does nothing unless this
    /// node is the owner and a rewrite is due.
    async fn rewrite_if_due(&self) {
        let Deps { writer, bucket, rulers, clock, .. } = &self.deps;
        let now = clock.now_ms();
        let mut cache = self.groups.lock().await;
        if !rulers().owns(OWNERSHIP_KEY) {
            *cache = None;
            return;
        }
        if now < self.next_rewrite_ms.load(Ordering::Relaxed) {
            return;
        }
        self.next_rewrite_ms.store(now + REWRITE_INTERVAL_MS, Ordering::Relaxed);
        let groups = match &mut *cache {
            Some(groups) => groups,
            empty @ None => match group::load_all(bucket).await {
                Ok(groups) => empty.insert(groups),
                Err(error) => return tracing::warn!(%error, "failed to load pushed metrics"),
            },
        };
        let mut samples: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        let mut expired = Vec::new();
        for (path, group) in &*groups {
            let tenant_samples = samples.entry(&group.tenant).or_default();
            if self.ttl_ms > 0 && now - group.pushed_ms > self.ttl_ms {
                tenant_samples.extend(group.stale_markers());
                expired.push(path.clone());
            } else {
                tenant_samples.extend(group.samples());
            }
        }
        for (tenant, samples) in samples {
            let Ok(tenant) = TenantId::new(tenant) else { continue };
            if let Err(error) = write_samples(&**writer, &tenant, samples, now).await {
                tracing::warn!(%tenant, %error, "failed to write periodic samples for pushed metrics");
            }
        }
        for path in expired {
            match bucket.delete(&path).await {
                Ok(()) => drop(groups.remove(&path)),
                Err(error) => {
                    tracing::warn!(%error, "failed to delete expired group of pushed metrics, will retry");
                }
            }
        }
    }
}

#[async_trait]
impl PushStore for Pushgateway {
    async fn push(&self, tenant: TenantId, push: Push) -> Result<(), Error> {
        let Deps { writer, bucket, clock, .. } = &self.deps;
        let (now, path) = (clock.now_ms(), group::path(&tenant, &push.labels));
        let previous = group::load(bucket, &path).await?;
        let mut markers = previous.as_ref().map(Group::stale_markers).unwrap_or_default();
        let group = Group::apply(previous, &tenant, push, now);
        let mut samples = group.samples();
        // Only the series that the push removed become stale.
        let current: BTreeSet<&Labels> = samples.iter().map(|(labels, _)| labels).collect();
        markers.retain(|(labels, _)| !current.contains(labels));
        samples.append(&mut markers);
        write_samples(&**writer, &tenant, samples, now).await?;
        group::save(bucket, &path, &group).await?;
        self.notify_owner(&path).await;
        Ok(())
    }

    async fn delete_group(
        &self,
        tenant: TenantId,
        labels: BTreeMap<String, String>,
    ) -> Result<(), Error> {
        let Deps { writer, bucket, clock, .. } = &self.deps;
        let (now, path) = (clock.now_ms(), group::path(&tenant, &labels));
        let Some(group) = group::load(bucket, &path).await? else { return Ok(()) };
        bucket.delete(&path).await?;
        self.notify_owner(&path).await;
        write_samples(&**writer, &tenant, group.stale_markers(), now).await
    }
}
