//! The process as operators see it: ready or not, its configuration; shipping,
//! compacting and deleting by hand.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use tokio::sync::watch;
use tokio::task::JoinError;
use varve_api::{Admin, Compacted, DeletionReceipt, Settings};
use varve_bucket::Trouble;
use varve_bucket::catalog::{Catalog, Receipt};
use varve_cluster::{Cluster, Pool, Topology};
use varve_compactor::Compactor;
use varve_distributor::Overrides;
use varve_ingester::Ingester;
use varve_model::{Deletion, Error, ErrorKind, Matcher, TenantId, TimeRange};
use varve_ruler::Ruler;
use varve_runtime::Shutdown;
use varve_wire::v1::{ClusterProblem, ClusterStatus};

use super::delete::{Ingesters, delete_series};
use crate::config::{Config, Role};

/// The most deletions that are told of.
const MAX_RECEIPTS: usize = 1000;

/// What the operating routes ask.
pub(crate) struct ProcessAdmin {
    pub(crate) config: Config,
    pub(crate) overrides: watch::Receiver<Arc<Overrides>>,
    /// Where the HTTP API listens.
    pub(crate) listen: SocketAddr,
    /// Once it is open.
    pub(crate) cluster: OnceLock<Cluster>,
    /// Once this process has joined the cluster.
    pub(crate) topology: OnceLock<watch::Receiver<Arc<Topology>>>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) ready: AtomicBool,
    /// Once it is open.
    pub(crate) catalog: OnceLock<Arc<Catalog>>,
    /// Once it has started, where this process is one.
    pub(crate) compactor: OnceLock<Arc<Compactor>>,
    /// The same of a ruler.
    pub(crate) ruler: OnceLock<Ruler>,
    /// The same of an ingester.
    pub(crate) ingester: OnceLock<Ingester>,
    pub(crate) shutdown: Shutdown,
}

#[async_trait]
impl Admin for ProcessAdmin {
    /// A process whose bucket is away stays ready: it takes writes, which its
    /// disk keeps, and answers for recent time. Without traffic it would lose
    /// what it can still take, and all its neighbours with it.
    async fn ready(&self) -> Result<Option<String>, String> {
        if !self.ready.load(Ordering::Acquire) {
            let failure = self.shutdown.failure().map(|why| format!("this process stops: {why}"));
            let waits = failure.or_else(|| self.cluster.get().and_then(Cluster::waits_for));
            return Err(waits.unwrap_or_else(|| "roles are starting or stopping".to_owned()));
        }
        // So a rolling restart stops before a majority cannot be found.
        if let Some(problem) = self.moved() {
            return Err(format!("{}: {}", problem.what, problem.remedy));
        }
        let bucket =
            self.bucket_trouble().map(|bucket| format!("{}: {}", bucket.what, bucket.error));
        Ok(bucket.or_else(|| self.ingester.get()?.disk_trouble()))
    }

    fn config_yaml(&self) -> String {
        self.config.to_public_yaml().unwrap_or_else(|e| format!("# cannot be shown: {e}"))
    }

    fn settings(&self, tenant: &TenantId) -> Settings {
        let querier = &self.config.querier;
        Settings {
            retention: self.overrides.borrow().tenant(tenant).retention.0,
            retention_size: self.config.compactor.max_bucket_size.0,
            lookback: querier.lookback_delta.0,
            timeout: querier.timeout.0,
            max_concurrent: querier.max_concurrent,
            max_samples: querier.max_samples,
            read_max_samples: querier.remote_read_max_samples,
            read_frame: querier.remote_read_frame.0,
            admin_api: self.config.server.admin_api,
            features: querier.features.clone().into(),
            data_dir: self.config.data_dir.to_string_lossy().into_owned(),
            listen: self.listen,
        }
    }

    async fn ship(&self) -> Result<Vec<String>, Error> {
        self.ingesters()?.ship(None).await
    }

    async fn compact(
        &self,
        tenant: Option<TenantId>,
        force: bool,
    ) -> Result<Vec<Compacted>, Error> {
        let compactor = self.compactor()?;
        let done = self.unless_it_stops(compactor.compact(tenant, force)).await?;
        Ok(done.into_iter().map(|(tenant, done)| told(&tenant, done)).collect())
    }

    async fn delete_series(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
    ) -> Result<String, Error> {
        let (ingesters, catalog) = (self.ingesters()?, Arc::clone(self.catalog()?));
        // What has begun comes to its end, though the client may go away.
        let deleting = tokio::spawn(delete_series(ingesters, catalog, tenant, selectors, range));
        let ended = |e: JoinError| Error::new(ErrorKind::Internal, format!("delete series: {e}"));
        deleting.await.map_err(ended)?
    }

    async fn clean_tombstones(&self, tenant: TenantId) -> Result<(), Error> {
        self.unless_it_stops(self.compactor()?.erase(&tenant)).await.map(drop)
    }

    async fn cluster(&self) -> Result<ClusterStatus, Error> {
        Ok(self.cluster()?.status().await)
    }

    async fn drain(&self, node: u64, cancel: bool) -> Result<(), Error> {
        self.cluster()?.drain(node, cancel).await
    }

    async fn forget(&self, node: u64) -> Result<(), Error> {
        self.cluster()?.forget(node).await
    }

    async fn deletions(&self, tenant: TenantId) -> Result<Vec<DeletionReceipt>, Error> {
        let receipts = self.catalog()?.receipts(&tenant, MAX_RECEIPTS).await?;
        Ok(receipts.into_iter().map(receipt).collect())
    }
}

impl ProcessAdmin {
    /// What is wrong with this process, its disk and bucket, and what its ruler knows of.
    pub(super) fn problems(&self) -> Vec<ClusterProblem> {
        let failure = self.shutdown.failure().map(|why| ClusterProblem {
            what: format!("a process stops: {why}"),
            hurts: "it takes no more writes; where partitions have replicas, others do".to_owned(),
            remedy: "start it again; with an empty data folder it joins as a new node".to_owned(),
        });
        let trouble = self.bucket_trouble().map(|trouble| ClusterProblem {
            what: trouble.what,
            hurts: trouble.hurts.to_owned(),
            remedy: format!("{}; it says: {}", trouble.remedy, trouble.error),
        });
        let of_rules = self.ruler.get().map(Ruler::problems).unwrap_or_default();
        let own = [failure, self.moved(), self.full_disk(), trouble];
        own.into_iter().flatten().chain(of_rules).collect()
    }

    fn moved(&self) -> Option<ClusterProblem> {
        let cluster = self.cluster.get()?;
        let (former, own) = (cluster.former_address()?, cluster.address());
        Some(ClusterProblem {
            what: format!("other nodes look for {own} at {former}"),
            hurts: "its replicas are missing".to_owned(),
            remedy:
                "they learn its address when the bucket answers; restart no other node until then"
                    .to_owned(),
        })
    }

    fn full_disk(&self) -> Option<ClusterProblem> {
        let why = self.ingester.get()?.disk_trouble()?;
        Some(ClusterProblem {
            what: format!("the disk of {} is full", self.cluster.get()?.address()),
            hurts: "writes to the partitions that it leads are answered 503".to_owned(),
            remedy: format!("make room in its data folder, or drain it; it says: {why}"),
        })
    }

    fn bucket_trouble(&self) -> Option<Trouble> {
        self.catalog.get()?.bucket().trouble()
    }

    fn ingesters(&self) -> Result<Ingesters, Error> {
        let text = "this process has not joined its cluster yet";
        let topology =
            self.topology.get().ok_or_else(|| Error::new(ErrorKind::Unavailable, text))?;
        let topology = Arc::clone(&topology.borrow());
        Ok(Ingesters { topology, pool: Arc::clone(&self.pool) })
    }

    fn cluster(&self) -> Result<&Cluster, Error> {
        let text = "this process has not opened its bucket yet";
        self.cluster.get().ok_or_else(|| Error::new(ErrorKind::Unavailable, text))
    }

    fn catalog(&self) -> Result<&Arc<Catalog>, Error> {
        let text = "this process has not opened its bucket yet";
        self.catalog.get().ok_or_else(|| Error::new(ErrorKind::Unavailable, text))
    }

    fn compactor(&self) -> Result<&Compactor, Error> {
        if !self.config.has(Role::Compactor) {
            let text = "this process is no compactor (setting roles): ask one that is";
            return Err(Error::new(ErrorKind::NotFound, text));
        }
        let text = "the compactor of this process has not started yet";
        let compactor = self.compactor.get().map(|compactor| &**compactor);
        compactor.ok_or_else(|| Error::new(ErrorKind::Unavailable, text))
    }

    /// Does what may take long, as long as this process goes on.
    async fn unless_it_stops<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            done = work => done,
            () = self.shutdown.requested() => {
                let text = "this process stops; what was compacted stays so";
                Err(Error::new(ErrorKind::Unavailable, text))
            }
        }
    }
}

/// What people are told of a deletion.
fn receipt(of: Receipt) -> DeletionReceipt {
    let Deletion { selectors, range, .. } = of.deletion;
    let selector = |matchers| format!("{{{}}}", texts(matchers).join(","));
    DeletionReceipt {
        id: of.id.to_string(),
        selectors: selectors.into_iter().map(selector).collect(),
        times: (range.start.saturating_add(1), range.end),
        deleted_ms: of.asked_ms,
        rewritten_ms: of.erased_ms,
        erased_ms: of.gone_ms,
        unreadable: texts(of.unreadable),
    }
}

/// The same with ids as text.
fn told(tenant: &TenantId, done: varve_compactor::Compacted) -> Compacted {
    Compacted {
        tenant: tenant.to_string(),
        replaced: texts(done.replaced),
        created: texts(done.created),
        set_aside: done.set_aside.into_iter().map(|b| (b.id.to_string(), b.reason)).collect(),
        expired: texts(done.expired),
    }
}

fn texts(all: Vec<impl ToString>) -> Vec<String> {
    all.iter().map(ToString::to_string).collect()
}
