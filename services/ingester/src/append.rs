//! Handles append requests: one batch for one partition.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use varve_cluster::ReplicaState;
use varve_head::{
    AppendContext, AppendLimits, AppendOutcome, GroupLimits, GroupSetting, HeadError, RefusalReason,
};
use varve_model::METRIC_NAME;
use varve_raft::Group;
use varve_runtime::cpu::CpuShare;
use varve_runtime::trace::{self, Span};
use varve_wal::LogError;
use varve_wire::v1;

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::replicas::catch_up_with_earlier_terms;
use crate::series_memory::ReplicaMemory;
use crate::shipped_reads::EarlierSamples;

/// How long an append waits for its partition to elect a first leader.
const FIRST_LEADER_TIMEOUT: Duration = Duration::from_millis(500);

impl Ingester {
    pub(crate) fn run_append(
        &self,
        request: v1::AppendRequest,
    ) -> impl Future<Output = Result<v1::AppendResponse>> {
        let span = Span::start("append batch");
        span.set_number("varve.partition", request.partition);
        span.set_number("varve.bytes", request.batch.len());
        span.instrument_result(self.append_batch(request))
    }

    async fn append_batch(&self, request: v1::AppendRequest) -> Result<v1::AppendResponse> {
        let topology = self.pool.catch_up(&self.topology, request.version).await;
        let group = topology.group(request.partition);
        let Some(replica) = group.and_then(|group| group.member_at(&self.address)) else {
            return Ok(self.not_leader(None));
        };
        let hosted = self.opened(replica, ReplicaState::Current).await?;
        if let Some(group) = &hosted.group {
            // Wait for the group to have a leader, unless it has never held an election and the
            // distributor's topology is outdated. Such a distributor has not triggered an election,
            // so waiting would not help.
            if group.status().term > 0 || request.version >= topology.version() {
                let _ = timeout(FIRST_LEADER_TIMEOUT, group.has_leader()).await;
            }
            if !group.leads()
                || self.topology.borrow().replica_state(replica) != ReplicaState::Current
            {
                return Ok(self.not_leader(Some(group)));
            }
        }
        if let Some(cluster) = &self.cluster
            && !cluster.is_shutdown_revoked().await
        {
            return Err(crate::IngesterError::ShutdownRecorded);
        }
        let limits = AppendLimits {
            max_series: request.max_series,
            groups: group_limits(&request),
            has_group_limits: request.has_group_limits,
            is_rule_result: request.is_rule_result,
            rule_reserve: request.rule_reserve,
            range_bits: request.range_bits,
            out_of_order_window_ms: request.out_of_order_window_ms,
        };
        // HA deduplication and the limits compare the batch with the head, which must have all
        // earlier batches.
        if !catch_up_with_earlier_terms(&hosted).await {
            return Ok(self.not_leader(hosted.group.as_ref()));
        }
        self.take_over(&hosted, &topology).await?;
        let earlier_heads_until = self.admit_tenant(&hosted, &request.tenant, &topology).await?;
        let needs_handover = limits.limits_series() || request.ha_server != 0;
        let range_bits = needs_handover.then_some(request.range_bits);
        let handover = self.series_handover(&hosted, &request.tenant, range_bits);
        if let Some(handover) = &handover
            && needs_handover
        {
            // Boxing keeps the future of every append small.
            Box::pin(handover.wait_briefly()).await;
        }
        // The seal that frees a full disk needs the groupings, so refused appends set them too.
        if !request.series_groups.is_empty() {
            let groupings = request.series_groups.iter().map(|limits| &limits.by);
            hosted.partition.set_groupings(&request.tenant, groupings);
        }
        self.check_disk(request.batch.len())?;
        self.check_unsealed(&hosted, &request.tenant)?;
        let admitted =
            self.admission.admit(&request.tenant, request.batch.len(), request.decoded_bytes).await;
        let admitted = admitted.inspect_err(|_| self.metrics.refused_inflight.inc())?;
        // Append in a task, so that the batch keeps its permit until it is in the log, even if the
        // caller cancels.
        let partition = Arc::clone(&hosted.partition);
        let cpu = CpuShare::of(&request.tenant);
        let target = (request.tenant, request.range_bits);
        let shipped = EarlierSamples::new(self, &hosted, target, earlier_heads_until, handover);
        let memory = ReplicaMemory { ingester: self.clone(), replica };
        let task = tokio::spawn(trace::inherit(async move {
            let ha_server = Some(request.ha_server).filter(|server| *server != 0);
            let context = AppendContext {
                ha_server,
                ha_pair: request.ha_pair,
                shipped: &shipped,
                memory: Some(&memory),
            };
            cpu.turn().await;
            let outcome = cpu.measure(partition.append(request.batch, limits, context)).await;
            drop(admitted);
            outcome
        }));
        match task.await.map_err(|_| IngesterError::Interrupted("append"))? {
            Ok(outcome) => Ok(to_response(outcome)),
            // Leadership changed or the partition moved while the batch was in flight.
            Err(HeadError::Ended(_) | HeadError::Log(LogError::NotLeader { .. })) => {
                Ok(self.not_leader(hosted.group.as_ref()))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Builds the response that redirects an append to the partition's leader.
    fn not_leader(&self, group: Option<&Group>) -> v1::AppendResponse {
        Span::current().set_text("varve.outcome", "not_leader");
        let topology = Arc::clone(&self.topology.borrow());
        let leader = group.map_or(0, |group| group.status().leader);
        let members = topology.group_of(leader).into_iter().flat_map(|group| &group.members);
        let leader = { members }.find(|member| member.replica == leader);
        let not_leader = v1::NotLeader {
            version: topology.version(),
            leader: leader.map(|member| member.address.to_string()).unwrap_or_default(),
        };
        v1::AppendResponse { not_leader: Some(not_leader), ..Default::default() }
    }
}

/// Returns the limits per metric and per group that apply to any series of a request.
fn group_limits(request: &v1::AppendRequest) -> Vec<GroupLimits> {
    let (default, overrides) =
        (request.max_series_per_metric, &request.max_series_per_metric_overrides);
    let per_metric = (default > 0 || !overrides.is_empty()).then(|| GroupLimits {
        setting: GroupSetting::PerMetric,
        by: vec![METRIC_NAME.to_owned()],
        default,
        overrides: overrides.iter().map(|(name, limit)| (vec![name.clone()], *limit)).collect(),
    });
    let by_labels = request.series_groups.iter().map(|limits| GroupLimits {
        setting: GroupSetting::SeriesGroups,
        by: limits.by.clone(),
        default: limits.max_series,
        overrides: limits.overrides.iter().map(|o| (o.values.clone(), o.max_series)).collect(),
    });
    per_metric.into_iter().chain(by_labels).collect()
}

fn to_response(outcome: AppendOutcome) -> v1::AppendResponse {
    let refusals = outcome.refusals.into_iter().map(|refusal| v1::Refusal {
        reason: reason(refusal.reason).into(),
        series: refusal.series,
        timestamp: refusal.timestamp.unwrap_or_default(),
        count: refusal.count,
        detail: refusal.detail,
        group: refusal.group,
    });
    v1::AppendResponse {
        unknown: outcome.unknown,
        references: outcome.references,
        refusals: refusals.collect(),
        samples: outcome.samples,
        histograms: outcome.histograms,
        exemplars: outcome.exemplars,
        not_leader: None,
    }
}

fn reason(reason: RefusalReason) -> v1::refusal::Reason {
    match reason {
        RefusalReason::OutOfOrder => v1::refusal::Reason::OutOfOrder,
        RefusalReason::Duplicate => v1::refusal::Reason::Duplicate,
        RefusalReason::SeriesLimit => v1::refusal::Reason::SeriesLimit,
        RefusalReason::MetricSeriesLimit => v1::refusal::Reason::MetricSeriesLimit,
        RefusalReason::GroupSeriesLimit => v1::refusal::Reason::GroupSeriesLimit,
        RefusalReason::MemoryLimit => v1::refusal::Reason::MemoryLimit,
        RefusalReason::TooOld => v1::refusal::Reason::TooOld,
        RefusalReason::ExemplarTooOld => v1::refusal::Reason::ExemplarTooOld,
    }
}
