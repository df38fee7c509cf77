//! What a process knows of its cluster, and how it follows the table.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep, timeout};
use ulid::Ulid;
use varve_model::{Error, ErrorKind};
use varve_runtime::{Clock, RateLimitedLog, random_bytes, random_share};
use varve_wire::v1::ClusterProblem;

use crate::checkpoint::Checkpoints;
use crate::delta::Deltas;
use crate::folder::Folder;
use crate::peers::Peers;
use crate::reports::{Held, Report, Reports};
use crate::succession::Silence;
use crate::table::{INGESTER, NodeInfo};
use crate::{Address, ClusterError, Pool, Table, TableStore, Topology};

/// How often nodes report.
pub(crate) const ROUND: Duration = Duration::from_secs(1);
/// The least time between two reports of a node that hears of newer tables.
const BETWEEN_REPORTS: Duration = Duration::from_millis(20);
/// The most changes that a process makes at once.
const STEPS: usize = 8;
/// How long the only node of a cluster waits at its start for the bucket to say
/// whether another has taken its place.
const BUCKET_PATIENCE: Duration = Duration::from_secs(5);
/// The most problems that a process tells of.
const MAX_PROBLEMS: usize = 100;
/// How often a change of the table is tried when others change it, too.
const ATTEMPTS: usize = 10;

/// Says what an ingester's replicas hold.
type SaysHeld = Box<dyn Fn() -> Held + Send + Sync>;
/// Says what is wrong with a process.
type SaysProblems = Box<dyn Fn() -> Vec<ClusterProblem> + Send + Sync>;

/// A process of a cluster. All that it does is in modules of their own.
pub(crate) struct Member {
    /// What it says of itself.
    pub(crate) info: NodeInfo,
    /// Drawn when it started, a ULID.
    pub(crate) process: String,
    pub(crate) started_ms: i64,
    /// How many partitions a cluster gets that it founds, and replicas of each.
    pub(crate) partitions: (u32, u32),
    pub(crate) folder: Folder,
    pub(crate) store: Arc<dyn TableStore>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) held: OnceLock<SaysHeld>,
    pub(crate) problems: OnceLock<SaysProblems>,
    /// Why the process cannot go on, once that is so.
    pub(crate) failure: OnceLock<String>,
    pub(crate) state: Mutex<State>,
    /// One table is taken over at a time.
    pub(crate) adopting: tokio::sync::Mutex<()>,
    pub(crate) phase: watch::Sender<Phase>,
    pub(crate) topology: watch::Sender<Arc<Topology>>,
    pub(crate) log: RateLimitedLog,
}

/// What changes while it runs.
pub(crate) struct State {
    /// The newest table that it knows.
    pub(crate) table: Option<Arc<Table>>,
    /// Those that lead to it.
    pub(crate) deltas: Deltas,
    /// The node that it reports to; its own number when it is the controller, 0
    /// when it has not looked for one.
    pub(crate) controller: u64,
    /// What others have reported while it was the controller.
    pub(crate) reports: Option<Reports>,
    /// Of the controller and of nodes that are silent: what they have in no block is not
    /// older, in milliseconds since the epoch.
    pub(crate) oldest: HashMap<u64, i64>,
    /// Those that it knows of, its own among them.
    pub(crate) checkpoints: Checkpoints,
    /// Whether it wants to know newer ones of others.
    pub(crate) asks_checkpoints: bool,
    /// Why nodes have stopped that could not go on, as far as they have told.
    pub(crate) failures: BTreeMap<u64, String>,
    /// Whether nobody has answered it in the last round.
    pub(crate) alone: bool,
    /// Whether there is a newer table in the bucket.
    pub(crate) behind: bool,
    /// Whether it is known to which cluster the bucket belongs.
    pub(crate) bucket_checked: bool,
    /// When the bucket is asked again although nobody said that there is news.
    pub(crate) ask_bucket_at: Instant,
    /// Until when a node leaves a bucket alone that has failed.
    pub(crate) bucket_away_until: Instant,
    /// In a cluster of one: its last sign, and the silence of the one before it.
    pub(crate) signed: Option<Instant>,
    pub(crate) silence: Option<Silence>,
    /// Turns of looking for another controller.
    pub(crate) looked: usize,
}

impl State {
    /// Of a process that knows nothing yet but checkpoints.
    pub(crate) fn new(now: Instant, checkpoints: Checkpoints) -> Self {
        Self {
            table: None,
            deltas: Deltas::default(),
            controller: 0,
            reports: None,
            oldest: HashMap::new(),
            checkpoints,
            asks_checkpoints: false,
            failures: BTreeMap::new(),
            alone: false,
            behind: false,
            bucket_checked: false,
            ask_bucket_at: now,
            bucket_away_until: now,
            signed: None,
            silence: None,
            looked: 0,
        }
    }
}

/// How far a process has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Not a node yet; what it waits for, and what helps.
    Waiting(String, String),
    /// A node.
    Joined,
    /// No node any more.
    Ended(ClusterError),
}

impl Member {
    /// Joins the cluster and takes part in it, until it cannot any more.
    pub(crate) async fn take_part(&self) -> ClusterError {
        if let Err(ended) = self.begin().await {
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
                sleep(BETWEEN_REPORTS).await;
            }
        };
        // For itself, because the bucket may take its time.
        let change = async {
            let mut round = rounds();
            loop {
                round.tick().await;
                // One change may be the condition of the next.
                for _ in 0..STEPS {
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
            ended = self.watch_folder() => ended,
        }
    }

    /// Returns when the data folder is gone: what comes into it from then on is lost with
    /// the process.
    async fn watch_folder(&self) -> ClusterError {
        let mut round = rounds();
        loop {
            round.tick().await;
            // Who leaves the cluster removes the file.
            let _one = self.adopting.lock().await;
            if let Some(why) = self.folder.loss().await {
                return ClusterError::Refused(why);
            }
        }
    }

    /// Makes a process that was a node before one again. Others are asked first
    /// whether it still is, but not waited for.
    async fn begin(&self) -> Result<(), ClusterError> {
        let Some(table) = self.table() else { return Ok(()) };
        self.check_for_copy().await?;
        self.report_round().await?;
        if table.nodes.len() == 1
            && let Ok(done) = timeout(BUCKET_PATIENCE, self.bucket_round()).await
        {
            done?;
        }
        self.announce();
        Ok(())
    }

    /// The newest table that this process knows.
    pub(crate) fn table(&self) -> Option<Arc<Table>> {
        self.state.lock().table.clone()
    }

    /// The number that a table gives this process.
    pub(crate) fn number(&self, table: &Table) -> Option<u64> {
        table.node_of(&self.info.folder).map(|node| node.number)
    }

    pub(crate) fn is_ingester(&self) -> bool {
        self.info.roles.contains(INGESTER)
    }

    /// What it reports.
    pub(crate) fn report(&self, table: &Table) -> Report {
        let held = match self.held.get() {
            Some(held) => Some(held()),
            None if self.is_ingester() => None,
            None => Some(Held::default()),
        };
        let node = self.number(table).unwrap_or(0);
        let checkpoint_ms = self.state.lock().checkpoints.get(&node).copied().unwrap_or(0);
        let (info, process) = (self.info.clone(), self.process.clone());
        let problems = self.problems();
        Report { info, process, node, version: table.version, held, checkpoint_ms, problems }
    }

    /// What is wrong here beside the cluster itself.
    pub(crate) fn problems(&self) -> Vec<ClusterProblem> {
        let mut all = self.problems.get().map(|problems| problems()).unwrap_or_default();
        all.truncate(MAX_PROBLEMS);
        all
    }

    /// Follows a table from here on, if it is newer than the one in force. The data
    /// folder knows it first.
    ///
    /// # Errors
    /// When this process is no node by it, and was one.
    pub(crate) async fn adopt(&self, new: Table) -> Result<(), ClusterError> {
        let _one = self.adopting.lock().await;
        let old = self.table();
        let own = |table: &Table| table.node_of(&self.info.folder).cloned();
        if let Some(old) = &old {
            if old.cluster != new.cluster {
                return Err(self.of_another_cluster(old, &new));
            }
            if old.version >= new.version {
                return Ok(());
            }
            let was = own(old).filter(|_| self.is_ingester() && own(&new).is_none());
            if let Some(was) = was {
                return Err(self.gone(old, &new, was.number).await);
            }
        }
        if own(&new).is_some()
            && let Err(error) = self.folder.keep(Some(&new)).await
        {
            // It learns the same again after a restart.
            tracing::warn!(%error, "the cluster table cannot be written to the data folder");
        }
        self.follow(new);
        Ok(())
    }

    /// Why this process is no node any more.
    async fn gone(&self, old: &Table, new: &Table, number: u64) -> ClusterError {
        let left = old.node(number).is_some_and(|node| node.leaving);
        if left && !old.hosted().contains_key(&number) {
            if let Err(error) = self.folder.leave().await {
                tracing::warn!(%error, "the data folder still names the cluster that it has left");
            }
            return ClusterError::Left(number);
        }
        ClusterError::Refused(format!(
            "node {number} was given up in a version of the cluster table up to {}: others host its partitions, and what its data folder has not shipped is read no more. To join as a new node, start with another data folder",
            new.version
        ))
    }

    pub(crate) fn of_another_cluster(&self, own: &Table, other: &Table) -> ClusterError {
        ClusterError::Refused(format!(
            "the data folder belongs to cluster {}, and the bucket to cluster {}: start with the bucket of the one or the data folder of the other",
            own.cluster, other.cluster
        ))
    }

    /// Makes a table the one in force.
    pub(crate) fn follow(&self, table: Table) {
        self.pool.credentials().learn(&table.secret);
        let own = self.number(&table).map(|number| (number, &self.info.address));
        self.topology.send_replace(Arc::new(Topology::of(&table, own)));
        let known =
            |address: &Address| table.nodes.iter().any(|node| node.info.address == *address);
        self.pool.keep_only(|address| self.pool.is_own(address) || known(address));
        tracing::info!(version = table.version, nodes = table.nodes.len(), "cluster table");
        let (table, mut state) = (Arc::new(table), self.state.lock());
        if let Some(old) = state.table.replace(Arc::clone(&table)) {
            state.deltas.push(&old, &table);
        }
    }

    /// Says that the process is a node, if it is.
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
            tracing::info!(node = number, address = %self.info.address, "in the cluster");
        }
    }

    /// Notes that the bucket keeps the process from joining.
    pub(crate) fn wait_for_bucket(&self, error: &Error) {
        let remedy = "see that the bucket is there, and that its key may read and write";
        self.wait_for(format!("the bucket: {error}"), remedy.to_owned());
    }

    /// Notes what keeps the process from joining, and logs it now and then.
    pub(crate) fn wait_for(&self, what: String, remedy: String) {
        let waits = self.phase.send_if_modified(|phase| match phase {
            Phase::Waiting(known, helps) => {
                known.clone_from(&what);
                *helps = remedy;
                true
            }
            _ => false,
        });
        if waits && self.log.pass(self.clock.monotonic()).is_some() {
            tracing::warn!("not in the cluster yet: {what}");
        }
    }

    /// Changes the newest table in the bucket, whoever else does so. `change` says
    /// whether there is something to change.
    ///
    /// # Errors
    /// Those of `change` and of the bucket.
    pub(crate) async fn change(
        &self,
        change: impl Fn(&mut Table) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        for _ in 0..ATTEMPTS {
            let newest = self.store.newest().await?;
            let missing = || Error::new(ErrorKind::Unavailable, "the bucket has no cluster table");
            let mut table = newest.ok_or_else(missing)?;
            if !change(&mut table)? {
                return Ok(());
            }
            table.version += 1;
            if self.store.publish(&table).await? {
                self.state.lock().behind = true;
                return Ok(());
            }
        }
        let text = format!("others have changed the cluster table {ATTEMPTS} times meanwhile");
        Err(Error::new(ErrorKind::Conflict, text))
    }
}

/// A new identity, a ULID.
pub(crate) fn new_id(clock: &dyn Clock) -> String {
    let now = u64::try_from(clock.now_ms()).unwrap_or(0);
    Ulid::from_parts(now, u128::from_le_bytes(random_bytes())).to_string()
}

fn rounds() -> Interval {
    let mut rounds = interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    rounds
}

/// For how long nobody asks the bucket without a reason.
pub(crate) fn pause() -> Duration {
    // Not all at the same moment.
    Duration::from_secs(5) + Duration::from_secs(10).mul_f64(random_share())
}
