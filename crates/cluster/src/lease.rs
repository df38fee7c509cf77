//! Failover in a single-node cluster, based on a lease in the bucket (`sign.json`).
//!
//! The only node renews its lease every minute. If the node is unreachable and its lease expires, a
//! process with a different data directory replaces it. The lease is needed because there is no
//! other node that could admit the new process.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use varve_model::{Error, ErrorKind};

use crate::control::RoundError;
use crate::member::Member;
use crate::reports::oldest_since;
use crate::table::{INGESTER, Node};
use crate::unshipped::read_record;
use crate::{ClusterError, Table};

/// Object name of the lease, which is stored next to the table versions.
const LEASE_OBJECT: &str = "sign.json";
/// Interval between lease renewals.
const LEASE_RENEW_INTERVAL: Duration = Duration::from_secs(60);
/// Interval at which a waiting process polls the lease.
const LEASE_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How long the lease may go without a renewal before the node is replaced.
const LEASE_TIMEOUT: Duration = Duration::from_secs(180);

/// The lease that the node of a single-node cluster keeps in the bucket.
#[derive(Serialize, Deserialize)]
struct Lease {
    node: u64,
    process: String,
    address: String,
    started_ms: i64,
    written_ms: i64,
    /// Whether the process has stopped with no unshipped data on its disk.
    #[serde(default)]
    stopped_empty: bool,
    /// Start of the oldest window with unshipped samples, in milliseconds since the epoch.
    #[serde(default)]
    oldest_ms: Option<i64>,
}

impl Lease {
    fn oldest(&self) -> i64 {
        oldest_since(self.oldest_ms, self.written_ms)
    }
}

/// The last observed content of the lease and how long it has been unchanged. Kept by a process
/// that is waiting to replace the node.
pub(crate) struct LeaseWatch {
    lease: Option<Bytes>,
    since: Instant,
    polled_at: Instant,
}

impl Member {
    /// Renews the lease of a single-node cluster if a renewal is due. First checks that no other
    /// process is running as the same node.
    pub(crate) async fn renew_lease(&self, node: u64) -> Result<(), RoundError> {
        let renewed_at = self.state.lock().lease_renewed_at;
        if renewed_at.is_some_and(|at| at.elapsed() < LEASE_RENEW_INTERVAL) {
            return Ok(());
        }
        if renewed_at.is_some() {
            self.check_lease(node).await?;
        }
        self.write_lease(node, false).await?;
        let mut state = self.state.lock();
        // Check for a newer table, in case another process has replaced this node.
        (state.lease_renewed_at, state.behind) = (Some(Instant::now()), true);
        Ok(())
    }

    async fn write_lease(&self, node: u64, stopped_empty: bool) -> Result<(), Error> {
        let lease = Lease {
            node,
            process: self.process.clone(),
            address: self.info.address.to_string(),
            started_ms: self.started_ms,
            written_ms: self.clock.now_ms(),
            stopped_empty,
            oldest_ms: self
                .replica_report
                .get()
                .and_then(|replica_report| replica_report().oldest_ms),
        };
        let bytes = serde_json::to_vec(&lease);
        let bytes = bytes.map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))?;
        self.store.write_note(LEASE_OBJECT, bytes.into()).await
    }

    /// Fails if a process that started earlier is running as the same node.
    async fn check_lease(&self, node: u64) -> Result<(), RoundError> {
        let Some(bytes) = self.store.note(LEASE_OBJECT).await? else { return Ok(()) };
        let Ok(lease) = serde_json::from_slice::<Lease>(&bytes) else { return Ok(()) };
        let is_earlier = (lease.started_ms, &lease.process) < (self.started_ms, &self.process);
        if lease.node == node && lease.process != self.process && is_earlier {
            return Err(RoundError::Fatal(self.duplicate_node_error(&lease.address)));
        }
        Ok(())
    }

    /// Records in the lease that this node has stopped with no unshipped data. Does nothing unless
    /// the cluster has a single node.
    pub(crate) async fn release_lease(&self) {
        let Some(table) = self.table().filter(|table| table.nodes.len() == 1) else { return };
        if let Some(node) = self.number(&table)
            && let Err(error) = self.write_lease(node, true).await
        {
            tracing::warn!(%error, "failed to record in the bucket that this node has stopped");
        }
    }

    /// Lets an ingester join the cluster when no node can admit it. The ingester adds itself to a
    /// table that has no ingester, or replaces the unreachable node of a single-node cluster.
    /// Returns whether it tried to update the table.
    pub(crate) async fn enter(&self, table: &Table) -> Result<bool, RoundError> {
        if !self.is_ingester() {
            return Ok(false);
        }
        if !has_ingester(table) {
            let (info, now) = (&self.info, self.clock.now_ms());
            let enter = |table: &mut Table| {
                let may = !has_ingester(table) && table.node_of(&info.data_dir_id).is_none();
                if may {
                    table.admit(info.clone(), now);
                }
                Ok(may)
            };
            self.change(enter).await?;
            self.state.lock().behind = true;
            return Ok(true);
        }
        match &table.nodes[..] {
            [only] if self.state.lock().alone => self.take_over(only).await,
            _ => Ok(false),
        }
    }

    /// Replaces the node of a single-node cluster if its lease has expired or was released.
    async fn take_over(&self, only: &Node) -> Result<bool, RoundError> {
        let now = Instant::now();
        let polled_at = self.state.lock().lease_watch.as_ref().map(|watch| watch.polled_at);
        if polled_at.is_some_and(|at| now.duration_since(at) < LEASE_POLL_INTERVAL) {
            return Ok(false);
        }
        let lease = self.store.note(LEASE_OBJECT).await?;
        let read = lease.as_ref().and_then(|lease| serde_json::from_slice::<Lease>(lease).ok());
        let read = read.filter(|lease| lease.node == only.number);
        let stopped = read.as_ref().is_some_and(|lease| lease.stopped_empty);
        let unchanged_for = {
            let mut state = self.state.lock();
            let last = state.lease_watch.take().filter(|last| last.lease == lease);
            let since = last.map_or(now, |last| last.since);
            state.lease_watch = Some(LeaseWatch { lease, since, polled_at: now });
            now.duration_since(since)
        };
        let (number, label, address) = (only.number, only.label(), &only.info.address);
        if !stopped && unchanged_for < LEASE_TIMEOUT {
            let left = (LEASE_TIMEOUT - unchanged_for).as_secs();
            let reason = format!(
                "the cluster's only node, {label} at {address}, is unreachable; this \
                 process will replace it in {left} s unless the node renews its lease in the \
                 bucket"
            );
            let remedy = format!(
                "start the node, or if its disk is lost, run: varve cluster forget {number} \
                     --yes"
            );
            self.wait_for(reason, remedy);
            return Ok(false);
        }
        // The record also covers the late samples that arrived after the last renewal.
        let record = read_record(&*self.store, only).await?;
        let shipped_ms = record.map_or(i64::MIN, |record| record.last_bound());
        let oldest = match (read, record) {
            _ if stopped => None,
            (Some(lease), Some(record)) => Some(record.lower(lease.oldest(), lease.written_ms)),
            (Some(lease), None) => Some(lease.oldest()),
            (None, _) => Some(i64::MIN),
        };
        tracing::warn!(node = number, %address, stopped, "replacing the cluster's only node, which has stopped");
        let now_ms = self.clock.now_ms();
        let forget_node = |table: &mut Table| {
            let is_only = matches!(&table.nodes[..], [only] if only.number == number);
            if is_only {
                table.forget_node(number, oldest, now_ms);
                table.shorten_loss(number, shipped_ms, now_ms);
            }
            Ok(is_only)
        };
        self.change(forget_node).await?;
        self.state.lock().behind = true;
        Ok(true)
    }

    /// Returns the error for a process whose data directory, or a copy of it, is in use at
    /// `address`.
    pub(crate) fn duplicate_node_error(&self, address: &str) -> ClusterError {
        ClusterError::Refused(format!(
            "another process at {address} is running as the same node, using this data directory \
             or a copy of it. To join as a new node, start this process with an empty data \
             directory"
        ))
    }
}

fn has_ingester(table: &Table) -> bool {
    table.nodes.iter().any(|node| node.info.roles.contains(INGESTER))
}
