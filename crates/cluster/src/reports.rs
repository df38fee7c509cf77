//! The reports that the controller has received from nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;
use varve_model::WINDOW_MS;
use varve_wire::v1;

use crate::table::{Node, NodeInfo};
use crate::{AddressError, Table};

/// How long a node may go without reporting before it is considered down. Nodes report every
/// second.
pub(crate) const DOWN_AFTER: Duration = Duration::from_secs(5);

/// A process's report to the controller.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) info: NodeInfo,
    pub(crate) process: String,
    /// The node ID, or 0 if the process is requesting to join.
    pub(crate) node: u64,
    /// The process's version of the cluster table.
    pub(crate) version: u64,
    /// The state of the process's replicas, or `None` if it is not known yet.
    pub(crate) replica_report: Option<ReplicaReport>,
    /// The last checkpoint in the process's data directory, in milliseconds since the epoch, or 0
    /// if there is no checkpoint.
    pub(crate) checkpoint_ms: i64,
    /// The process's current problems, excluding problems with cluster membership.
    pub(crate) problems: Vec<v1::ClusterProblem>,
    /// How far the process's clock is ahead of the controller's clock, in milliseconds. The
    /// controller sets this field when it receives the report.
    pub(crate) clock_offset_ms: i64,
}

/// The state of an ingester's replicas, as reported to the controller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    /// IDs of the replicas that readers may still need, because they hold data or may still receive
    /// data.
    pub replicas: BTreeSet<u64>,
    /// The subset of `replicas` that no longer accept writes and have shipped all their samples.
    pub shipped: BTreeSet<u64>,
    /// IDs of the follower replicas that can never catch up with a leader on this node. The
    /// followers may be on any node.
    pub lost: BTreeSet<u64>,
    /// Lower bound on each large tenant's active series in the whole cluster, extrapolated from the
    /// partitions that this ingester leads.
    pub active: BTreeMap<String, u64>,
    /// Number of active series of all tenants in each replica that this ingester leads, by replica
    /// ID.
    pub series: BTreeMap<u64, u64>,
    /// Start of the oldest window with unshipped samples, in milliseconds since the epoch; `None`
    /// if everything has shipped.
    pub oldest_ms: Option<i64>,
    /// The digests of the replicas that sealed in the last few seconds, by replica ID. Each value
    /// holds the log index of the seal and the digest of the replica's state at that index.
    pub digests: BTreeMap<u64, (u64, u64)>,
    /// IDs of the local replicas whose files are corrupt or missing.
    pub damaged: BTreeSet<u64>,
    /// The reach that each tenant needs before its waiting writes can be accepted.
    pub required_reach: BTreeMap<String, u32>,
}

impl From<v1::ReplicaReport> for ReplicaReport {
    fn from(replica_report: v1::ReplicaReport) -> Self {
        Self {
            replicas: replica_report.replicas.into_iter().collect(),
            shipped: replica_report.shipped.into_iter().collect(),
            lost: replica_report.lost.into_iter().collect(),
            active: replica_report.active.into_iter().collect(),
            series: replica_report.series.into_iter().collect(),
            oldest_ms: replica_report.oldest_ms,
            damaged: replica_report.damaged.into_iter().collect(),
            required_reach: replica_report.required_reach.into_iter().collect(),
            digests: replica_report
                .digests
                .iter()
                .map(|d| (d.replica, (d.index, d.value)))
                .collect(),
        }
    }
}

impl From<ReplicaReport> for v1::ReplicaReport {
    fn from(replica_report: ReplicaReport) -> Self {
        let digests = replica_report.digests.into_iter();
        let digests =
            digests.map(|(replica, (index, value))| v1::ReplicaDigest { replica, index, value });
        Self {
            replicas: replica_report.replicas.into_iter().collect(),
            shipped: replica_report.shipped.into_iter().collect(),
            lost: replica_report.lost.into_iter().collect(),
            active: replica_report.active.into_iter().collect(),
            series: replica_report.series.into_iter().collect(),
            oldest_ms: replica_report.oldest_ms,
            damaged: replica_report.damaged.into_iter().collect(),
            required_reach: replica_report.required_reach.into_iter().collect(),
            digests: digests.collect(),
        }
    }
}

impl TryFrom<v1::ReportRequest> for Report {
    type Error = AddressError;

    fn try_from(request: v1::ReportRequest) -> Result<Self, AddressError> {
        let v1::ReportRequest { data_dir_id, process, node, address, zone, .. } = request;
        let (roles, address) = (request.roles.into_iter().collect(), address.parse()?);
        let (name, data_dir_path) = (request.name, request.data_dir_path);
        let info = NodeInfo {
            data_dir_id,
            name,
            data_dir_path,
            address,
            zone,
            roles,
            format: request.format,
        };
        let (version, checkpoint_ms) = (request.version, request.checkpoint_ms);
        let replica_report = request.replica_report.map(ReplicaReport::from);
        let problems = request.problems;
        Ok(Self {
            info,
            process,
            node,
            version,
            replica_report,
            checkpoint_ms,
            problems,
            clock_offset_ms: 0,
        })
    }
}

impl From<Report> for v1::ReportRequest {
    fn from(report: Report) -> Self {
        let Report {
            info, process, node, version, replica_report, checkpoint_ms, problems, ..
        } = report;
        Self {
            data_dir_id: info.data_dir_id,
            name: info.name,
            data_dir_path: info.data_dir_path,
            process,
            node,
            address: info.address.to_string(),
            zone: info.zone,
            roles: info.roles.into_iter().collect(),
            format: info.format,
            version,
            replica_report: replica_report.map(v1::ReplicaReport::from),
            checkpoint_ms,
            problems,
            ..Self::default()
        }
    }
}

/// Returns a lower bound on the timestamps of a node's unshipped samples, given that it reported
/// `oldest_ms` at `reported_ms`. The bound also covers samples with current timestamps that arrived
/// after the report.
pub(crate) fn oldest_since(oldest_ms: Option<i64>, reported_ms: i64) -> i64 {
    oldest_ms.unwrap_or(i64::MAX).min(reported_ms.saturating_sub(WINDOW_MS))
}

/// The last report of each process, by data directory ID.
#[derive(Debug)]
pub(crate) struct Reports {
    /// The time since which this controller expects reports.
    since: Instant,
    last: BTreeMap<String, (Report, Instant)>,
    /// The time of the first report of each process that is requesting to join.
    first_requests: BTreeMap<String, Instant>,
    /// The time since which each starting ingester has reported without the state of its replicas.
    /// A restart does not reset it.
    starting_since: BTreeMap<String, Instant>,
    /// The time of the last report of each node whose address another process has taken.
    displaced: BTreeMap<String, Instant>,
}

impl Reports {
    /// Creates an empty set for a node that became the controller at `since`.
    pub(crate) fn new(since: Instant) -> Self {
        Self {
            since,
            last: BTreeMap::new(),
            first_requests: BTreeMap::new(),
            starting_since: BTreeMap::new(),
            displaced: BTreeMap::new(),
        }
    }

    /// Records the report of a process whose address has been verified.
    pub(crate) fn record(&mut self, report: Report, now: Instant) {
        let address = &report.info.address;
        if self
            .last
            .get(&report.info.data_dir_id)
            .is_none_or(|(last, _)| last.info.address != *address)
        {
            // Drop the report of any process that had this address before.
            let displaced =
                self.last.extract_if(.., |_, (other, _)| other.info.address == *address);
            self.displaced.extend(displaced.map(|(data_dir_id, (_, at))| (data_dir_id, at)));
        }
        if report.node == 0 {
            self.first_requests.entry(report.info.data_dir_id.clone()).or_insert(now);
        } else if report.replica_report.is_none() {
            self.starting_since.entry(report.info.data_dir_id.clone()).or_insert(now);
        } else {
            self.starting_since.remove(&report.info.data_dir_id);
        }
        self.last.insert(report.info.data_dir_id.clone(), (report, now));
    }

    /// Returns the last report of a process, unless the process is down.
    pub(crate) fn of(&self, data_dir_id: &str, now: Instant) -> Option<&Report> {
        let (report, at) = self.last.get(data_dir_id)?;
        (now.duration_since(*at) < DOWN_AFTER).then_some(report)
    }

    /// Returns a lower bound on the timestamps of a node's unshipped samples, based on its last
    /// report. Returns `i64::MIN` if it is unknown.
    pub(crate) fn oldest(&self, data_dir_id: &str, now: Instant, now_ms: i64) -> i64 {
        let Some((report, at)) = self.last.get(data_dir_id) else { return i64::MIN };
        let age = i64::try_from(now.duration_since(*at).as_millis()).unwrap_or(i64::MAX);
        let reported =
            report.replica_report.as_ref().map(|replica_report| replica_report.oldest_ms);
        reported.map_or(i64::MIN, |oldest| oldest_since(oldest, now_ms.saturating_sub(age)))
    }

    /// Returns how long this controller has had no report from a node.
    pub(crate) fn time_since_report(&self, data_dir_id: &str, now: Instant) -> Duration {
        let last = self.last.get(data_dir_id).map(|(_, at)| at);
        let last = last.or_else(|| self.displaced.get(data_dir_id));
        now.duration_since(last.map_or(self.since, |at| self.since.max(*at)))
    }

    /// Returns how long an ingester has been unable to host replicas, because it is down or has not
    /// finished starting.
    pub(crate) fn time_unavailable(&self, data_dir_id: &str, now: Instant) -> Duration {
        match self.starting_since.get(data_dir_id) {
            Some(since) => now.duration_since(*since),
            None => self.time_since_report(data_dir_id, now),
        }
    }

    /// Returns whether `node` has reported since the first join request of `joining`, which proves
    /// that they are two running processes. Both arguments are data directory IDs.
    pub(crate) fn has_reported_since(&self, node: &str, joining: &str) -> bool {
        let times = self.last.get(node).zip(self.first_requests.get(joining));
        times.is_some_and(|((_, reported), requested)| reported > requested)
    }

    /// Returns the nodes that are up, with their last reports.
    pub(crate) fn live<'a>(
        &'a self,
        table: &'a Table,
        now: Instant,
    ) -> impl Iterator<Item = (&'a Node, &'a Report)> {
        table
            .nodes
            .iter()
            .filter_map(move |node| Some((node, self.of(&node.info.data_dir_id, now)?)))
    }

    /// Returns the reports of the processes that are requesting to join.
    pub(crate) fn join_requests<'a>(
        &'a self,
        table: &'a Table,
        now: Instant,
    ) -> impl Iterator<Item = &'a Report> {
        let all = self.last.keys().filter_map(move |data_dir_id| self.of(data_dir_id, now));
        all.filter(|report| report.node == 0 && table.node_of(&report.info.data_dir_id).is_none())
    }

    /// Drops the reports of processes that are down and not in the table.
    pub(crate) fn prune(&mut self, table: &Table, now: Instant) {
        self.last.retain(|data_dir_id, (_, at)| {
            table.node_of(data_dir_id).is_some() || now.duration_since(*at) < DOWN_AFTER
        });
        self.first_requests.retain(|data_dir_id, _| {
            table.node_of(data_dir_id).is_none() && self.last.contains_key(data_dir_id)
        });
        for times in [&mut self.starting_since, &mut self.displaced] {
            times.retain(|data_dir_id, _| table.node_of(data_dir_id).is_some());
        }
    }
}
