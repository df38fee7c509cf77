//! The ruler: keeps a task for each group that is its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::{Mutex, RwLock};
use prometheus::Registry;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use varve_api::{Backfilled, Querier, Writer};
use varve_bucket::{Bucket, ObjectPath};
use varve_cluster::{Address, Pool};
use varve_model::{TenantId, TimeRange};
use varve_runtime::{Clock, RateLimitedLog, ShutdownToken};
use varve_wire::v1::ClusterProblem;

use crate::alerts::Alerts;
use crate::evaluate::Storage;
use crate::group::{Running, Shared};
use crate::metrics::Metrics;
use crate::notify::Notifier;
use crate::owner::{AskMembers, Members};
use crate::rules::{Group, GroupKey, Stored};
use crate::senders::Watch;
use crate::wanted::Known;
use crate::{Config, pushed};

/// How often files, other rulers and values of labels are looked at.
const ROUND: Duration = Duration::from_secs(5);

/// What a ruler is given from outside.
pub struct Deps {
    /// Evaluates expressions.
    pub querier: Arc<dyn Querier>,
    /// Takes results.
    pub writer: Arc<dyn Writer>,
    /// Keeps uploaded rules, and alerts.
    pub bucket: Bucket,
    /// Says which rulers there are.
    pub members: Arc<dyn Fn() -> Members + Send + Sync>,
    /// The way to them.
    pub pool: Arc<Pool>,
    /// Tells the time.
    pub clock: Arc<dyn Clock>,
    /// The address of this process in alerts, unless one is set.
    pub external_url: String,
    /// Where metrics go.
    pub registry: Registry,
}

/// Why a ruler cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its metrics are registered already.
    #[error(transparent)]
    Metrics(#[from] prometheus::Error),
    /// A setting that cannot be used.
    #[error("{0}")]
    Config(String),
}

/// Evaluates rules. Clones are the same one.
#[derive(Clone)]
pub struct Ruler(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) config: Config,
    pub(crate) shared: Arc<Shared>,
    pub(crate) members: AskMembers,
    pub(crate) pool: Arc<Pool>,
    /// The groups that are evaluated here.
    tasks: Mutex<BTreeMap<GroupKey, Task>>,
    known: tokio::sync::Mutex<Known>,
    /// What is wrong with rules, so that they are not in force as they are written.
    pub(crate) unreadable: Mutex<Vec<String>>,
    /// What is known of senders, where this ruler watches them.
    pub(crate) watch: tokio::sync::Mutex<Option<Watch>>,
    /// Its alerts by tenant, as they were told last.
    pub(crate) of_senders: Mutex<BTreeMap<String, Alerts>>,
    pub(crate) asked_senders: AtomicI64,
    /// What batch jobs have pushed, where this ruler writes it anew, and when that is due.
    pub(crate) pushes: tokio::sync::Mutex<Option<BTreeMap<ObjectPath, pushed::Group>>>,
    pub(crate) pushes_due: AtomicI64,
}

struct Task {
    running: Arc<Running>,
    stop: CancellationToken,
    ended: JoinHandle<()>,
}

/// Makes a ruler; it evaluates nothing before [`Ruler::run`].
///
/// # Errors
/// When a setting cannot be used, or its metrics are registered already.
pub fn start(config: Config, deps: Deps) -> Result<Ruler, StartError> {
    let metrics = Metrics::new(&deps.registry)?;
    let external_url = match config.external_url.as_str() {
        "" => deps.external_url,
        url => url.to_owned(),
    };
    let notifier = Notifier::new(&config, &external_url, &metrics).map_err(StartError::Config)?;
    let shared = Shared {
        storage: Storage { querier: deps.querier, writer: deps.writer },
        bucket: deps.bucket.clone(),
        notifier,
        clock: deps.clock,
        metrics,
        turns: Semaphore::new(config.concurrency),
        failures: RateLimitedLog::new(Duration::from_secs(10)),
        waiting: RwLock::default(),
        external_labels: config.labels().map_err(StartError::Config)?,
        external_url,
        resend_delay: config.resend_delay.as_ms(),
        catch_up: config.catch_up.as_ms(),
    };
    Ok(Ruler(Arc::new(Inner {
        config,
        shared: Arc::new(shared),
        members: deps.members,
        pool: deps.pool,
        tasks: Mutex::default(),
        known: tokio::sync::Mutex::new(Known::new(Stored::new(deps.bucket))),
        unreadable: Mutex::default(),
        watch: tokio::sync::Mutex::default(),
        of_senders: Mutex::default(),
        asked_senders: AtomicI64::new(i64::MIN),
        pushes: tokio::sync::Mutex::default(),
        pushes_due: AtomicI64::new(i64::MIN),
    })))
}

impl Ruler {
    /// What keeps rules from being evaluated, or their alerts from being heard of, and what is wrong
    /// with senders.
    pub fn problems(&self) -> Vec<ClusterProblem> {
        let problem = |what, hurts: &str, remedy: &str| ClusterProblem {
            what,
            hurts: hurts.to_owned(),
            remedy: remedy.to_owned(),
        };
        let unheard = self.0.shared.notifier.failing().into_iter().map(|(address, why)| {
            let what = format!("{address} does not take alerts: {why}");
            let remedy = "see that it runs, and that ruler.alerting names it";
            problem(what, "whoever waits for alerts by it", remedy)
        });
        let unreadable = self.0.unreadable.lock().clone().into_iter().map(|what| {
            let hurts = "whoever waits for what these rules find; what was in force stays so";
            problem(what, hurts, "mend it: it is read again by itself")
        });
        unheard.chain(unreadable).chain(self.sender_problems()).collect()
    }

    /// Evaluates the groups that are its own, until shutdown. What is under way then is
    /// finished, and its state saved.
    pub async fn run(&self, token: ShutdownToken) {
        let round = async || {
            self.look_at_senders().await;
            self.repeat_pushes().await;
            self.0.round().await;
        };
        while token.token().run_until_cancelled(round()).await.is_some() {
            if token.token().run_until_cancelled(tokio::time::sleep(ROUND)).await.is_none() {
                break;
            }
        }
        let tasks = std::mem::take(&mut *self.0.tasks.lock());
        tasks.values().for_each(|task| task.stop.cancel());
        for task in tasks.into_values() {
            let _ = task.ended.await;
        }
    }
}

impl Inner {
    /// The addresses of the other rulers.
    pub(crate) fn others(&self) -> Vec<Address> {
        (self.members)().others().cloned().collect()
    }

    /// The groups of a tenant that are evaluated here.
    pub(crate) fn groups_of(&self, tenant: &TenantId) -> Vec<Arc<Running>> {
        let tasks = self.tasks.lock();
        let own = tasks.iter().filter(|(key, _)| key.tenant == *tenant);
        own.map(|(_, task)| Arc::clone(&task.running)).collect()
    }

    /// Reads uploaded rules anew, and has them in force.
    pub(crate) async fn reload(&self) {
        self.known.lock().await.expire();
        self.round().await;
    }

    /// Evaluates groups of a tenant, those of some names or all, over a range in the past.
    pub(crate) async fn backfill(
        &self,
        tenant: &TenantId,
        names: &[String],
        range: TimeRange,
    ) -> Backfilled {
        let wanted = self.wanted(&mut *self.known.lock().await).await;
        let is_meant = |key: &GroupKey| {
            key.tenant == *tenant && (names.is_empty() || names.contains(&key.name))
        };
        let meant = wanted.into_iter().filter(|(key, _)| is_meant(key));
        let running = meant.map(|(_, group)| Running::new(Arc::clone(&self.shared), group));
        let done = running.map(|group| async move { group.backfill(range).await });
        let mut all = Backfilled::default();
        for done in join_all(done).await {
            all.evaluations += done.evaluations;
            all.failures.extend(done.failures);
            all.alerts.extend(done.alerts);
        }
        all
    }

    /// Looks at what there is to evaluate, and has tasks do so.
    async fn round(&self) {
        let mut known = self.known.lock().await;
        let wanted = self.wanted(&mut known).await;
        let members = (self.members)();
        let mut ended = Vec::new();
        {
            let mut tasks = self.tasks.lock();
            let is_own = |key: &GroupKey| wanted.contains_key(key) && members.owns(&key.text());
            let left: Vec<GroupKey> = tasks.keys().filter(|key| !is_own(key)).cloned().collect();
            for key in left {
                let task = tasks.remove(&key);
                ended.extend(task.map(|task| (task, !wanted.contains_key(&key))));
            }
            for (key, group) in wanted.into_iter().filter(|(key, _)| members.owns(&key.text())) {
                match tasks.get(&key) {
                    Some(task) if Arc::ptr_eq(&task.running.group(), &group) => {}
                    Some(task) => task.running.replace(group),
                    None => drop(tasks.insert(key, Task::new(&self.shared, group))),
                }
            }
            self.shared.metrics.groups.set(tasks.len() as i64);
        }
        for (task, is_gone) in ended {
            task.stop.cancel();
            let _ = task.ended.await;
            if is_gone {
                task.running.end().await;
            }
        }
    }
}

impl Task {
    fn new(shared: &Arc<Shared>, group: Arc<Group>) -> Self {
        let running = Arc::new(Running::new(Arc::clone(shared), group));
        let stop = CancellationToken::new();
        let (works, until) = (Arc::clone(&running), stop.clone());
        let ended = tokio::spawn(async move { works.run_until(until).await });
        Self { running, stop, ended }
    }
}
