//! A process's membership state, and the loop that keeps its cluster table up to date.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep, timeout};
use ulid::Ulid;
use varve_model::{Error, ErrorKind, format};
use varve_runtime::{Clock, RateLimitedLog, random_bytes, random_fraction};
use varve_wire::nodes::node_label;
use varve_wire::v1::ClusterProblem;

use crate::checkpoint::Checkpoints;
use crate::data_dir::DataDir;
use crate::delta::Deltas;
use crate::invariants::assert_successor;
use crate::lease::LeaseWatch;
use crate::majority::Confirmation;
use crate::peers::Peers;
use crate::problem_groups::group_problems;
use crate::problems::problem;
use crate::reports::{ReplicaReport, Report, Reports};
use crate::table::{INGESTER, NodeInfo};
use crate::table_guard::TableGuard;
use crate::upgrade::{UNSUPPORTED_FORMAT, check_max_format};
use crate::{Address, ClusterError, Pool, Table, TableStore, Topology};

/// Interval between a node's reports.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between two reports, which applies when a newer table triggers an early report.
const MIN_REPORT_GAP: Duration = Duration::from_millis(20);
/// Maximum number of consecutive `bucket_round` calls per report interval.
const MAX_ROUNDS_PER_TICK: usize = 8;
/// How long the node of a single-node cluster waits for the bucket at startup, to check whether it
/// has been replaced.
const STARTUP_BUCKET_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of problems that a process reports.
const MAX_PROBLEMS: usize = 100;
/// Maximum number of attempts to update the table when concurrent updates conflict.
const MAX_UPDATE_ATTEMPTS: usize = 10;

/// A callback that returns the state of an ingester's replicas.
type ReplicaReportFn = Box<dyn Fn() -> ReplicaReport + Send + Sync>;
/// A callback that returns the current problems of a process.
type ProblemsFn = Box<dyn Fn() -> Vec<ClusterProblem> + Send + Sync>;
/// A callback that returns why a role of a process is not ready.
type NotReadyFn = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// A process's membership in a cluster. Its methods are spread over the modules of this crate.
pub(crate) struct Member {
    /// The address, zone and roles that this node advertises.
    pub(crate) info: NodeInfo,
    /// The process ID, a ULID generated at startup.
    pub(crate) process: String,
    pub(crate) started_ms: i64,
    /// The partition count and replication factor to use if this process bootstraps the cluster.
    pub(crate) partitions: (u32, u32),
    pub(crate) data_dir: DataDir,
    pub(crate) store: Arc<dyn TableStore>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) replica_report: OnceLock<ReplicaReportFn>,
    pub(crate) problems: OnceLock<ProblemsFn>,
    pub(crate) role_not_ready: OnceLock<NotReadyFn>,
    /// The reason why the process is stopping, once it has failed.
    pub(crate) failure: OnceLock<String>,
    pub(crate) state: Mutex<State>,
    /// Serializes the adoption of new tables.
    pub(crate) adopting: tokio::sync::Mutex<()>,
    pub(crate) phase: watch::Sender<Phase>,
    pub(crate) topology: watch::Sender<Arc<Topology>>,
    /// Whether this node cannot reach the bucket while other nodes can.
    pub(crate) bucket_isolated: watch::Sender<bool>,
    /// Whether the bucket may still record the clean shutdown of the previous process.
    pub(crate) has_shutdown_record: watch::Sender<bool>,
    pub(crate) log: RateLimitedLog,
}

/// The mutable state of a [`Member`].
pub(crate) struct State {
    /// The newest known table.
    pub(crate) table: Option<Arc<Table>>,
    /// The recent deltas leading up to `table`.
    pub(crate) deltas: Deltas,
    /// The ID of the node that this process reports to. It is this node's own ID if this node is
    /// the controller, and 0 before the first search for a controller.
    pub(crate) controller: u64,
    /// The reports received from other nodes; `Some` only while this node is the controller.
    pub(crate) reports: Option<Reports>,
    /// Lower bounds on the timestamps of unshipped samples by node ID, in milliseconds since the
    /// epoch. Has entries only for the controller and for nodes that are down.
    pub(crate) oldest: HashMap<u64, i64>,
    /// The last view of the cluster that a majority has confirmed.
    pub(crate) confirmation: Option<Confirmation>,
    /// The known checkpoints, including this node's own.
    pub(crate) checkpoints: Checkpoints,
    /// Whether the next report requests the checkpoints of other nodes.
    pub(crate) wants_checkpoints: bool,
    /// The failure reasons that stopped nodes have reported, by node ID.
    pub(crate) failures: BTreeMap<u64, String>,
    /// IDs of the nodes without the ingester role that have stopped cleanly. All nodes keep a copy,
    /// so that the set outlives the controller.
    pub(crate) stopped_workers: BTreeSet<u64>,
    /// Whether no other node responded in the last heartbeat round.
    pub(crate) alone: bool,
    /// The time of each node's last report, by node ID, if that report stated that the node can
    /// serve requests.
    pub(crate) serving_reports: BTreeMap<u64, Instant>,
    /// The last time at which this node was cut off and found that other nodes replace it.
    pub(crate) replaced_at: Option<Instant>,
    /// Whether the bucket may have a newer table.
    pub(crate) behind: bool,
    /// Whether the bucket has been verified to belong to this cluster.
    pub(crate) bucket_checked: bool,
    /// The earliest time for the next periodic poll of the bucket.
    pub(crate) next_bucket_poll: Instant,
    /// The time until which a node backs off after a bucket failure.
    pub(crate) bucket_retry_at: Instant,
    /// The time when this process last wrote its join request.
    pub(crate) join_requested_at: Option<Instant>,
    /// The time when this node last renewed its lease. Used only in a single-node cluster.
    pub(crate) lease_renewed_at: Option<Instant>,
    /// The value of [`TableStore::recorded_losses`] at the last adoption of the pending losses.
    pub(crate) adopted_losses: Option<u64>,
    /// The last observed state of the lease, while this process waits to replace the node of a
    /// single-node cluster.
    pub(crate) lease_watch: Option<LeaseWatch>,
    /// Number of probes sent to controller candidates with a lower ID. Used to rotate through the
    /// candidates.
    pub(crate) controller_probes: usize,
    /// How far this node's clock is ahead of the median clock, as last reported by the controller,
    /// in milliseconds.
    pub(crate) clock_offset_ms: i64,
    pub(crate) guard: TableGuard,
    /// The last node that turned out to run an incompatible build, and the cause.
    pub(crate) incompatible_peer: Option<String>,
}

impl State {
    /// Creates the initial state from the saved checkpoints.
    pub(crate) fn new(now: Instant, checkpoints: Checkpoints) -> Self {
        Self {
            table: None,
            deltas: Deltas::default(),
            controller: 0,
            reports: None,
            oldest: HashMap::new(),
            confirmation: None,
            checkpoints,
            wants_checkpoints: false,
            failures: BTreeMap::new(),
            stopped_workers: BTreeSet::new(),
            alone: false,
            serving_reports: BTreeMap::new(),
            replaced_at: None,
            behind: false,
            bucket_checked: false,
            next_bucket_poll: now,
            bucket_retry_at: now,
            join_requested_at: None,
            lease_renewed_at: None,
            adopted_losses: None,
            lease_watch: None,
            controller_probes: 0,
            incompatible_peer: None,
            guard: TableGuard::default(),
            clock_offset_ms: 0,
        }
    }
}

/// The membership phase of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The process has not joined yet. The fields are the reason and the suggested fix.
    Waiting(String, String),
    /// The process is a member of the cluster.
    Joined,
    /// The process is no longer a member.
    Ended(ClusterError),
}

impl Member {
    /// Joins the cluster and runs the membership protocol. Returns the reason when membership ends.
    pub(crate) async fn run_membership(&self) -> ClusterError {
        if let Err(ended) = self.rejoin().await {
            return ended;
        }
        let report = async {
            let mut round = rounds();
            loop {
                tokio::select! {
                    biased;
                    _ = round.tick() => {}
                    () = self.pool.behind.notified() => {}
                }
                if let Err(ended) = self.report_round().await {
                    return ended;
                }
                sleep(MIN_REPORT_GAP).await;
            }
        };
        // Run bucket operations concurrently with the reports, so that a slow bucket does not delay
        // heartbeats.
        let change = async {
            let mut round = rounds();
            loop {
                round.tick().await;
                // One table change may enable the next.
                for _ in 0..MAX_ROUNDS_PER_TICK {
                    match self.bucket_round().await {
                        Ok(true) => {}
                        Ok(false) => break,
                        Err(ended) => return ended,
                    }
                }
            }
        };
        tokio::select! {
            ended = report => ended,
            ended = change => ended,
            ended = self.write_checkpoints() => ended,
            ended = self.record_checkpoints() => ended,
            ended = self.collect_garbage() => ended,
            ended = self.watch_data_dir() => ended,
            ended = self.watch_bucket_isolation() => ended,
            ended = self.publish_unshipped() => ended,
        }
    }

    /// Waits until the data directory disappears, then returns an error. The process must stop,
    /// because any data written afterward would be lost when it exits.
    async fn watch_data_dir(&self) -> ClusterError {
        let mut round = rounds();
        loop {
            round.tick().await;
            // Leaving the cluster also removes `cluster.json`. Hold the lock so that this is not
            // mistaken for a missing directory.
            let _guard = self.adopting.lock().await;
            if let Some(cause) = self.data_dir.missing_error().await {
                return ClusterError::Refused(cause);
            }
        }
    }

    /// Rejoins the cluster after a restart. Checks with other nodes whether this node is still a
    /// member, but does not wait for unreachable ones.
    async fn rejoin(&self) -> Result<(), ClusterError> {
        let Some(table) = self.table() else { return Ok(()) };
        self.check_for_copy().await?;
        self.record_rollback(&table).await?;
        self.report_round().await?;
        if table.nodes.len() == 1
            && let Ok(done) = timeout(STARTUP_BUCKET_TIMEOUT, self.bucket_round()).await
        {
            done?;
        }
        self.announce();
        Ok(())
    }

    /// Returns the newest table that this process knows.
    pub(crate) fn table(&self) -> Option<Arc<Table>> {
        self.state.lock().table.clone()
    }

    /// Returns this process's node ID in `table`.
    pub(crate) fn number(&self, table: &Table) -> Option<u64> {
        table.node_of(&self.info.data_dir_id).map(|node| node.number)
    }

    /// Returns how messages refer to this node.
    pub(crate) fn label(&self) -> String {
        match self.table().and_then(|table| self.number(&table)) {
            Some(number) => node_label(number, &self.info.name),
            None => format!("the process at {}", self.info.address),
        }
    }

    pub(crate) fn is_ingester(&self) -> bool {
        self.info.roles.contains(INGESTER)
    }

    /// Builds this process's current report.
    pub(crate) fn report(&self, table: &Table) -> Report {
        let replica_report = match self.replica_report.get() {
            Some(replica_report) => Some(replica_report()),
            None if self.is_ingester() => None,
            None => Some(ReplicaReport::default()),
        };
        let node = self.number(table).unwrap_or(0);
        let checkpoint_ms = self.state.lock().checkpoints.get(&node).copied().unwrap_or(0);
        let (info, process) = (self.info.clone(), self.process.clone());
        let problems = self.problems();
        Report {
            info,
            process,
            node,
            version: table.version,
            replica_report,
            checkpoint_ms,
            problems,
            clock_offset_ms: 0,
        }
    }

    /// Returns a problem that makes this process unable to serve requests, although it has joined.
    pub(crate) fn blocking_problem(&self) -> Option<ClusterProblem> {
        // A confirmed node is in contact with a compatible one, so it is the other node that fails.
        let peer =
            self.state.lock().incompatible_peer.clone().filter(|_| !self.pool.is_confirmed());
        let incompatible = peer.map(|summary| {
            problem(summary, "this node cannot store or query samples", "finish the upgrade")
        });
        incompatible
            .or_else(|| self.isolation_problem())
            .or_else(|| self.bucket_isolation_problem())
    }

    /// Returns why this node is not ready although it has joined.
    pub(crate) fn not_ready_reason(&self) -> Option<String> {
        let is_restoring = self.table().is_some_and(|table| {
            table.node_of(&self.info.data_dir_id).is_some_and(|node| node.restoring)
        });
        let restoring = is_restoring.then(|| {
            "this node has replaced a lost node, and some samples are not fully replicated or \
             shipped yet; do not restart any other node until then"
                .to_owned()
        });
        let reason = self.blocking_problem().map(|problem| problem.summary).or(restoring);
        reason.or_else(|| self.role_not_ready.get().and_then(|not_ready| not_ready()))
    }

    /// Returns this process's current problems, excluding problems with cluster membership.
    pub(crate) fn problems(&self) -> Vec<ClusterProblem> {
        let mut all = self.problems.get().map(|problems| problems()).unwrap_or_default();
        all.splice(..0, self.blocking_problem().into_iter().chain(self.missing_table_problem()));
        all.extend(self.link_problems());
        let mut all = group_problems(all);
        all.truncate(MAX_PROBLEMS);
        all
    }

    /// Adopts `new` if it is newer than the current table. The table is saved to the data directory
    /// before it takes effect.
    ///
    /// # Errors
    /// Fails if the table belongs to another cluster, has a format that this node does not allow,
    /// or no longer lists this ingester.
    pub(crate) async fn adopt(&self, new: Table) -> Result<(), ClusterError> {
        let _guard = self.adopting.lock().await;
        check_max_format(&new, self.info.format).map_err(ClusterError::Refused)?;
        let old = self.table();
        let own = |table: &Table| table.node_of(&self.info.data_dir_id).cloned();
        if let Some(old) = &old {
            if old.cluster != new.cluster {
                return Err(self.cluster_mismatch_error(old, &new));
            }
            if old.version >= new.version {
                return Ok(());
            }
            let previous = own(old).filter(|_| self.is_ingester() && own(&new).is_none());
            if let Some(previous) = previous {
                return Err(self.removal_error(old, &new, previous.number).await);
            }
        }
        if own(&new).is_some()
            && let Err(error) = self.data_dir.save_promptly(Some(&new)).await
        {
            // The failure is not fatal: the node fetches the table again after a restart.
            tracing::warn!(%error, "failed to save the cluster table to the data directory");
        }
        self.follow(new);
        Ok(())
    }

    /// Records in the data directory whether the ingester's directory may hold replicas.
    pub(crate) async fn set_has_replicas(&self, has_replicas: bool) {
        let _adopting = self.adopting.lock().await;
        if matches!(*self.phase.borrow(), Phase::Ended(_)) {
            // A node that has left must not write its identity again.
            return;
        }
        let table = self.table();
        if let Err(error) = self.data_dir.set_has_replicas(has_replicas, table.as_deref()).await {
            tracing::warn!(%error, "failed to record the ingester's directory in cluster.json");
        }
    }

    /// Returns the reason why this process is no longer in the table: it was drained or forgotten.
    async fn removal_error(&self, old: &Table, new: &Table, number: u64) -> ClusterError {
        let left = old.node(number).is_some_and(|node| node.leaving);
        if left && !old.hosted().contains_key(&number) {
            if let Err(error) = self.data_dir.leave().await {
                tracing::warn!(%error, "failed to record the drain in the data directory");
            }
            return ClusterError::Left(number);
        }
        ClusterError::Refused(format!(
            "{} was removed from the cluster (table version {} or earlier). Other \
             nodes now host its partitions, and queries no longer read its unshipped samples. \
             To join as a new node, start with an empty data directory",
            node_label(number, &self.info.name),
            new.version
        ))
    }

    pub(crate) fn cluster_mismatch_error(&self, own: &Table, other: &Table) -> ClusterError {
        ClusterError::Refused(format!(
            "the data directory belongs to cluster {}, but the bucket belongs to cluster {}: use \
             a bucket and a data directory of the same cluster",
            own.cluster, other.cluster
        ))
    }

    /// Makes `table` the current table, activates its format and publishes its topology.
    pub(crate) fn follow(&self, table: Table) {
        debug_assert!(
            self.table().is_none_or(|current| current.version < table.version),
            "T-2: the process goes back to version {}",
            table.version
        );
        format::activate(table.format);
        self.pool.credentials().set_secret(&table.secret);
        let own = self.number(&table).map(|number| (number, &self.info.address));
        self.topology.send_replace(Arc::new(Topology::of(&table, own)));
        let known =
            |address: &Address| table.nodes.iter().any(|node| node.info.address == *address);
        self.pool.retain_channels(|address| self.pool.is_own(address) || known(address));
        tracing::info!(
            version = table.version,
            format = table.format,
            nodes = table.nodes.len(),
            "applied cluster table"
        );
        let (table, mut state) = (Arc::new(table), self.state.lock());
        if let Some(old) = state.table.replace(Arc::clone(&table)) {
            state.deltas.push(&old, &table);
        }
    }

    /// Returns whether the process is still waiting to join.
    pub(crate) fn is_waiting(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Waiting(..))
    }

    /// Moves to the `Joined` phase if the current table lists this process.
    pub(crate) fn announce(&self) {
        let Some(number) = self.table().and_then(|table| self.number(&table)) else { return };
        let joined = self.phase.send_if_modified(|phase| {
            let waited = matches!(phase, Phase::Waiting(..));
            if waited {
                *phase = Phase::Joined;
            }
            waited
        });
        if joined {
            tracing::info!(node = number, name = self.info.name, address = %self.info.address, "joined the cluster");
        }
    }

    /// Records that a bucket error prevents the process from joining.
    pub(crate) fn wait_for_bucket(&self, error: &Error) {
        let remedy = "check that the bucket exists and that its credentials allow reads and writes";
        self.wait_for(format!("failed to access the bucket: {error}"), remedy.to_owned());
    }

    /// Records why the process cannot join yet, and logs the reason at a limited rate.
    pub(crate) fn wait_for(&self, reason: String, remedy: String) {
        let waits = self.phase.send_if_modified(|phase| match phase {
            Phase::Waiting(known, last_remedy) => {
                known.clone_from(&reason);
                *last_remedy = remedy;
                true
            }
            _ => false,
        });
        if waits && self.log.pass(self.clock.monotonic()).is_some() {
            tracing::warn!("not in the cluster yet: {reason}");
        }
    }

    /// Updates the newest table in the bucket, retrying on concurrent updates. `change` returns
    /// whether it modified the table.
    ///
    /// # Errors
    /// Returns errors from `change` and from the bucket, and `Conflict` after too many retries.
    pub(crate) async fn change(
        &self,
        change: impl Fn(&mut Table) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        for _ in 0..MAX_UPDATE_ATTEMPTS {
            let newest = self.store.newest().await?;
            let missing = || Error::new(ErrorKind::Unavailable, "the bucket has no cluster table");
            let mut table = newest.ok_or_else(missing)?;
            check_max_format(&table, self.info.format)
                .map_err(|e| Error::new(UNSUPPORTED_FORMAT, e))?;
            let previous = cfg!(debug_assertions).then(|| Box::new(table.clone()));
            if !change(&mut table)? {
                return Ok(());
            }
            table.version += 1;
            if let Some(previous) = previous {
                assert_successor(&previous, &table);
            }
            if self.store.publish(&table).await? {
                self.state.lock().behind = true;
                return Ok(());
            }
        }
        let text = format!(
            "failed to update the cluster table: {MAX_UPDATE_ATTEMPTS} attempts conflicted with other \
             updates"
        );
        Err(Error::new(ErrorKind::Conflict, text))
    }
}

/// Generates a new ULID.
pub(crate) fn new_id(clock: &dyn Clock) -> String {
    let now = u64::try_from(clock.now_ms()).unwrap_or(0);
    Ulid::from_parts(now, u128::from_le_bytes(random_bytes())).to_string()
}

fn rounds() -> Interval {
    let mut rounds = interval(REPORT_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    rounds
}

/// Returns the delay before the next periodic poll of the bucket.
pub(crate) fn bucket_poll_delay() -> Duration {
    // Add jitter, so that nodes do not poll at the same time.
    Duration::from_secs(5) + Duration::from_secs(10).mul_f64(random_fraction())
}
