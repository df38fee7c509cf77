//! The `Diagnostics` gRPC service, which reports the queries and resources of this process.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};
use varve_cluster::Cluster;
use varve_config::Role;
use varve_disk::{Disk, RealDisk, Space};
use varve_model::{Error, ErrorKind, TenantId};
use varve_querier::record_export;
use varve_runtime::spawn_blocking;
use varve_wire::status::status;
use varve_wire::v1::diagnostics_server::{Diagnostics, DiagnosticsServer};
use varve_wire::{convert, v1};

use crate::process_memory::resident_bytes;
use crate::run::admin::ProcessAdmin;

/// Timeout for reading the size of the file system.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// The implementation of the `Diagnostics` service.
pub(crate) struct NodeDiagnostics {
    admin: Arc<ProcessAdmin>,
    /// Held while the size of the file system is read, so that a hung disk blocks only one thread.
    disk: Arc<Mutex<()>>,
}

/// Returns the gRPC service for this process.
pub(crate) fn service(admin: Arc<ProcessAdmin>) -> DiagnosticsServer<NodeDiagnostics> {
    DiagnosticsServer::new(NodeDiagnostics { admin, disk: Arc::default() })
}

impl NodeDiagnostics {
    /// Fails unless this process is the addressed node.
    fn check_node(&self, node: u64) -> Result<(), Status> {
        match self.admin.cluster.get().and_then(Cluster::node) == Some(node) {
            true => Ok(()),
            false => Err(status(ErrorKind::Unavailable, "another process uses the node's address")),
        }
    }

    /// Returns the size of the file system that contains the data directory.
    async fn disk_space(&self) -> Result<Space, String> {
        let (dir, disk) = (self.admin.config.data_dir.clone(), Arc::clone(&self.disk));
        let read = async move {
            let guard = disk.lock_owned().await;
            let read = move || {
                let _guard = guard;
                let failed = |e| format!("failed to read the size of {}: {e}", dir.display());
                RealDisk.space(&dir).map_err(failed)
            };
            spawn_blocking(read).await.map_err(|e| e.to_string())?
        };
        let result = tokio::time::timeout(DISK_TIMEOUT, read).await;
        result.unwrap_or_else(|_| Err(format!("the disk did not respond within {DISK_TIMEOUT:?}")))
    }
}

#[async_trait]
impl Diagnostics for NodeDiagnostics {
    async fn queries(
        &self,
        request: Request<v1::QueriesRequest>,
    ) -> Result<Response<v1::QueryActivity>, Status> {
        let v1::QueriesRequest { node, tenant, minutes } = request.into_inner();
        self.check_node(node)?;
        let querier = self.admin.querier.get().cloned();
        // Summing the load of thousands of tenants would delay other tasks.
        let activity = spawn_blocking(move || {
            querier.map(|querier| querier.activity(node, &tenant, minutes)).unwrap_or_default()
        });
        activity.await.map(Response::new).map_err(|e| status(ErrorKind::Internal, e.to_string()))
    }

    async fn cancel_query(
        &self,
        request: Request<v1::CancelQueryRequest>,
    ) -> Result<Response<v1::CancelQueryResponse>, Status> {
        let v1::CancelQueryRequest { node, tenant, number } = request.into_inner();
        self.check_node(node)?;
        let found = self.admin.querier.get().is_some_and(|querier| querier.cancel(&tenant, number));
        Ok(Response::new(v1::CancelQueryResponse { found }))
    }

    async fn metric_uses(
        &self,
        request: Request<v1::MetricUsesRequest>,
    ) -> Result<Response<v1::MetricUses>, Status> {
        let v1::MetricUsesRequest { node, tenant } = request.into_inner();
        self.check_node(node)?;
        let tenant = TenantId::new(&tenant).map_err(|e| Status::invalid_argument(e.to_string()))?;
        let starting = || status(ErrorKind::Unavailable, "the node is starting");
        let failed = |error: Error| status(error.kind, error.message);
        let querier = self.admin.querier.get().ok_or_else(starting)?;
        let pending_selectors = querier.pending_selectors(&tenant).map_err(failed)?.into();
        let mut rule_queries = Vec::from(varve_sender_monitor::COLLISION_QUERIES.map(String::from));
        if self.admin.config.has(Role::Ruler) {
            let services = self.admin.ruler.get().ok_or_else(starting)?;
            rule_queries.extend(services.ruler.rule_queries(&tenant).await.map_err(failed)?);
        }
        Ok(Response::new(v1::MetricUses { pending_selectors, rule_queries }))
    }

    async fn record_export(
        &self,
        request: Request<v1::Samples>,
    ) -> Result<Response<v1::RecordExportResponse>, Status> {
        let v1::Samples { scope, selectors } = request.into_inner();
        let (tenant, _) = convert::read_scope(scope.as_ref())?;
        let selectors = selectors.iter().map(|set| convert::read_matchers(&set.matchers));
        let selectors = selectors.collect::<Result<Vec<_>, _>>()?;
        let failed = |error: Error| status(error.kind, error.message);
        let catalog = self.admin.catalog().map_err(failed)?;
        let recorded = record_export(catalog.bucket(), &tenant, &selectors, catalog.now_ms());
        recorded.await.map_err(failed)?;
        Ok(Response::new(v1::RecordExportResponse {}))
    }

    async fn resources(
        &self,
        request: Request<v1::ResourcesRequest>,
    ) -> Result<Response<v1::NodeResources>, Status> {
        self.check_node(request.get_ref().node)?;
        let (space, disk_error) = match self.disk_space().await {
            Ok(space) => (space, String::new()),
            Err(error) => (Space { total: 0, free: 0 }, error),
        };
        let progress = self.admin.compactor.get().map(|compactor| compactor.progress());
        let compaction = progress.map(|progress| v1::CompactionProgress {
            running_jobs: progress.running_jobs,
            completed_jobs: progress.completed_jobs,
            failed_jobs: progress.failed_jobs,
            read_bytes: progress.read_bytes,
            written_bytes: progress.written_bytes,
            last_success_ms: progress.last_success_ms,
        });
        let ingester = self.admin.ingester.get();
        Ok(Response::new(v1::NodeResources {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            disk_total_bytes: space.total,
            disk_free_bytes: space.free,
            disk_error,
            memory_bytes: resident_bytes(),
            unshipped_cuts: ingester.map(|ingester| ingester.unshipped_cuts() as u64),
            compaction,
            ..v1::NodeResources::default()
        }))
    }
}
