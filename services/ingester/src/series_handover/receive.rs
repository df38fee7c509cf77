//! The side of a handover that runs on the new replica: it requests the series from each earlier
//! head, and adds them to its own head.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Status};
use varve_cluster::{Group, GroupMember, MAX_MESSAGE, TenantRanges};
use varve_head::{MovedSeries, Partition};
use varve_model::{TenantId, TimeRange};
use varve_runtime::cpu::CpuShare;
use varve_wire::v1::ingest_client::IngestClient;
use varve_wire::v1::ingest_server::Ingest;
use varve_wire::{convert, v1};

use super::{HandoverFrames, HandoverSources, SeriesHandover};
use crate::Ingester;
use crate::error::Result;
use crate::hosted::HostedReplica;
use crate::read_limiter::ReadError;
use crate::scope::paced;

/// Timeout for a group to start its response, and for each frame.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a member of a group is retried. It covers an election.
const MEMBER_RETRY_PERIOD: Duration = Duration::from_secs(3);
/// Initial pause between requests to a member of a group. It doubles with each request.
const MIN_MEMBER_BACKOFF: Duration = Duration::from_millis(25);
/// Maximum pause between requests to a member of a group.
const MAX_MEMBER_BACKOFF: Duration = Duration::from_millis(400);
/// Initial pause after a group has failed. It doubles with each failure, once the handover is no
/// longer pending.
const MIN_GROUP_BACKOFF: Duration = Duration::from_secs(1);
/// Maximum pause after a group has failed.
const MAX_GROUP_BACKOFF: Duration = Duration::from_secs(60);

impl Ingester {
    /// Returns the groups from which a handover requests series. The latest heads come first.
    pub(super) fn source_groups(
        &self,
        hosted: &HostedReplica,
        tenant: &str,
        sources: &HandoverSources,
    ) -> Vec<Arc<Group>> {
        let is_removed = |group: &&Arc<Group>| sources.removed.contains(&group.partition);
        let mut groups: Vec<Arc<Group>> =
            self.topology.borrow().groups().filter(is_removed).cloned().collect();
        groups.extend(self.earlier_groups(hosted, tenant));
        // A group that has shipped gains no series, and its nodes may have left the cluster.
        groups.retain(|group| !(sources.is_update && group.has_shipped));
        groups
    }

    /// Receives a tenant's series from `sources`. Retries until every head has responded or the
    /// partition has moved. Settles `handover` if the memory is full, or if only groups that have
    /// shipped are missing.
    pub(super) async fn receive_series(
        &self,
        hosted: &HostedReplica,
        tenant: &TenantId,
        sources: &HandoverSources,
        handover: &SeriesHandover,
    ) {
        let (mut received, mut backoff) = (BTreeSet::new(), MIN_GROUP_BACKOFF);
        let (settled, mut has_warned, started_ms) = (&handover.settled, false, self.clock.now_ms());
        while self.is_current(hosted) {
            let (mut failure, mut is_pending) = (None, false);
            for group in self.source_groups(hosted, tenant.as_str(), sources) {
                if received.contains(&group.number()) {
                    continue;
                }
                let after = hosted.received_index(tenant, &group).filter(|_| sources.is_update);
                match self.receive_from((&group, after), hosted, tenant, settled).await {
                    Ok(index) => {
                        hosted.set_received_index(tenant, &group, index);
                        received.insert(group.number());
                    }
                    Err(error) => {
                        // The nodes of a group that has shipped may have left the cluster.
                        is_pending |= !group.has_shipped;
                        failure = Some(error);
                    }
                }
            }
            let Some(error) = failure else {
                handover.complete_as_of.get_or_init(|| started_ms);
                return;
            };
            if !is_pending {
                settled.cancel();
            }
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    %tenant, partition = hosted.id, %error,
                    "failed to receive series from an earlier partition, retrying; at a series \
                     limit, writes are delayed and moved series may be refused"
                );
            }
            sleep(backoff).await;
            if !handover.is_pending() {
                backoff = MAX_GROUP_BACKOFF.min(backoff * 2);
            }
        }
    }

    /// Receives the series of one group, or only the changes since the log index `after`. Returns the
    /// log index of the response, or 0 if it is unknown.
    async fn receive_from(
        &self,
        (group, after): (&Group, Option<u64>),
        hosted: &HostedReplica,
        tenant: &TenantId,
        settled: &CancellationToken,
    ) -> Result<u64, ReadError> {
        // Only the distributors know the current range. The largest range contains it.
        let available = self.topology.borrow().partitions();
        let range = TenantRanges::ending_with(tenant.as_str(), available, hosted.id)
            .range_of(hosted.id)
            .unwrap_or_default();
        let scope = v1::Scope {
            hash_range: convert::hash_range(range),
            ..convert::scope(tenant, TimeRange::ALL)
        };
        let request = v1::HandOverRequest { scope: Some(scope), replica: 0, after_index: after };
        let opened = timeout(RESPONSE_TIMEOUT, self.request_from_group(group, &request)).await?;
        let Some(mut frames) = opened? else { return Ok(0) };
        let mut index = None;
        loop {
            let Some(frame) = timeout(RESPONSE_TIMEOUT, frames.next()).await? else {
                return Ok(index.unwrap_or(0));
            };
            let (frame, partition, id) = (frame?, Arc::clone(&hosted.partition), tenant.clone());
            index = index.or(frame.index);
            if let (None, Some(after)) = (index, after) {
                // Release 0.2.0 would send all series again before each refusal.
                return Ok(after);
            }
            partition.add_moved_markers(tenant, &frame.dropped_markers)?;
            if frame.series.is_empty() {
                continue;
            }
            let ingester = self.clone();
            let add = move || ingester.add_frame(&partition, &id, frame);
            if !paced(CpuShare::of(tenant.as_str()), "series handover", add).await? {
                settled.cancel();
                return Err("the series memory is full (ingester.max_series_memory)".into());
            }
        }
    }

    /// Returns the response of the first member that has all entries of `group`. Returns `None` if
    /// the group has no data.
    async fn request_from_group(
        &self,
        group: &Group,
        request: &v1::HandOverRequest,
    ) -> Result<Option<HandoverFrames>, Status> {
        let mut responses = FuturesUnordered::new();
        for member in &group.members {
            if !member.is_removed() {
                responses.push(self.request_with_retries(member, request));
            }
        }
        let mut without_data = 0;
        let mut failure = Status::unavailable("too few replicas of the group are left");
        while let Some(response) = responses.next().await {
            match response {
                Ok(frames) => return Ok(Some(frames)),
                Err(status) if status.code() == Code::NotFound => without_data += 1,
                Err(status) => failure = status,
            }
            if without_data > group.members.len() / 2 {
                return Ok(None);
            }
        }
        Err(failure)
    }

    /// Retries a member for [`MEMBER_RETRY_PERIOD`]. The retries do not depend on the other members,
    /// so an unreachable member does not delay the response of a newly elected leader.
    async fn request_with_retries(
        &self,
        member: &GroupMember,
        request: &v1::HandOverRequest,
    ) -> Result<HandoverFrames, Status> {
        let (deadline, mut backoff) = (Instant::now() + MEMBER_RETRY_PERIOD, MIN_MEMBER_BACKOFF);
        loop {
            match self.request_from_member(member, request).await {
                Err(status) if status.code() != Code::NotFound && Instant::now() < deadline => {}
                response => return response,
            }
            sleep(backoff).await;
            backoff = MAX_MEMBER_BACKOFF.min(backoff * 2);
        }
    }

    async fn request_from_member(
        &self,
        member: &GroupMember,
        request: &v1::HandOverRequest,
    ) -> Result<HandoverFrames, Status> {
        let request = v1::HandOverRequest { replica: member.replica, ..request.clone() };
        if member.address == self.address {
            return Ok(Ingest::hand_over(self, Request::new(request)).await?.into_inner());
        }
        let channel = self.pool.channel(&member.address);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut client = IngestClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
        Ok(client.hand_over(request).await?.into_inner().boxed())
    }

    /// Adds the series of a frame to `partition`. Returns `false` if the node has no memory for them.
    fn add_frame(
        &self,
        partition: &Partition,
        tenant: &TenantId,
        frame: v1::HandOverFrame,
    ) -> Result<bool> {
        let mut series = Vec::with_capacity(frame.series.len());
        for v1::MovedSeries { labels, age, newest, writer, interval } in frame.series {
            let labels = convert::read_labels(&labels)?;
            series.push(MovedSeries { labels, age, newest, writer, interval });
        }
        let Some(keeps_labels) = self.has_memory_for_moved_labels() else {
            return Ok(false);
        };
        partition.add_moved_series(tenant, &series, keeps_labels);
        Ok(true)
    }
}

impl HostedReplica {
    fn received_index(&self, tenant: &TenantId, group: &Group) -> Option<u64> {
        self.series_handovers.read().get(tenant.as_str())?.received.get(&group.number()).copied()
    }

    fn set_received_index(&self, tenant: &TenantId, group: &Group, index: u64) {
        if let Some(known) = self.series_handovers.write().get_mut(tenant.as_str()) {
            known.received.insert(group.number(), index);
        }
    }
}
