//! A session: the reads of one request of one tenant, with their pinned catalog
//! version, memory budget and coverage.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use varve_bucket::catalog::{LastKnown, Latest, RefreshAhead};
use varve_bucket::{Catalog, Snapshot};
use varve_cluster::{Pool, Topology};
use varve_model::{Error, ErrorKind, TenantId};
use varve_store_rpc::in_process::InProcessSource;

use crate::budget::{Budgets, QueryBudget};
use crate::leaders::Leaders;
use crate::{Coverage, Metrics, QueryConfig, error};

/// Reads the cluster's series. One a process.
#[derive(Clone)]
pub struct Reader {
    pub(crate) config: QueryConfig,
    pub(crate) topology: watch::Receiver<Arc<Topology>>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) metrics: Metrics,
    pub(crate) near: Option<Arc<dyn InProcessSource>>,
    /// The addresses of store-gateways that are asked last.
    pub(crate) avoided: Arc<Mutex<BTreeSet<String>>>,
    last_known: Option<Arc<LastKnown>>,
    ahead: Arc<RefreshAhead>,
    budgets: Arc<Budgets>,
}

impl Reader {
    /// A reader of the cluster that `topology` describes; each session keeps
    /// the version with which it began.
    pub fn new(
        config: QueryConfig,
        topology: watch::Receiver<Arc<Topology>>,
        pool: Arc<Pool>,
        catalog: Arc<Catalog>,
        metrics: Metrics,
    ) -> Self {
        let budgets = Arc::new(Budgets::new(&config, metrics.memory.clone()));
        let ahead = RefreshAhead::new(Catalog::clone(&catalog), config.refresh_ahead.0);
        let (near, avoided, last_known) = Default::default();
        Self { config, topology, pool, catalog, metrics, near, avoided, last_known, ahead, budgets }
    }

    /// A reader that takes what this process itself holds from `near`.
    #[must_use]
    pub fn with_in_process(self, near: Arc<dyn InProcessSource>) -> Self {
        Self { near: Some(near), ..self }
    }

    /// A reader that keeps the last known catalog versions in `folder`, and answers with
    /// them while the bucket cannot be reached.
    #[must_use]
    pub fn with_last_known(self, folder: PathBuf) -> Self {
        Self { last_known: Some(LastKnown::open(Catalog::clone(&self.catalog), folder)), ..self }
    }

    /// Begins a request of a tenant.
    pub fn session(&self, tenant: TenantId) -> Arc<Session> {
        let budget = self.budgets.query(&tenant);
        Arc::new(Session {
            topology: self.topology(),
            reader: self.clone(),
            tenant,
            budget,
            begun: Instant::now(),
            pinned: tokio::sync::Mutex::default(),
            leaders: tokio::sync::Mutex::default(),
            coverage: Mutex::default(),
        })
    }

    /// The newest topology.
    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.borrow())
    }

    /// Bytes that all requests hold now.
    pub fn memory_used(&self) -> usize {
        self.budgets.used()
    }
}

/// One request of one tenant. All its reads share a topology, a pinned catalog
/// version (raised when the seam demands it) and a memory budget.
pub struct Session {
    pub(crate) topology: Arc<Topology>,
    pub(crate) reader: Reader,
    pub(crate) tenant: TenantId,
    pub(crate) budget: Arc<QueryBudget>,
    begun: Instant,
    pinned: tokio::sync::Mutex<Option<Arc<Snapshot>>>,
    pub(crate) leaders: tokio::sync::Mutex<Option<Arc<Leaders>>>,
    coverage: Mutex<Coverage>,
}

impl Session {
    /// The request's memory.
    pub fn budget(&self) -> Arc<QueryBudget> {
        Arc::clone(&self.budget)
    }

    /// What has been read so far.
    pub fn coverage(&self) -> Coverage {
        self.coverage.lock().clone()
    }

    pub(crate) fn cover(&self, update: impl FnOnce(&mut Coverage)) {
        update(&mut self.coverage.lock());
    }

    /// The pinned snapshot, pinned on first use.
    pub(crate) async fn pin(&self) -> Result<Arc<Snapshot>, Error> {
        let mut pinned = self.pinned.lock().await;
        if let Some(snapshot) = &*pinned {
            return Ok(Arc::clone(snapshot));
        }
        self.reader.ahead.note(&self.tenant);
        let newest = match self.reader.last_known.as_ref().zip(self.topology.epoch()) {
            Some((known, epoch)) => {
                let latest = known.latest(&self.tenant, epoch).await;
                let Latest { snapshot, is_confirmed } = latest.map_err(error::catalog)?;
                self.cover(|c| c.without_bucket = !is_confirmed);
                snapshot
            }
            None => self.reader.catalog.newest(&self.tenant).await.map_err(error::catalog)?,
        };
        Ok(self.remember(&mut pinned, newest))
    }

    /// Checks that the heads that were asked can tell all that has shipped since the pinned
    /// version (invariant Q-4).
    ///
    /// # Errors
    /// When that version may be old, and partitions have moved.
    pub(crate) fn check_epoch(&self) -> Result<(), Error> {
        let is_old = self.coverage.lock().without_bucket;
        if is_old && self.reader.topology().epoch() != self.topology.epoch() {
            let text = "read catalog: partitions have moved, and the bucket cannot be reached";
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        Ok(())
    }

    /// The version that has what groups released which no longer tell of it: one whose partition
    /// has moved does so for as long as a pin lives (invariant C-7). 0 within that time.
    pub(crate) async fn released_unheard(&self) -> Result<u64, Error> {
        let catalog = &self.reader.catalog;
        if self.begun.elapsed() < Duration::from_millis(catalog.config().pin_ms.unsigned_abs()) {
            return Ok(0);
        }
        Ok(catalog.newest(&self.tenant).await.map_err(error::catalog)?.version())
    }

    /// Pins a version that is at least `version`.
    pub(crate) async fn pin_anew(&self, version: u64) -> Result<Arc<Snapshot>, Error> {
        let mut pinned = self.pinned.lock().await;
        if let Some(snapshot) = pinned.as_ref().filter(|s| s.version() >= version) {
            return Ok(Arc::clone(snapshot));
        }
        self.reader.metrics.repins.inc();
        self.cover(|c| c.repins += 1);
        let newest =
            self.reader.catalog.at_least(&self.tenant, version).await.map_err(error::catalog)?;
        Ok(self.remember(&mut pinned, newest))
    }

    fn remember(
        &self,
        pinned: &mut Option<Arc<Snapshot>>,
        snapshot: Arc<Snapshot>,
    ) -> Arc<Snapshot> {
        self.cover(|c| c.catalog_version = snapshot.version());
        Arc::clone(pinned.insert(snapshot))
    }
}
