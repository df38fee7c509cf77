//! Starting a compactor: rounds over all tenants until shutdown, and others
//! when somebody asks for them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use prometheus::Registry;
use tokio::sync::Semaphore;
use ulid::Ulid;
use varve_bucket::catalog::{Catalog, SetAside, gc};
use varve_model::{Error, TenantId};
use varve_runtime::{Clock, ShutdownToken};

use crate::metrics::Metrics;
use crate::turns::Turns;
use crate::{Config, Retentions};

/// Keeps the bucket tidy.
pub struct Compactor {
    pub(crate) config: Config,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) retentions: Arc<dyn Retentions>,
    pub(crate) scratch: PathBuf,
    pub(crate) metrics: Metrics,
    pub(crate) turns: Turns,
    /// One for each compaction that may run.
    pub(crate) compactions: Semaphore,
}

/// What a compactor stands on.
pub struct Deps {
    /// The catalogs of all tenants.
    pub catalog: Arc<Catalog>,
    /// The time.
    pub clock: Arc<dyn Clock>,
    /// How long tenants keep samples.
    pub retentions: Arc<dyn Retentions>,
    /// A folder for blocks that are being written; what is in it is removed.
    pub scratch: PathBuf,
    /// Where metrics go.
    pub registry: Registry,
}

/// What was done to the blocks of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compacted {
    /// Blocks that were compacted.
    pub replaced: Vec<Ulid>,
    /// The blocks that took their place.
    pub created: Vec<Ulid>,
    /// Blocks that cannot be read.
    pub set_aside: Vec<SetAside>,
    /// Blocks that were dropped by retention.
    pub expired: Vec<Ulid>,
    /// Whether some work waits for deleted samples to be erased.
    pub(crate) is_postponed: bool,
}

/// Why a compactor does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its metrics are registered already.
    #[error("register the metrics of the compactor: {0}")]
    Metrics(#[from] prometheus::Error),
    /// Its folder cannot be used.
    #[error("empty the folder {path}: {source}")]
    Scratch {
        /// The folder.
        path: String,
        /// Why not.
        source: std::io::Error,
    },
}

/// Makes a compactor; [`Compactor::run`] does the work. Empties its folder.
pub fn start(config: Config, deps: Deps) -> Result<Compactor, StartError> {
    let Deps { catalog, clock, retentions, scratch, registry } = deps;
    let metrics = Metrics::new(&registry)?;
    let emptied = match std::fs::remove_dir_all(&scratch) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => std::fs::create_dir_all(&scratch),
    };
    let path = scratch.display().to_string();
    emptied.map_err(|source| StartError::Scratch { path, source })?;
    let (turns, compactions) = (Turns::default(), Semaphore::new(config.compactions));
    Ok(Compactor { config, catalog, clock, retentions, scratch, metrics, turns, compactions })
}

impl Compactor {
    /// Works until the token is cancelled. A round that is cut short is
    /// harmless: the next one finds what it left.
    pub fn run(&self, token: ShutdownToken) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                tokio::select! {
                    () = token.cancelled() => return,
                    () = tokio::time::sleep(self.config.interval.0) => {}
                }
                tokio::select! {
                    () = token.cancelled() => return,
                    done = self.compact(None, false) => {
                        if let Err(error) = done {
                            tracing::warn!(%error, "a round is not complete");
                        }
                    }
                }
            }
        })
    }

    /// Does all that is due now, for one tenant or for all, and returns when it
    /// is done. With `force` all blocks of each day are compacted, those of today
    /// included. Tenants for whom there was nothing to do are left out.
    ///
    /// # Errors
    /// The first failure, when all else is done. What was done stays done.
    pub fn compact(
        &self,
        tenant: Option<TenantId>,
        force: bool,
    ) -> BoxFuture<'_, Result<BTreeMap<TenantId, Compacted>, Error>> {
        Box::pin(async move {
            let everybody = tenant.is_none();
            let tenants = match tenant {
                Some(tenant) => vec![tenant],
                None => self.catalog.tenants().await?,
            };
            let tended = stream::iter(tenants.clone()).map(|tenant| async move {
                let done = self.tend(&tenant, force).await;
                (tenant, done)
            });
            let mut tended = tended.buffer_unordered(self.config.concurrency.max(1));
            let (mut all, mut first_error) = (BTreeMap::new(), None);
            while let Some((tenant, done)) = tended.next().await {
                let outcome = if done.is_ok() { "ok" } else { "error" };
                self.metrics.rounds.with_label_values(&[outcome]).inc();
                match done {
                    Ok(done) if done == Compacted::default() => {}
                    Ok(done) => drop(all.insert(tenant, done)),
                    Err(error) => {
                        tracing::warn!(%tenant, %error, "tend tenant");
                        let text = format!("tenant {tenant}: {error}");
                        first_error.get_or_insert(Error::new(error.kind, text));
                    }
                }
            }
            if everybody {
                for (tenant, blocks) in self.shrink(&tenants).await? {
                    all.entry(tenant).or_default().expired.extend(blocks);
                }
            }
            first_error.map_or(Ok(all), Err)
        })
    }

    async fn tend(&self, tenant: &TenantId, force: bool) -> Result<Compacted, Error> {
        let mut turn = self.turns.wait(tenant).await;
        self.catalog.recover(tenant).await?;
        let mut done = Compacted { expired: self.expire(tenant).await?, ..Compacted::default() };
        let compacted = self.compact_days(tenant, force, &mut turn, &mut done).await;
        let mut rolled = self.erase_and_roll_up(tenant, false, &mut done).await;
        if done.is_postponed {
            let erased = self.erase_and_roll_up(tenant, true, &mut done).await;
            let compacted = self.compact_days(tenant, force, &mut turn, &mut done).await;
            (rolled, done.is_postponed) = (rolled.and(erased).and(compacted), false);
        }
        let thinned = self.thin(tenant, &mut done).await;
        let report = gc::collect(&self.catalog, tenant).await?;
        self.metrics.deleted.inc_by(report.manifests + report.leaves + report.files);
        compacted.and(rolled).and(thinned).map(|()| done)
    }
}
