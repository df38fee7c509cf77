//! The ingester's health, as reported to the other replicas of its groups and to operators.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;
use varve_raft::Impairment;
use varve_wire::v1::ClusterProblem;

use crate::Ingester;

/// How long appends must have been refused before the disk counts as full. Shorter refusals are
/// normal on a small disk, whose leader frees space by sealing and shipping.
const FULL_DISK_DELAY: Duration = Duration::from_secs(2);

impl Ingester {
    /// Drives the timers of the Raft groups until the ingester has left them. Never returns.
    pub(crate) async fn run_raft_timers(self) {
        let mut refusing_since = None;
        let impairment = || {
            refusing_since =
                self.disk.refuses().then(|| refusing_since.unwrap_or_else(Instant::now));
            if self.is_stopping.load(Ordering::Relaxed) {
                Impairment::Stopping
            } else if refusing_since.is_some_and(|since| since.elapsed() >= FULL_DISK_DELAY) {
                Impairment::FullDisk
            } else if *self.bucket_isolated.borrow() {
                Impairment::NoBucket
            } else {
                Impairment::None
            }
        };
        self.opener.raft.run(&self.left, impairment).await;
        std::future::pending::<()>().await;
    }

    /// Returns the replicas whose files are corrupt or missing, with the errors that showed it.
    pub(crate) fn damaged_replicas(&self) -> BTreeMap<u64, String> {
        let open = self.hosted().into_iter().filter_map(|h| Some((h.replica, h.check_damage()?)));
        let unopened = self.unopened.lock().clone().into_iter();
        open.chain(unopened.filter_map(|(replica, state)| Some((replica, state.damage?)))).collect()
    }

    /// Returns why this node should not be considered ready: its disk is stalled, and other nodes
    /// can do its work.
    pub fn not_ready_reason(&self) -> Option<String> {
        let disk = self.opener.raft.disk_health();
        (disk.is_stalled() && self.topology.borrow().ingesters().len() > 1).then(|| {
            format!("a WAL write has been waiting for the disk for {} s", disk.pending.as_secs())
        })
    }

    /// Returns the number of cuts that wait to be shipped, in the partitions that this node leads.
    pub fn unshipped_cuts(&self) -> usize {
        let led = self.hosted().into_iter().filter(|hosted| hosted.leads());
        led.map(|hosted| hosted.partition.unfinished_cuts().len()).sum()
    }

    /// Returns the problems with this ingester's disk, files and memory. `node` is how they refer to it.
    pub fn problems(&self, node: &str) -> Vec<ClusterProblem> {
        let full = self.disk_problem().map(|cause| ClusterProblem {
            summary: format!("the disk of {node} is full"),
            impact: "writes fail with 503 unless another replica of their partition can take over"
                .to_owned(),
            remedy: format!(
                "free space in the node's data directory, or drain the node; details: {cause}"
            ),
            group: "disks are full".to_owned(),
            runbook: "VarveOutOfDiskSpace".to_owned(),
            ..Default::default()
        });
        let all = [self.latency_problem(node), full, self.damage_problem(node)];
        let all = all.into_iter().chain([self.open_problem(node), self.seal_problem(node)]);
        let all = all.chain([self.quarantine_problem(node)]).flatten();
        all.chain(self.series_memory_problems(node)).collect()
    }

    fn latency_problem(&self, node: &str) -> Option<ClusterProblem> {
        let disk = self.opener.raft.disk_health();
        let (group, runbook, summary, impact) = if disk.is_stalled() {
            (
                "disks are stalled",
                "VarveDiskStalled",
                format!(
                    "the disk of {node} is stalled: a WAL write has been waiting for {} s",
                    disk.pending.as_secs()
                ),
                "this node stores no new samples; partitions without other replicas accept no writes",
            )
        } else {
            (
                "disks are slow",
                "VarveDiskSlow",
                format!(
                    "the disk of {node} is slow: WAL writes take about {} ms",
                    disk.slow?.as_millis()
                ),
                "writes are slow unless a majority of their partition's replicas has faster disks",
            )
        };
        let remedy = "check the disk or volume and its I/O limits; if it does not recover, drain or \
                      replace the node";
        Some(ClusterProblem {
            summary,
            impact: impact.to_owned(),
            remedy: remedy.to_owned(),
            group: group.to_owned(),
            runbook: runbook.to_owned(),
            ..Default::default()
        })
    }

    fn damage_problem(&self, node: &str) -> Option<ClusterProblem> {
        let damaged = self.damaged_replicas();
        let (count, cause) = (damaged.len(), damaged.values().next()?);
        Some(ClusterProblem {
            summary: format!("{count} replica(s) on {node} have damaged files: {cause}"),
            impact: "if a partition has no other replica, its recent samples cannot be queried or \
                     shipped"
                .to_owned(),
            remedy: "replicated partitions are repaired automatically. If the problem persists, \
                     restore the file, or abandon the node's unshipped samples: restart it with an \
                     empty data directory and run `varve cluster forget`"
                .to_owned(),
            group: "nodes have damaged files".to_owned(),
            runbook: "VarveReplicaDamaged".to_owned(),
            ..Default::default()
        })
    }

    fn open_problem(&self, node: &str) -> Option<ClusterProblem> {
        let unopened = self.unopened.lock();
        let failures: Vec<_> =
            unopened.values().filter_map(|state| state.failure.as_ref()).collect();
        let (count, (cause, _)) = (failures.len(), failures.first()?);
        Some(ClusterProblem {
            summary: format!("{count} replica(s) on {node} cannot be opened or removed: {cause}"),
            impact: "if a partition has no other replica, its writes and queries fail".to_owned(),
            remedy: "fix the cause of the error; the node retries every few seconds".to_owned(),
            group: "nodes cannot open or remove replicas".to_owned(),
            ..Default::default()
        })
    }

    /// Returns the errors of the replicas whose last seal failed.
    pub(crate) fn seal_errors(&self) -> Vec<String> {
        self.hosted().iter().filter_map(|hosted| hosted.partition.seal_error()).collect()
    }

    fn seal_problem(&self, node: &str) -> Option<ClusterProblem> {
        let errors = self.seal_errors();
        let (count, cause) = (errors.len(), errors.first()?);
        Some(ClusterProblem {
            summary: format!("{count} replica(s) on {node} cannot write sealed files: {cause}"),
            impact: "the node's memory usage and WAL grow, until writes fail with 503".to_owned(),
            remedy: "fix the cause of the error; the next seal includes all samples".to_owned(),
            group: "nodes cannot write sealed files".to_owned(),
            ..Default::default()
        })
    }

    fn quarantine_problem(&self, node: &str) -> Option<ClusterProblem> {
        (self.quarantine.recent_entries() > 0).then(|| ClusterProblem {
            summary: format!("{node} has quarantined damaged files in the last hour"),
            impact: String::new(),
            remedy: format!(
                "check the node's disk for errors, then delete the contents of {}; the affected \
                 partitions are repaired from other replicas",
                self.quarantine.dir.display()
            ),
            group: "nodes have quarantined files".to_owned(),
            runbook: "VarveReplicaDamaged".to_owned(),
            ..Default::default()
        })
    }
}
