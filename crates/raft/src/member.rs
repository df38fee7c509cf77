//! The state of one local replica, shared by its handle, its tasks and the node's ticker.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use varve_wal::{LogError, Replica};
use varve_wire::v1::RaftMessage;
use varve_wire::v1::raft_message::Content;

use crate::calls::Calls;
use crate::host::Context;
use crate::liveness::{Action, Liveness};
use crate::log_store::LogStore;
use crate::state_machine::Progress;
use crate::types::Raft;
use crate::{GroupConfig, Status};

/// Work for a replica's openraft instance.
pub(crate) enum Command {
    /// Handle a request from another replica.
    Request(RaftMessage),
    Act(Action),
    /// Purge the log up to [`Progress::purgeable`].
    Purge,
}

/// One local replica.
pub(crate) struct Member {
    pub(crate) config: GroupConfig,
    pub(crate) context: Arc<Context>,
    pub(crate) store: LogStore,
    pub(crate) progress: Arc<Progress>,
    pub(crate) calls: Calls,
    /// The openraft instance, while it is running.
    pub(crate) raft: Mutex<Option<Raft>>,
    /// Modified only through [`Member::update`].
    pub(crate) liveness: Mutex<Liveness>,
    pub(crate) status: watch::Sender<Status>,
    /// A copy of [`Liveness::is_idle`], which the ticker reads without locking.
    pub(crate) is_idle: AtomicBool,
    /// IDs of the peers that are up.
    peers_up: watch::Sender<Vec<u64>>,
    commands: mpsc::Sender<Command>,
    /// The WAL error that permanently stopped the replica or its subscriber.
    pub(crate) failure: OnceLock<LogError>,
    /// Canceled once the replica has stopped and no longer writes to its log.
    pub(crate) stopped: CancellationToken,
}

impl Member {
    pub(crate) fn new(
        config: GroupConfig,
        wal: Replica,
        context: Arc<Context>,
        commands: mpsc::Sender<Command>,
    ) -> Self {
        let liveness = Liveness::new(&config, wal.vote().map_or(0, |vote| vote.term));
        Self {
            config,
            context,
            progress: Arc::new(Progress::new(wal.purged())),
            store: LogStore::new(wal),
            calls: Calls::new(),
            raft: Mutex::default(),
            status: watch::Sender::new(liveness.status()),
            liveness: Mutex::new(liveness),
            is_idle: AtomicBool::new(false),
            peers_up: watch::Sender::default(),
            commands,
            failure: OnceLock::new(),
            stopped: CancellationToken::new(),
        }
    }

    /// Modifies the liveness state and publishes the resulting changes.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut Liveness) -> T) -> T {
        let mut liveness = self.liveness.lock();
        let result = change(&mut liveness);
        self.is_idle.store(liveness.is_idle(), Ordering::Relaxed);
        let mut status = liveness.status();
        if status.leader == self.config.own && self.context.has_left.load(Ordering::SeqCst) {
            status.leader = 0;
        }
        if status != *self.status.borrow() {
            self.status.send_replace(status);
        }
        if !liveness.peers_up().eq(self.peers_up.borrow().iter().copied()) {
            self.peers_up.send_replace(liveness.peers_up().collect());
        }
        result
    }

    /// Queues a command, or drops it if the instance is blocked by its disk. Senders repeat every
    /// kind of command until it has taken effect.
    pub(crate) fn submit(&self, command: Command) {
        let _ = self.commands.try_send(command);
    }

    /// Queues an action, if there is one.
    pub(crate) fn act(&self, action: Option<Action>) {
        action.into_iter().for_each(|action| self.submit(Command::Act(action)));
    }

    /// Sends a message to the replica `to`.
    pub(crate) fn send(&self, to: u64, (call, sequence): (u64, u64), content: Content) {
        let (from, content) = (self.config.own, Some(content));
        self.context.transport.send(RaftMessage { to, from, call, sequence, content });
    }

    /// Wakes the group's other replicas by sending beacons now, instead of at the next tick.
    pub(crate) fn announce(&self) {
        let beacons = self.update(|liveness| {
            liveness.unsettle();
            liveness.beacons().collect()
        });
        self.context.transport.announce(beacons);
    }

    /// Waits until `peer` is up, or until it is down if `is_up` is false.
    pub(crate) async fn wait_for_contact(&self, peer: u64, is_up: bool) {
        // Waiting cannot fail, because `self` owns the sender.
        let _ = self.peers_up.subscribe().wait_for(|up| up.contains(&peer) == is_up).await;
    }

    /// Returns the error for requests to a replica that has stopped.
    pub(crate) fn stopped_error(&self) -> LogError {
        let closed = || LogError::Closed { reason: "the replica has stopped".into() };
        self.failure.get().cloned().unwrap_or_else(closed)
    }
}
