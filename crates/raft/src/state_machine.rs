//! openraft's state machine, which only tracks two positions.
//!
//! The real state of a partition is its head, which follows the committed position through
//! `subscribe.rs`. A "snapshot" is the position up to which the head allows the log to be purged.
//! A snapshot has no data and is never sent to another replica.

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use openraft::Membership;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use tokio::sync::watch;
use varve_wal::Position;

use crate::types::{self, LogId, Types};

/// The progress of one replica. It outlives restarts of the openraft instance.
pub(crate) struct Progress {
    /// The last entry known to be committed. It may not be on the local disk yet.
    pub(crate) committed: watch::Sender<Position>,
    /// The last entry that may be purged.
    pub(crate) purgeable: watch::Sender<Position>,
}

impl Progress {
    /// Creates the progress of a log that is purged up to `purged`.
    pub(crate) fn new(purged: Position) -> Self {
        Self { committed: watch::Sender::new(purged), purgeable: watch::Sender::new(purged) }
    }
}

/// Raises the position in `sender` to `position`, unless it is already later.
pub(crate) fn advance(sender: &watch::Sender<Position>, position: Position) {
    sender.send_if_modified(|current| {
        let is_later = position > *current;
        *current = position.max(*current);
        is_later
    });
}

/// The state machine of one openraft instance.
#[derive(Clone)]
pub(crate) struct StateMachine {
    pub(crate) progress: Arc<Progress>,
    /// The last entry that this instance has applied.
    pub(crate) applied: Position,
    pub(crate) membership: StoredMembershipOf<Types>,
}

/// Returns the membership of a group. It comes from the cluster table, so it has no log position.
pub(crate) fn fixed_membership(members: &[u64]) -> StoredMembershipOf<Types> {
    let voters = vec![members.iter().copied().collect()];
    StoredMembershipOf::<Types>::new(None, Membership::new_with_defaults(voters, []))
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = ();
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembershipOf<Types>)> {
        Ok((types::log_id(self.applied), self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied = types::position(Some(entry.log_id));
            advance(&self.progress.committed, self.applied);
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<Types>, (): ()) -> io::Result<()> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "snapshots are never transferred"))
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, ()>>> {
        let snapshot = self.build_snapshot().await?;
        Ok(Some(snapshot).filter(|snapshot| snapshot.meta.last_log_id.is_some()))
    }
}

impl RaftSnapshotBuilder<Types> for StateMachine {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, ()>> {
        let last = self.applied.min(*self.progress.purgeable.borrow());
        let meta = SnapshotMetaOf::<Types> {
            last_log_id: types::log_id(last),
            last_membership: self.membership.clone(),
        };
        Ok(SnapshotOf::<Types, ()> { meta, snapshot: () })
    }
}
