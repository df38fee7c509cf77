//! The compactor's main loop, which processes all tenants periodically or on request.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use prometheus::Registry;
use tokio::sync::Semaphore;
use ulid::Ulid;
use varve_bucket::catalog::{Catalog, QuarantinedBlock, gc};
use varve_model::{Error, TenantId};
use varve_runtime::{Clock, ShutdownToken};

use crate::metrics::Metrics;
use crate::tenant_locks::TenantLocks;
use crate::{Config, RetentionSource};

/// Maintains the blocks in the bucket: compaction, rollups, retention and garbage collection.
pub struct Compactor {
    pub(crate) config: Config,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) retentions: Arc<dyn RetentionSource>,
    pub(crate) scratch: PathBuf,
    pub(crate) metrics: Metrics,
    pub(crate) tenant_locks: TenantLocks,
    /// Limits the number of concurrent compactions.
    pub(crate) compactions: Semaphore,
}

/// The dependencies of a [`Compactor`].
pub struct Deps {
    /// The catalogs of all tenants.
    pub catalog: Arc<Catalog>,
    /// The source of the current time.
    pub clock: Arc<dyn Clock>,
    /// The retention settings of each tenant.
    pub retentions: Arc<dyn RetentionSource>,
    /// A directory for blocks that are being written. [`start`] removes its contents.
    pub scratch: PathBuf,
    /// The registry for the compactor's metrics.
    pub registry: Registry,
}

/// The changes that a compactor run made to a tenant's blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompactionSummary {
    /// The blocks that were replaced.
    pub replaced: Vec<Ulid>,
    /// The blocks that were created.
    pub created: Vec<Ulid>,
    /// The blocks that were found unreadable and quarantined.
    pub quarantined: Vec<QuarantinedBlock>,
    /// The blocks that were removed by retention.
    pub expired: Vec<Ulid>,
    /// Whether some work must wait until deletions have been applied.
    pub(crate) is_postponed: bool,
}

/// An error from [`start`].
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The metrics are already registered.
    #[error("failed to register compactor metrics: {0}")]
    Metrics(#[from] prometheus::Error),
    /// The scratch directory could not be cleared or created.
    #[error("failed to clear directory {path}: {source}")]
    Scratch {
        /// The path of the directory.
        path: String,
        /// The underlying error.
        source: std::io::Error,
    },
}

/// Creates a compactor and clears its scratch directory. Call [`Compactor::run`] to start the
/// periodic work.
pub fn start(config: Config, deps: Deps) -> Result<Compactor, StartError> {
    let Deps { catalog, clock, retentions, scratch, registry } = deps;
    let metrics = Metrics::new(&registry)?;
    let emptied = match std::fs::remove_dir_all(&scratch) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => std::fs::create_dir_all(&scratch),
    };
    let path = scratch.display().to_string();
    emptied.map_err(|source| StartError::Scratch { path, source })?;
    let (tenant_locks, compactions) =
        (TenantLocks::default(), Semaphore::new(config.compaction_concurrency));
    Ok(Compactor {
        config,
        catalog,
        clock,
        retentions,
        scratch,
        metrics,
        tenant_locks,
        compactions,
    })
}

impl Compactor {
    /// Processes all tenants every `compactor.interval` until shutdown. Interrupting a run is safe,
    /// because the next run finds the remaining work.
    pub fn run(&self, token: ShutdownToken) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                tokio::select! {
                    () = token.cancelled() => return,
                    () = tokio::time::sleep(self.config.interval.0) => {}
                }
                tokio::select! {
                    () = token.cancelled() => return,
                    result = self.compact(None, false) => { if let Err(error) = result {
                            tracing::warn!(%error, "compactor run failed, retrying at the next interval");
                        }
                    }
                }
            }
        })
    }

    /// Performs all due work for `tenant`, or for all tenants if it is `None`.
    ///
    /// With `force`, all blocks of each day are compacted, including today's. The result omits
    /// tenants without changes.
    ///
    /// # Errors
    /// Returns the first error after finishing all other work. Completed work is not rolled back.
    pub fn compact(
        &self,
        tenant: Option<TenantId>,
        force: bool,
    ) -> BoxFuture<'_, Result<BTreeMap<TenantId, CompactionSummary>, Error>> {
        Box::pin(async move {
            let is_all_tenants = tenant.is_none();
            let tenants = match tenant {
                Some(tenant) => vec![tenant],
                None => self.catalog.tenants().await?,
            };
            let results = stream::iter(tenants.clone()).map(|tenant| async move {
                let summary = self.process_tenant(&tenant, force).await;
                (tenant, summary)
            });
            let mut results = results.buffer_unordered(self.config.tenant_concurrency.max(1));
            let (mut all, mut first_error) = (BTreeMap::new(), None);
            while let Some((tenant, summary)) = results.next().await {
                let outcome = if summary.is_ok() { "ok" } else { "error" };
                self.metrics.rounds.with_label_values(&[outcome]).inc();
                match summary {
                    Ok(summary) if summary == CompactionSummary::default() => {}
                    Ok(summary) => drop(all.insert(tenant, summary)),
                    Err(error) => {
                        tracing::warn!(%tenant, %error, "failed to process tenant");
                        let text = format!("tenant {tenant}: {error}");
                        first_error.get_or_insert(Error::new(error.kind, text));
                    }
                }
            }
            if is_all_tenants {
                for (tenant, blocks) in self.enforce_bucket_size(&tenants).await? {
                    all.entry(tenant).or_default().expired.extend(blocks);
                }
            }
            first_error.map_or(Ok(all), Err)
        })
    }

    async fn process_tenant(
        &self,
        tenant: &TenantId,
        force: bool,
    ) -> Result<CompactionSummary, Error> {
        let mut settled_days = self.tenant_locks.lock(tenant).await;
        self.catalog.recover(tenant).await?;
        let mut summary = CompactionSummary {
            expired: self.expire(tenant).await?,
            ..CompactionSummary::default()
        };
        let compacted = self.compact_days(tenant, force, &mut settled_days, &mut summary).await;
        let mut rolled = self.erase_and_roll_up(tenant, false, &mut summary).await;
        if summary.is_postponed {
            let erased = self.erase_and_roll_up(tenant, true, &mut summary).await;
            let compacted = self.compact_days(tenant, force, &mut settled_days, &mut summary).await;
            (rolled, summary.is_postponed) = (rolled.and(erased).and(compacted), false);
        }
        let expired = self.expire_by_resolution(tenant, &mut summary).await;
        let report = gc::collect(&self.catalog, tenant).await?;
        self.metrics.deleted.inc_by(report.manifests + report.leaves + report.files);
        compacted.and(rolled).and(expired).map(|()| summary)
    }
}
