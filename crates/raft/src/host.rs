//! The replicas of one node, and the single timer that drives all of them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use varve_runtime::RateLimitedLog;
use varve_wal::SegmentLog;

use crate::config::{LEASE_RENEWAL_INTERVAL, QUEUE_LEN};
use crate::disk_monitor::DiskMonitor;
use crate::liveness::{Action, ELECTION_TICKS, NodeState};
use crate::member::Member;
use crate::{DiskHealth, Group, GroupConfig, Impairment, Metrics, Transport, instance};

/// Minimum interval between log lines about replicas that restart after a WAL error.
const RESTART_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The dependencies that all replicas of a node share.
pub(crate) struct Context {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) metrics: Metrics,
    pub(crate) election_timeout: Duration,
    /// Interval between beacons.
    pub(crate) tick: Duration,
    /// Bytes of each log that are kept after a purge, so that followers can catch up.
    pub(crate) retained: AtomicU64,
    pub(crate) restart_log: RateLimitedLog,
}

/// The Raft replicas that share one WAL.
pub struct Host {
    context: Arc<Context>,
    wal: Arc<SegmentLog>,
    members: Mutex<Vec<Weak<Member>>>,
    disk: Mutex<DiskMonitor>,
}

impl Host {
    /// Creates a host without replicas. Followers start an election after `election_timeout`
    /// without contact from their leader. [`Host::run`] must be running for that to happen.
    pub fn new(
        wal: Arc<SegmentLog>,
        transport: Arc<dyn Transport>,
        election_timeout: Duration,
        metrics: Metrics,
    ) -> Self {
        let context = Context {
            transport,
            metrics,
            election_timeout,
            tick: (election_timeout / ELECTION_TICKS).max(Duration::from_millis(1)),
            retained: AtomicU64::new(0),
            restart_log: RateLimitedLog::new(RESTART_LOG_INTERVAL),
        };
        Self { context: Arc::new(context), wal, members: Mutex::default(), disk: Mutex::default() }
    }

    /// Starts a replica on the WAL's log number `log`. Must be called inside a Tokio runtime.
    pub fn start(&self, config: GroupConfig, log: u32) -> Group {
        let wal = self.wal.replica(log);
        let founds_group = wal.vote().is_none() && config.members.first() == Some(&config.own);
        let (commands, receiver) = mpsc::channel(QUEUE_LEN);
        let member = Arc::new(Member::new(config, wal, Arc::clone(&self.context), commands));
        // A new group has no leader to wait for.
        member.act(founds_group.then_some(Action::Campaign));
        self.members.lock().push(Arc::downgrade(&member));
        let stop = CancellationToken::new();
        tokio::spawn(instance::run(Arc::clone(&member), receiver, stop.clone()));
        Group::new(member, stop)
    }

    /// Sets how many bytes of each log are kept after a purge, so that followers can catch up.
    pub fn set_retained_bytes(&self, bytes: u64) {
        self.context.retained.store(bytes, Ordering::Relaxed);
    }

    /// Returns the condition of the WAL's disk.
    pub fn disk_health(&self) -> DiskHealth {
        self.disk.lock().health()
    }

    /// Sends beacons, and starts elections and leadership transfers. Never returns.
    ///
    /// `impairment` is called five times per election timeout. It reports the node's faults other
    /// than a slow or stalled disk, which the host detects itself.
    pub async fn run(&self, mut impairment: impl FnMut() -> Impairment) {
        loop {
            sleep(self.context.tick).await;
            self.tick(impairment());
        }
    }

    fn tick(&self, impairment: Impairment) {
        let Context { tick, metrics, transport, .. } = &*self.context;
        let ticks = |time: Duration| u32::try_from(time.as_nanos() / tick.as_nanos());
        let (node, disk) = {
            let mut disk = self.disk.lock();
            disk.sample(self.wal.current_write(), *tick);
            let sync_ticks = ticks(disk.expected_latency()).unwrap_or(0);
            (NodeState { impairment: impairment.max(disk.impairment()), sync_ticks }, disk.health())
        };
        let heartbeat_ticks = ticks(LEASE_RENEWAL_INTERVAL).unwrap_or(u32::MAX).max(1);
        let (mut beacons, mut led, mut leaderless, mut lag) = (Vec::new(), 0, 0, 0);
        self.members.lock().retain(|member| {
            let Some(member) = member.upgrade().filter(|m| !m.stopped.is_cancelled()) else {
                return false;
            };
            // A replica that cannot write stays silent, so that its leader sends it no entries.
            let can_write = member.raft.lock().is_some() && !disk.is_stalled();
            let end = member.store.end();
            let action = member.update(|liveness| {
                let action = liveness.tick(node, end, heartbeat_ticks);
                beacons.extend(liveness.beacons().filter(|_| can_write));
                led += u32::from(liveness.status().leader == member.config.own);
                leaderless += u32::from(liveness.status().leader == 0);
                lag = liveness.lag(end).max(lag);
                action
            });
            member.act(action.filter(|_| can_write));
            true
        });
        if !beacons.is_empty() {
            transport.announce(beacons);
        }
        metrics.led_groups.set(led.into());
        metrics.leaderless_groups.set(leaderless.into());
        metrics.replication_lag.set(i64::try_from(lag).unwrap_or(i64::MAX));
        metrics.pending_write_seconds.set(disk.pending.as_secs_f64());
        metrics.disk_slow.set(disk.slow.is_some().into());
    }
}
