//! Replicates the logs of ingest partitions with [openraft].
//!
//! The replicas of a partition form a group. Each node has one [`Host`], and one [`Group`] handle
//! for each replica that it hosts. An entry is on a majority of the group's disks before it is
//! acknowledged, and all replicas apply the same entries in the same order.
//!
//! ```text
//!  head ── append ──▶ Group ──▶ openraft ── Transport ──▶ openraft on the followers
//!    ▲                             │                         │
//!    └──── committed entries ──── WAL                       WAL
//! ```
//!
//! openraft decides who wins an election, what is committed and when a read is safe. This crate
//! connects openraft to the WAL and the network, and decides when elections and leadership
//! transfers start (`liveness.rs`).
//!
//! The membership of a group never changes and no snapshot is ever transferred. A partition that
//! moves or needs repair gets a new group instead (docs/design/replication.md).

mod calls;
mod config;
mod disk_monitor;
mod group;
mod host;
mod instance;
mod liveness;
mod log_store;
mod member;
mod metrics;
mod network;
mod peer_watch;
mod replication;
mod state_machine;
mod subscribe;
#[cfg(test)]
mod tests;
mod traced_entries;
mod types;
mod wire;

pub use config::GroupConfig;
pub use disk_monitor::DiskHealth;
pub use group::Group;
pub use host::Host;
pub use liveness::{Impairment, Status};
pub use metrics::Metrics;
pub use peer_watch::PeerWatch;

use varve_wire::v1::{RaftBeacon, RaftMessage};

/// The connection to the replicas on other nodes. Neither method waits, and both may drop messages.
pub trait Transport: Send + Sync {
    /// Sends a request or response to the replica `message.to`. Messages to one node should arrive
    /// in order, because reordering causes retries.
    fn send(&self, message: RaftMessage);

    /// Sends beacons. They must not wait behind the messages of [`Transport::send`].
    ///
    /// Every call must send a message to each node that shares a group with this node, even if no
    /// beacon is addressed to that node. The message feeds the node's [`PeerWatch`].
    fn announce(&self, beacons: Vec<RaftBeacon>);
}
