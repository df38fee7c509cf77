//! Evaluates shards, for queries of this process and over gRPC for other queriers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use tonic::service::RoutesBuilder;
use tonic::{Request, Response, Status, async_trait};
use varve_cluster::{Address, MAX_MESSAGE};
use varve_model::{Error, ErrorKind, TenantId};
use varve_promql::engine::Cancel;
use varve_promql::source::{MemoryBudget, Reservation, ShardOutput};
use varve_runtime::cpu::CpuShare;
use varve_runtime::trace::Span;
use varve_wire::v1::shards_server::{Shards, ShardsServer};
use varve_wire::{convert, status, v1};

use super::{ShardService, failed_unexpectedly};
use crate::leaders::Leaders;
use crate::{Cost, CostSink, Meter, Session};

/// Maximum size of the result data in one frame, in bytes.
const FRAME_BYTES: usize = 1 << 20;

/// Cancels an evaluation when it is dropped.
struct CancelOnDrop(Cancel);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

impl ShardService {
    /// Adds the gRPC service that evaluates the shards of other queriers to `routes`.
    pub fn add_routes(&self, routes: &mut RoutesBuilder) {
        routes.add_service(ShardsServer::new(self.clone()).max_decoding_message_size(MAX_MESSAGE));
    }

    /// Queues a shard and evaluates it on its own thread. Dropping the future cancels the shard.
    pub(super) async fn run(
        &self,
        session: Arc<Session>,
        task: Bytes,
        budget: Arc<dyn MemoryBudget>,
    ) -> Result<(ShardOutput, v1::ShardReport), Error> {
        let permit =
            Span::start("queue").instrument(self.queue.acquire(session.tenant.as_str())).await;
        let permit = permit.map_err(|_| Error::new(ErrorKind::Unavailable, "too many shards"))?;
        let leaders = session.leaders().await?;
        let cancel = CancelOnDrop(Cancel::default());
        let share = CpuShare::of(session.tenant.as_str());
        let (engine, source, token) = (self.engine.clone(), session.source(), cancel.0.clone());
        let meter = session.reader.meter.clone();
        let evaluation = varve_runtime::spawn_on_own_thread(async move || {
            let _permit = permit;
            varve_runtime::failpoint!("query.before-shard", |_| {
                Err(Error::new(ErrorKind::Unavailable, "failpoint query.before-shard"))
            });
            meter.measure(share.measure(engine.run_shard(task, source, budget, token))).await
        });
        let output = evaluation.await.map_err(|_| failed_unexpectedly())??;
        self.reader.metrics.shards.inc();
        let replaced_leaders = session.leaders().await? != leaders;
        Ok((output, v1::ShardReport { replaced_leaders, ..session.shard_report() }))
    }

    /// Evaluates a shard for another process.
    async fn serve(
        &self,
        request: v1::ShardRequest,
    ) -> Result<(ShardOutput, v1::ShardReport), Error> {
        let invalid = |cause: String| Error::invalid(format!("invalid shard request: {cause}"));
        let tenant = TenantId::new(&request.tenant).map_err(|e| invalid(e.to_string()))?;
        let range = convert::read_hash_range(request.hash_range);
        let range = range.map_err(|e| invalid(e.to_string()))?;
        let mut leaders = Leaders::new();
        for v1::ShardLeader { address, replicas } in request.leaders {
            leaders
                .push((address.parse::<Address>().map_err(|e| invalid(e.to_string()))?, replicas));
        }
        let cost = Arc::new(Mutex::new(Cost::default()));
        let meter = Meter::new(Arc::clone(&cost) as Arc<dyn CostSink>);
        let session = self.reader.clone().with_meter(meter).session(tenant).restricted(range).await;
        let budget: Arc<dyn MemoryBudget> = session.budget();
        let _task = Reservation::new(&budget, request.task.len())?;
        // The leaders are complete only together with the coordinator's catalog version.
        session.pin_at_least(request.catalog_version).await?;
        *session.leaders.lock().await = Some(Arc::new(leaders));
        let (output, report) = self.run(session, request.task, budget).await?;
        let Cost { cpu, bytes: bytes_read, series: series_read } = *cost.lock();
        let cpu_ns = u64::try_from(cpu.as_nanos()).unwrap_or(u64::MAX);
        Ok((output, v1::ShardReport { cpu_ns, bytes_read, series_read, ..report }))
    }
}

#[async_trait]
impl Shards for ShardService {
    type EvaluateStream = BoxStream<'static, Result<v1::ShardFrame, Status>>;

    async fn evaluate(
        &self,
        request: Request<v1::ShardRequest>,
    ) -> Result<Response<Self::EvaluateStream>, Status> {
        let request = request.into_inner();
        let limit = Duration::from_millis(request.timeout_ms);
        let timed_out = |_| {
            let text = "query timed out (querier.timeout or query_max_duration)";
            status::status(ErrorKind::Timeout, text)
        };
        let result = tokio::time::timeout(limit, self.serve(request)).await.map_err(timed_out)?;
        let (ShardOutput { mut data, reserved }, report) =
            result.map_err(|e| status::status(e.kind, e.message))?;
        let mut report = Some(report);
        let frames = std::iter::from_fn(move || {
            // Keep the memory reserved until the result has been sent.
            let _reserved = &reserved;
            report.as_ref()?;
            let part = data.split_to(data.len().min(FRAME_BYTES));
            Some(Ok(v1::ShardFrame { data: part, report: report.take_if(|_| data.is_empty()) }))
        });
        Ok(Response::new(stream::iter(frames).boxed()))
    }
}
