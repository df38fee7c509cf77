//! Stores metrics that batch jobs push, like the Prometheus Pushgateway.
//!
//! Each push is saved as an object in the bucket and written as samples. A finished job cannot be
//! scraped, so its samples are written again every minute with the current timestamp. One node with
//! the ruler role, called the *owner*, performs these *rewrites* for all groups. Nodes communicate
//! only through the bucket (docs/design/write-path.md).

mod change;
mod format;
mod group;
mod locks;
mod rewrite;
mod sample_writer;
mod store;
#[cfg(test)]
mod tests;
mod unreadable;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use prometheus::Registry;
use tokio::time::Instant;
use varve_bucket::Bucket;
use varve_cluster::RoleMembersFn;
use varve_runtime::{Clock, ShutdownToken, Watchdog};
use varve_service::{TenantRegistry, Writer};
use varve_wire::v1::ClusterProblem;

use crate::locks::GroupLocks;
use crate::store::Store;
use crate::unreadable::UnreadableObjects;

/// How long a round of the background task may take before it is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(600);
/// The key that determines which ruler node is the owner. It must be the same in all versions of
/// Varve.
const OWNERSHIP_KEY: &str = "pushed";
const REWRITE_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between checks of whether this node is the owner and a rewrite is due.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum size of the objects that the owner keeps in memory between rewrites.
const REWRITE_CACHE_BYTES: usize = 256 << 20;

/// The settings of a [`Pushgateway`].
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Time after its last push at which a group is deleted, in milliseconds. 0 means never.
    pub ttl_ms: i64,
    /// Maximum size of a group's object, in bytes (`ruler.max_push_group_size`).
    pub max_group_bytes: u64,
}

/// The dependencies of a [`Pushgateway`].
pub struct Deps {
    /// The writer for the pushed samples.
    pub writer: Arc<dyn Writer>,
    /// The registry that admits new tenants.
    pub tenants: Arc<TenantRegistry>,
    /// The bucket that stores the groups.
    pub bucket: Bucket,
    /// The live nodes with the ruler role, among which the owner is chosen.
    pub rulers: RoleMembersFn,
    /// The source of sample timestamps.
    pub clock: Arc<dyn Clock>,
    /// The registry for the Pushgateway's own metrics.
    pub registry: Registry,
}

/// A Pushgateway-compatible store. Any node accepts pushes, and the owner periodically writes the
/// samples of all groups again.
pub struct Pushgateway {
    options: Options,
    deps: Deps,
    store: Store,
    /// A store with a cache and its own memory limit, so that rewrites do not delay pushes.
    rewrite_store: Store,
    locks: GroupLocks,
    unreadable: UnreadableObjects,
}

impl Pushgateway {
    /// Creates a Pushgateway. Groups are rewritten and expire only while [`Self::run`] is running.
    ///
    /// # Errors
    /// Fails if the metrics are already registered.
    pub fn new(options: Options, deps: Deps) -> Result<Self, prometheus::Error> {
        Ok(Self {
            store: Store::new(deps.bucket.clone(), 0),
            rewrite_store: Store::new(deps.bucket.clone(), REWRITE_CACHE_BYTES),
            locks: GroupLocks::default(),
            unreadable: UnreadableObjects::new(&deps.registry)?,
            options,
            deps,
        })
    }

    /// Writes the samples of all groups every minute while this node is the owner. Returns on
    /// shutdown.
    pub fn run(&self, shutdown: ShutdownToken) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let work = async {
                let watchdog = Watchdog::start("pushgateway", POLL_INTERVAL, LONGEST_ROUND);
                let mut due = Instant::now();
                loop {
                    let started = Instant::now();
                    if !(self.deps.rulers)().owns(OWNERSHIP_KEY) {
                        self.rewrite_store.retain_cached(&[]);
                        self.unreadable.replace(Vec::new());
                    } else if started >= due {
                        due = started + REWRITE_INTERVAL;
                        if let Err(error) = Box::pin(self.rewrite()).await {
                            tracing::warn!(%error, "failed to list pushed metrics, will retry");
                        }
                    }
                    watchdog.completed();
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            shutdown.token().run_until_cancelled(work).await;
        })
    }

    /// Returns a problem for each unreadable object, up to ten. Only the owner has any.
    pub fn problems(&self) -> Vec<ClusterProblem> {
        self.unreadable.problems()
    }
}
