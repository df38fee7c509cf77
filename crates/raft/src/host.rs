//! The replicas of one node, and the single timer that drives all of them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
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
use crate::liveness::{Action, ELECTION_TICKS, IDLE_TICKS, NodeState};
use crate::member::Member;
use crate::peer_watch::PeerWatches;
use crate::{DiskHealth, Group, GroupConfig, Impairment, Metrics, PeerWatch, Transport, instance};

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
    /// Whether [`Host::run`] has returned.
    pub(crate) has_left: AtomicBool,
}

/// The Raft replicas that share one WAL.
pub struct Host {
    context: Arc<Context>,
    wal: Arc<SegmentLog>,
    members: Mutex<Vec<Weak<Member>>>,
    disk: Mutex<DiskMonitor>,
    peers: Mutex<PeerWatches>,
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
            has_left: AtomicBool::new(false),
        };
        let (members, disk, peers) = Default::default();
        Self { context: Arc::new(context), wal, members, disk, peers }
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
        varve_runtime::spawn(instance::run(Arc::clone(&member), receiver, stop.clone()));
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

    /// Returns a watch for a new beacon stream from another node.
    pub fn watch_peer(&self) -> PeerWatch {
        self.peers.lock().add()
    }

    /// Sends beacons, and starts elections and leadership transfers, until `leave` is canceled.
    ///
    /// On return, no replica of this host is or becomes a leader, and pending appends fail. Without
    /// timers, a leader would never notice that its followers are gone.
    ///
    /// `impairment` is called five times per election timeout. It reports the node's faults other
    /// than a slow or stalled disk, which the host detects itself.
    pub async fn run(&self, leave: &CancellationToken, mut impairment: impl FnMut() -> Impairment) {
        let (mut node, mut alert_ticks) = (NodeState::default(), 0);
        while leave.run_until_cancelled(sleep(self.context.tick)).await.is_some() {
            let (disk_impairment, sync_time, disk) = {
                let mut disk = self.disk.lock();
                disk.sample(self.wal.current_write(), self.context.tick);
                (disk.impairment(), disk.expected_latency(), disk.health())
            };
            let impairment = impairment().max(disk_impairment);
            alert_ticks = match self.peers.lock().tick() || impairment != node.impairment {
                true => ELECTION_TICKS,
                false => u32::saturating_sub(alert_ticks, 1),
            };
            node = NodeState {
                clock: node.clock.wrapping_add(1),
                is_alert: alert_ticks > 0,
                impairment,
                sync_ticks: self.ticks(sync_time),
            };
            self.tick_replicas(node, disk.is_stalled());
            self.context.metrics.pending_write_seconds.set(disk.pending.as_secs_f64());
            self.context.metrics.disk_slow.set(disk.slow.is_some().into());
        }
        self.context.has_left.store(true, Ordering::SeqCst);
        let members = self.members.lock().clone();
        members.iter().filter_map(Weak::upgrade).for_each(|member| member.update(|_| ()));
    }

    /// Converts a time to a number of ticks.
    fn ticks(&self, time: Duration) -> u32 {
        u32::try_from(time.as_nanos() / self.context.tick.as_nanos()).unwrap_or(u32::MAX)
    }

    fn tick_replicas(&self, node: NodeState, is_stalled: bool) {
        let Context { metrics, transport, .. } = &*self.context;
        let includes_idle = node.is_alert || node.clock.is_multiple_of(IDLE_TICKS);
        let heartbeat_ticks = self.ticks(LEASE_RENEWAL_INTERVAL).max(1);
        let (mut beacons, mut led, mut leaderless, mut lag) = (Vec::new(), 0, 0, 0);
        self.members.lock().retain(|member| {
            let Some(member) = member.upgrade() else { return false };
            if !includes_idle && member.is_idle.load(Ordering::Relaxed) {
                return true;
            }
            if member.stopped.is_cancelled() {
                return false;
            }
            // A replica that cannot write stays silent, so that its leader sends it no entries.
            let can_write = member.raft.lock().is_some() && !is_stalled;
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
        // The silence of a stalled node wakes the idle groups on the other nodes.
        if !is_stalled {
            transport.announce(beacons);
        }
        if includes_idle {
            metrics.led_groups.set(led.into());
            metrics.leaderless_groups.set(leaderless.into());
            metrics.replication_lag.set(i64::try_from(lag).unwrap_or(i64::MAX));
        }
    }
}
