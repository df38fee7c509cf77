//! The administrative interface of a process: readiness, configuration, cluster problems, and
//! manual shipping, compaction and deletion.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use async_trait::async_trait;
use prometheus::Registry;
use tokio::sync::watch;
use tokio::task::JoinError;
use varve_auth::AccessPolicy;
use varve_bucket::BucketProblem;
use varve_bucket::catalog::{Catalog, Receipt};
use varve_cluster::{Cluster, Pool, Topology};
use varve_compactor::{Compactor, damage_problems};
use varve_config::{Config, Role};
use varve_distributor::{Distributor, Overrides};
use varve_ingester::Ingester;
use varve_model::{Deletion, Error, ErrorKind, Matcher, TenantId, TimeRange};
use varve_runtime::{Opaque, Shutdown};
use varve_service::{
    Admin, CompactionReport, DeletionReceipt, MemoryUsage, QueryResponse, Settings, UnusedMetrics,
    UnusedMetricsQuery,
};
use varve_telemetry::{ExportStatus, cpu_profile};
use varve_wire::v1::{
    ClusterProblem, ClusterResources, ClusterStatus, QueryActivity, Sender, SenderGaps,
};

use super::delete::delete_series;
use super::ingesters::Ingesters;
use super::past_deletions::PastDeletions;
use super::ruler::RulerServices;
use super::{diagnostics, memory, tasks};
use crate::process_memory::free_bytes;

/// Maximum number of deletion receipts returned.
const MAX_RECEIPTS: usize = 1000;

/// A component that is set during startup.
type Slot<T> = Opaque<OnceLock<T>>;

/// The [`Admin`] implementation of this process.
pub(crate) struct ProcessAdmin {
    pub(crate) config: Config,
    pub(crate) overrides: watch::Receiver<Arc<Overrides>>,
    /// The listen address of the HTTP API.
    pub(crate) listen: SocketAddr,
    /// Set once the cluster table is open.
    pub(crate) cluster: Slot<Cluster>,
    /// Set once this process has joined the cluster.
    pub(crate) topology: Slot<watch::Receiver<Arc<Topology>>>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) registry: Registry,
    pub(crate) access: AccessPolicy,
    pub(crate) past_deletions: PastDeletions,
    pub(crate) trace_export: ExportStatus,
    pub(crate) ready: AtomicBool,
    /// Set once the bucket is open.
    pub(crate) catalog: Slot<Arc<Catalog>>,
    /// Set once the compactor has started, if this process has that role.
    pub(crate) compactor: Slot<Arc<Compactor>>,
    /// Set once the distributor has started, if this process runs one.
    pub(crate) distributor: Slot<Arc<Distributor>>,
    /// Set once the querier has started, if this process runs one.
    pub(crate) querier: Slot<Arc<varve_querier::Service>>,
    /// Set once the querier has started, if federation is configured.
    pub(crate) federation: Slot<Arc<varve_federation::Federation>>,
    /// Set once the ruler has started, if this process has that role.
    pub(crate) ruler: Slot<RulerServices>,
    /// Set once the ingester has started, if this process has that role.
    pub(crate) ingester: Slot<Ingester>,
    /// Set once the store-gateway has started, if this process has that role.
    pub(crate) gateway: Slot<varve_store_gateway::Gateway>,
    /// Set once the tenant manager, which owns this value, has been created.
    pub(crate) tenant_manager: Slot<Weak<varve_tenants::TenantManager>>,
    pub(crate) shutdown: Shutdown,
}

#[async_trait]
impl Admin for ProcessAdmin {
    /// Checks readiness. A process stays ready while its bucket is unavailable, because it can
    /// still store writes on its disk and serve recent data. All processes share the bucket, so
    /// marking them unready would stop all traffic. A process that alone cannot reach the bucket or
    /// the other nodes is not ready.
    async fn ready(&self) -> Result<Option<String>, String> {
        if !self.ready.load(Ordering::Acquire) {
            let failure = self
                .shutdown
                .failure()
                .map(|cause| format!("this process is shutting down: {cause}"));
            let reason =
                failure.or_else(|| self.cluster.get().and_then(Cluster::not_joined_reason));
            return Err(
                reason.unwrap_or_else(|| "this process is starting or shutting down".to_owned())
            );
        }
        // A stale address makes the process unready. This halts a rolling restart before it can
        // cause a loss of quorum.
        if let Some(problem) = self.stale_address_problem() {
            return Err(format!("{}: {}", problem.summary, problem.remedy));
        }
        if let Some(reason) = self.cluster.get().and_then(Cluster::not_ready_reason) {
            return Err(reason);
        }
        let bucket =
            self.bucket_problem().map(|bucket| format!("{}: {}", bucket.summary, bucket.error));
        Ok(bucket.or_else(|| self.ingester.get()?.disk_problem()))
    }

    fn config_yaml(&self) -> String {
        self.config
            .to_public_yaml()
            .unwrap_or_else(|e| format!("# failed to render the configuration: {e}"))
    }

    fn memory(&self) -> MemoryUsage {
        memory::usage(&self.config, &self.registry)
    }

    async fn cpu_profile(&self, duration: Duration) -> Result<Vec<u8>, Error> {
        let scratch = self.config.data_dir.join("profiler");
        self.until_shutdown(cpu_profile(duration, scratch, free_bytes())).await
    }

    fn settings(&self, tenant: &TenantId) -> Settings {
        let querier = &self.config.querier;
        let overrides = self.overrides.borrow();
        let limits = overrides.tenant(tenant);
        Settings {
            retention: limits.retention.0,
            retention_size: self.config.compactor.max_bucket_size.0,
            lookback: querier.lookback_delta.0,
            metadata_default_range: querier.metadata_default_range(),
            timeout: querier.timeout.0,
            max_concurrent: querier.max_concurrent,
            max_samples: querier.max_samples,
            read_max_samples: querier.remote_read_max_samples,
            read_frame: querier.remote_read_frame_size.0,
            admin_api: self.config.server.admin_api,
            otlp_deltas: limits.otlp_native_delta_ingestion,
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
    ) -> Result<Vec<CompactionReport>, Error> {
        let compactor = self.compactor()?;
        let result = self.until_shutdown(compactor.compact(tenant, force)).await?;
        Ok(result.into_iter().map(|(tenant, result)| compaction_report(&tenant, result)).collect())
    }

    async fn delete_series(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
    ) -> Result<String, Error> {
        let (ingesters, catalog) = (self.ingesters()?, Arc::clone(self.catalog()?));
        // Run the deletion in its own task, so that it completes even if the client disconnects.
        let deleting = tokio::spawn(delete_series(ingesters, catalog, tenant, selectors, range));
        let join_error =
            |e: JoinError| Error::new(ErrorKind::Internal, format!("failed to delete series: {e}"));
        deleting.await.map_err(join_error)?
    }

    async fn clean_tombstones(&self, tenant: TenantId) -> Result<(), Error> {
        self.until_shutdown(self.compactor()?.erase(&tenant)).await.map(drop)
    }

    async fn cluster(&self) -> Result<ClusterStatus, Error> {
        Ok(self.cluster()?.status().await)
    }

    async fn resources(&self) -> Result<ClusterResources, Error> {
        Ok(diagnostics::resources(self.cluster()?).await)
    }

    async fn queries(
        &self,
        tenant: Option<TenantId>,
        minutes: u64,
    ) -> Result<QueryActivity, Error> {
        diagnostics::queries(self.cluster()?, tenant, minutes).await
    }

    async fn cancel_query(&self, tenant: Option<TenantId>, id: &str) -> Result<(), Error> {
        diagnostics::cancel_query(self.cluster()?, tenant, id).await
    }

    async fn drain(&self, node: u64, cancel: bool) -> Result<(), Error> {
        self.cluster()?.drain(node, cancel).await
    }

    async fn forget(&self, node: u64) -> Result<(), Error> {
        self.cluster()?.forget(node).await
    }

    async fn acknowledge_loss(
        &self,
        nodes: Vec<u64>,
        tenant: Option<TenantId>,
    ) -> Result<(), Error> {
        super::losses::acknowledge(self.cluster()?, self.catalog()?, &nodes, tenant.as_ref()).await
    }

    async fn set_replication_factor(&self, factor: u64) -> Result<(), Error> {
        self.cluster()?.set_replication_factor(factor).await
    }

    async fn deletions(&self, tenant: TenantId) -> Result<Vec<DeletionReceipt>, Error> {
        let receipts = self.catalog()?.receipts(&tenant, MAX_RECEIPTS).await?;
        Ok(receipts.into_iter().map(receipt).collect())
    }

    async fn past_deletions(&self, tenant: TenantId) -> Result<Arc<[Deletion]>, Error> {
        self.past_deletions.get(self.catalog()?, tenant).await
    }

    async fn unused_metrics(
        &self,
        tenant: TenantId,
        query: UnusedMetricsQuery,
    ) -> Result<QueryResponse<UnusedMetrics>, Error> {
        let missing = || Error::new(ErrorKind::Unavailable, "this process has no running querier");
        let querier = self.querier.get().ok_or_else(missing)?;
        let uses = diagnostics::metric_uses(self.cluster()?, &tenant).await;
        Box::pin(querier.unused_metrics(tenant, query, uses)).await
    }

    async fn sender_gaps(&self, sender: Sender) -> Result<SenderGaps, Error> {
        let rulers =
            self.cluster.get().and_then(|cluster| cluster.majority_view(Role::Ruler.name()));
        let local = self.ruler.get().map(|services| &*services.sender_monitor);
        varve_sender_monitor::gaps_of(sender, rulers, local, &self.pool).await
    }
}

impl ProcessAdmin {
    /// Returns the current problems of this process, its disk, its bucket and its ruler.
    pub(super) fn problems(&self) -> Vec<ClusterProblem> {
        let failure = self.shutdown.failure().map(|cause| ClusterProblem {
            summary: format!("a process is shutting down after a fatal error: {cause}"),
            impact: "the process accepts no more writes; replicated partitions fail over to other \
                 nodes"
                .to_owned(),
            remedy: "restart the process; if its data directory is empty, it replaces the old node"
                .to_owned(),
            group: "processes are shutting down".to_owned(),
            runbook: "VarveDown".to_owned(),
            ..Default::default()
        });
        let bucket = self.bucket_problem().map(|problem| ClusterProblem {
            summary: problem.summary,
            impact: problem.impact.to_owned(),
            remedy: format!("{}; last error: {}", problem.remedy, problem.error),
            runbook: "VarveBucketUnavailable".to_owned(),
            ..Default::default()
        });
        let rule_problems = self.ruler.get().map(RulerServices::problems).unwrap_or_default();
        let ingester = self.ingester.get().zip(self.cluster.get());
        let disk_problems = ingester
            .into_iter()
            .flat_map(|(ingester, cluster)| ingester.problems(&cluster.label()));
        let distributor = self.distributor.get().zip(self.cluster.get());
        let cache = distributor.and_then(|(distributor, c)| distributor.problem(&c.label()));
        let limited = self
            .distributor
            .get()
            .into_iter()
            .flat_map(|d| [d.series_limit_problems(), d.sender_problems()].concat());
        let own =
            [failure, self.stale_address_problem(), bucket, cache, self.trace_export_problem()];
        let compactor = self.compactor.get().into_iter().flat_map(|compactor| compactor.problems());
        let damage = self.catalog.get().into_iter().flat_map(|catalog| damage_problems(catalog));
        let compactor = damage.chain(compactor).map(|problem| ClusterProblem {
            remedy: problem.remedy(&self.config.bucket_flags),
            summary: problem.summary,
            impact: problem.impact.to_owned(),
            group: problem.group.to_owned(),
            runbook: problem.runbook.to_owned(),
            ..Default::default()
        });
        let tasks = self.cluster.get().into_iter().flat_map(|c| tasks::problems(&c.label()));
        own.into_iter()
            .flatten()
            .chain(self.catalog.get().and_then(|c| super::suitability::problem(c.bucket())))
            .chain(disk_problems)
            .chain(tasks)
            .chain(compactor)
            .chain(limited)
            .chain(super::access::problems(&self.access))
            .chain(self.tenant_manager.get().and_then(|manager| manager.upgrade()?.problem()))
            .chain(self.federation.get().into_iter().flat_map(|all| all.problems()))
            .chain(rule_problems)
            .collect()
    }

    fn trace_export_problem(&self) -> Option<ClusterProblem> {
        let error = self.trace_export.failure()?;
        Some(ClusterProblem {
            summary: format!("{} cannot export traces to {error}", self.cluster.get()?.label()),
            impact: "traces are incomplete; writes and queries are not affected".to_owned(),
            remedy: "check the collector and the OTEL_EXPORTER_OTLP_* variables".to_owned(),
            group: "nodes cannot export traces".to_owned(),
            ..Default::default()
        })
    }

    fn stale_address_problem(&self) -> Option<ClusterProblem> {
        let cluster = self.cluster.get()?;
        let (former, own) = (cluster.former_address()?, cluster.address());
        Some(ClusterProblem {
            summary: format!(
                "other nodes still use the old address {former} for the node at {own}"
            ),
            impact: "the replicas on this node are unreachable".to_owned(),
            remedy: "the other nodes learn the new address when the bucket is available; do not \
                 restart any other node until then"
                .to_owned(),
            group: "nodes have outdated addresses".to_owned(),
            ..Default::default()
        })
    }

    fn bucket_problem(&self) -> Option<BucketProblem> {
        self.catalog.get()?.bucket().problem()
    }

    pub(super) fn ingesters(&self) -> Result<Ingesters, Error> {
        let message = "this process has not joined the cluster yet";
        let topology =
            self.topology.get().ok_or_else(|| Error::new(ErrorKind::Unavailable, message))?;
        Ok(Ingesters { topology: topology.clone(), pool: Arc::clone(&self.pool) })
    }

    fn cluster(&self) -> Result<&Cluster, Error> {
        let message = "this process has not opened its bucket yet";
        self.cluster.get().ok_or_else(|| Error::new(ErrorKind::Unavailable, message))
    }

    pub(super) fn catalog(&self) -> Result<&Arc<Catalog>, Error> {
        let message = "this process has not opened its bucket yet";
        self.catalog.get().ok_or_else(|| Error::new(ErrorKind::Unavailable, message))
    }

    fn compactor(&self) -> Result<&Compactor, Error> {
        if !self.config.has(Role::Compactor) {
            let message =
                "this process does not have the compactor role; send the request to a compactor";
            return Err(Error::new(ErrorKind::NotFound, message));
        }
        let message = "the compactor of this process has not started yet";
        let compactor = self.compactor.get().map(|compactor| &**compactor);
        compactor.ok_or_else(|| Error::new(ErrorKind::Unavailable, message))
    }

    /// Runs `work` until it completes or shutdown is requested.
    async fn until_shutdown<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            result = work => result,
            () = self.shutdown.requested() => {
                let message = "this process is shutting down; completed compactions are not affected";
                Err(Error::new(ErrorKind::Unavailable, message))
            }
        }
    }
}

/// Converts a catalog receipt to its API representation.
fn receipt(of: Receipt) -> DeletionReceipt {
    let Deletion { selectors, range, .. } = of.deletion;
    DeletionReceipt {
        id: of.id.to_string(),
        selectors: selectors.into_iter().map(varve_model::promql::selector).collect(),
        times: (range.start.saturating_add(1), range.end),
        deleted_ms: of.requested_ms,
        rewritten_ms: of.erased_ms,
        erased_ms: of.files_removed_ms,
        unreadable: to_strings(of.unreadable),
    }
}

/// Converts a compaction result to its API representation.
fn compaction_report(
    tenant: &TenantId,
    result: varve_compactor::CompactionSummary,
) -> CompactionReport {
    CompactionReport {
        tenant: tenant.to_string(),
        replaced: to_strings(result.replaced),
        created: to_strings(result.created),
        quarantined: result.quarantined.into_iter().map(|b| (b.id.to_string(), b.reason)).collect(),
        expired: to_strings(result.expired),
    }
}

fn to_strings(all: Vec<impl ToString>) -> Vec<String> {
    all.iter().map(ToString::to_string).collect()
}
