//! The membership of a group, and the settings of its openraft instance.

use std::time::Duration;

use openraft::{SnapshotPolicy, StepDownPolicy};

/// Timeout for a response from another replica. It includes the time that replica's disk takes.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long openraft accepts writes after the last response from a majority. Reads never rely on
/// this lease.
const LEADER_LEASE: Duration = Duration::from_secs(30);
/// Interval between the heartbeats that renew the lease of an idle leader.
pub(crate) const LEASE_RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of requests and commands queued for one replica.
pub(crate) const QUEUE_LEN: usize = 256;

/// The membership of a replica group.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// The partition number, for log messages.
    pub partition: u32,
    /// ID of the local replica.
    pub own: u64,
    /// IDs of all replicas, at least two. The first is the preferred leader.
    pub members: Vec<u64>,
}

/// Returns the settings of an openraft instance.
///
/// openraft's own timers are disabled, because waking hundreds of idle groups for heartbeats is
/// expensive. Its three durations then act only as call timeouts and as the leader lease.
pub(crate) fn openraft_config() -> openraft::Config {
    let call_timeout_ms = CALL_TIMEOUT.as_secs() * 1000;
    openraft::Config {
        enable_tick: false,
        enable_elect: false,
        heartbeat_interval: call_timeout_ms,
        election_timeout_min: call_timeout_ms + 1,
        election_timeout_max: LEADER_LEASE.as_secs() * 1000,
        enable_pre_vote: Some(true),
        // A restarted leader would campaign without a pre-vote, and depose its healthy successor.
        enable_leader_restore: Some(false),
        removed_leader_step_down: StepDownPolicy::Never,
        // Only `Group::purge` triggers a snapshot, and the log is then purged up to it.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        api_channel_size: Some(QUEUE_LEN as u64),
        ..openraft::Config::default()
    }
}
