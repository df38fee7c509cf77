//! Reads the samples that other heads stored before a series moved to its current head, so that HA
//! deduplication continues across splits and partition moves. Only backlogs and takeovers need
//! these samples. The [handover](crate::series_handover) is enough for samples that arrive in order.
//!
//! The *earlier heads* of a replica are the former groups of its partition, and the groups of the
//! partitions from which its hash range was split.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::{Instant, sleep};
use varve_block::EncodedSeries;
use varve_cluster::{Group, GroupMember, MAX_MESSAGE, TenantRanges};
use varve_model::{Labels, TenantId, TimeRange};
use varve_store_rpc::frames::{read_frame, write_frame};
use varve_store_rpc::in_process::SelectPart;
use varve_wire::v1::ingest_client::IngestClient;
use varve_wire::{convert, v1};

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::hosted::HostedReplica;
use crate::read_limiter::ReadError;
use crate::scope::blocking;
use crate::shipped_reads::MAX_READ_BYTES;

/// Time after a split during which a sample may be a duplicate of a sample in an earlier head, in
/// milliseconds. A duplicate follows its original by up to about half of the scrape interval.
const SPLIT_MARGIN_MS: i64 = 2 * 60_000;
/// How long a read waits for a new leader. The controller often moves leaders right after a split.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before the members of a group without a leader are asked again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A tenant and the label sets to read.
type SeriesQuery<'a> = (&'a TenantId, &'a [Labels]);

impl Ingester {
    /// Returns the time up to which a sample of `tenant` may have its original in an earlier head
    /// of `hosted`, or in the blocks of such a head. Call this at the tenant's first append.
    pub(crate) fn earlier_heads_until(&self, hosted: &HostedReplica, tenant: &str) -> i64 {
        // A split precedes the tenant's first series in the replica. If the replica had such series
        // when it was opened, the process has only restarted.
        if hosted.initial_tenants.contains(tenant) || self.ancestors(hosted, tenant).is_empty() {
            return hosted.opened_ms;
        }
        self.clock.now_ms().saturating_add(SPLIT_MARGIN_MS)
    }

    /// Returns the groups of the earlier heads. A group that received the series later comes first.
    pub(crate) fn earlier_groups(&self, hosted: &HostedReplica, tenant: &str) -> Vec<Arc<Group>> {
        let ancestors = self.ancestors(hosted, tenant);
        let is_earlier = |group: &&Arc<Group>| match group.partition == hosted.id {
            true => group.number() < hosted.group_number,
            false => ancestors.contains(&group.partition),
        };
        let mut groups: Vec<Arc<Group>> =
            self.topology.borrow().groups().filter(is_earlier).cloned().collect();
        // The replica's own partition has no position among the ancestors, and `None` sorts first.
        let position = |group: &Group| ancestors.iter().position(|id| *id == group.partition);
        groups.sort_by_key(|group| (position(group), Reverse(group.number())));
        groups
    }

    /// Returns the local replica of an earlier head, or `None` if it has no data.
    ///
    /// # Errors
    /// `NotOpen` if the replica is on disk but not open.
    pub(crate) fn earlier_replica(&self, replica: u64) -> Result<Option<Arc<HostedReplica>>> {
        let replicas = self.replicas.read();
        let hosted = replicas.get(&replica).cloned();
        if hosted.is_none() && self.unopened.lock().contains_key(&replica) {
            return Err(IngesterError::NotOpen(replica));
        }
        // A replica is opened by its first append, so any other replica has no data.
        Ok(hosted)
    }

    fn ancestors(&self, hosted: &HostedReplica, tenant: &str) -> Vec<u32> {
        let available = self.topology.borrow().partitions();
        TenantRanges::ending_with(tenant, available, hosted.id).ancestors(hosted.id).collect()
    }

    /// Reads the series of `query` in `range` from the leaders of `groups`. The caller must apply a
    /// timeout.
    pub(crate) async fn read_heads(
        &self,
        groups: &[Arc<Group>],
        query: SeriesQuery<'_>,
        range: TimeRange,
    ) -> Result<Vec<EncodedSeries>, ReadError> {
        let found = try_join_all(groups.iter().map(|group| self.read_leader(group, query, range)));
        Ok(found.await?.into_iter().flatten().collect())
    }

    async fn read_leader(
        &self,
        group: &Group,
        query: SeriesQuery<'_>,
        range: TimeRange,
    ) -> Result<Vec<EncodedSeries>, ReadError> {
        let members: Vec<_> = group.members.iter().filter(|member| !member.is_removed()).collect();
        let read = ask_leader(&members, |member| self.read_member(member, query, range)).await;
        read.unwrap_or_else(|| Err(IngesterError::NoLeader(group.partition).into()))
    }

    async fn read_member(
        &self,
        GroupMember { replica, address }: &GroupMember,
        query: SeriesQuery<'_>,
        range: TimeRange,
    ) -> Result<Vec<EncodedSeries>, ReadError> {
        let request = v1::LookupRequest {
            scope: Some(convert::scope(query.0, range)),
            replica: *replica,
            series: query.1.iter().map(convert::labels).collect(),
        };
        let frame = if *address == self.address {
            self.run_lookup(request).await?
        } else {
            let mut client = IngestClient::new(self.pool.channel(address)?)
                .max_encoding_message_size(MAX_MESSAGE)
                .max_decoding_message_size(MAX_MESSAGE);
            client.lookup(request).await?.into_inner()
        };
        Ok(read_frame(frame)?.batch.to_series())
    }

    /// Returns the samples of the requested series. The response omits the remaining series once it
    /// has reached [`MAX_READ_BYTES`].
    pub(crate) async fn run_lookup(&self, request: v1::LookupRequest) -> Result<v1::SelectFrame> {
        let (tenant, range) = convert::read_scope(request.scope.as_ref())?;
        let Some(hosted) = self.earlier_replica(request.replica)? else {
            return Ok(v1::SelectFrame::default());
        };
        if !hosted.leads() {
            return Err(IngesterError::NoLeader(hosted.id));
        }
        blocking("series lookup", move || {
            let labels = request.series.iter().map(|labels| convert::read_labels(labels));
            let labels = labels.collect::<Result<Vec<Labels>, _>>()?;
            let (mut found, mut bytes) = (Vec::new(), 0);
            for series in hosted.partition.lookup(&tenant, &labels, range) {
                let series = series?;
                bytes += series.memory();
                if bytes > MAX_READ_BYTES {
                    break;
                }
                found.push(series);
            }
            let part = SelectPart { batch: found.into_iter().collect(), ..SelectPart::default() };
            Ok(write_frame(part, true))
        })
        .await
    }
}

/// Returns the first successful response of a member, or the last error, or `None` if there are no
/// members. Several members are asked repeatedly, because they may be electing a leader.
async fn ask_leader<M: Copy, T, F: Future<Output = Result<T, ReadError>>>(
    members: &[M],
    ask: impl Fn(M) -> F,
) -> Option<Result<T, ReadError>> {
    let started = Instant::now();
    loop {
        let mut failure = None;
        for member in members {
            match ask(*member).await {
                Ok(response) => return Some(Ok(response)),
                Err(error) => failure = Some(error),
            }
        }
        if members.len() < 2 || started.elapsed() >= LEADER_TIMEOUT {
            return failure.map(Err);
        }
        sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks `members` while the last one needs `election_ms` to become the leader. Returns whether
    /// the read succeeds, and its duration in milliseconds.
    async fn read(members: &[u8], election_ms: u128) -> (bool, u128) {
        let started = Instant::now();
        let ask = |member| async move {
            let leads =
                members.last() == Some(&member) && started.elapsed().as_millis() >= election_ms;
            if leads { Ok(()) } else { Err(IngesterError::NoLeader(1).into()) }
        };
        (matches!(ask_leader(members, ask).await, Some(Ok(()))), started.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn read_waits_for_an_election_but_not_for_a_lost_group() {
        assert_eq!(read(&[1, 2, 3], 0).await, (true, 0));
        assert_eq!(read(&[1, 2, 3], 800).await, (true, 800));
        assert_eq!(read(&[1, 2, 3], 60_000).await, (false, 2_000));
        assert_eq!(read(&[1], 60_000).await, (false, 0));
    }
}
