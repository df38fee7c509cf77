//! Opens the WAL at startup, and recovers from a WAL that is corrupt or missing.
//!
//! The WAL holds the votes and the acknowledged entries of all local replicas. Without it, none of
//! them may take part in its group again. If other nodes have their samples, the replicas are marked
//! as damaged and the ingester starts with a new WAL. Otherwise it refuses to start.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use varve_cluster::{Address, ReplicaState, Topology};
use varve_disk::{Disk, read_file, write_file_atomic};
use varve_wal::{LogError, SegmentLog, SegmentLogConfig};

use crate::error::{IngesterError, Result};
use crate::quarantine::{Quarantine, list_if_exists};
use crate::unopened::Unopened;

/// Name of the file that marks a replica whose WAL was lost. It contains the cause.
const WAL_LOST_MARKER: &str = "WAL_LOST";
/// Size limit for reading a marker, in bytes.
const MAX_MARKER_BYTES: u64 = 64 << 10;

/// The ingester's files at startup.
pub(crate) struct Recovery<'a> {
    pub disk: &'a Arc<dyn Disk>,
    pub wal_dir: &'a Path,
    /// Parent of the replicas' directories.
    pub replicas_dir: &'a Path,
    pub quarantine: &'a Quarantine,
    pub topology: &'a Topology,
    pub address: &'a Address,
    /// Whether the ingester's whole directory was deleted or emptied.
    pub was_deleted: bool,
}

impl Recovery<'_> {
    /// Opens the WAL and finds the replicas on disk. This call blocks.
    ///
    /// # Errors
    /// Returns `OnlyReplicaLost` if the WAL is corrupt or missing and held the only copy of some samples.
    /// Fails without changing any data if the WAL has an unsupported format.
    pub(crate) fn run(
        &self,
        config: SegmentLogConfig,
    ) -> Result<(Arc<SegmentLog>, BTreeMap<u64, Unopened>)> {
        let wal = self.open_wal(config)?;
        let mut replicas = BTreeMap::new();
        for number in wal.partitions() {
            let (replica, log) = (u64::from(number), wal.partition(number));
            let group = self.topology.group_of(replica);
            if log.held_bytes() > 0
                || self.disk.stat(&self.replicas_dir.join(replica.to_string())).is_ok()
                || group.is_some_and(|group| group.member_at(self.address) == Some(replica))
            {
                replicas.insert(replica, Unopened::default());
            }
        }
        for replica in self.replica_dirs()? {
            if let Some(cause) = self.marker(replica) {
                replicas.insert(replica, Unopened { damage: Some(cause), failure: None });
            }
        }
        Ok((wal, replicas))
    }

    fn open_wal(&self, config: SegmentLogConfig) -> Result<Arc<SegmentLog>> {
        let open = || SegmentLog::open(Arc::clone(self.disk), self.wal_dir, config.clone());
        let mut replicas = self.replica_dirs()?;
        replicas.retain(|replica| self.marker(*replica).is_none());
        let exists = SegmentLog::exists(&**self.disk, self.wal_dir);
        let exists = exists.map_err(IngesterError::io("list", self.wal_dir))?;
        if self.was_deleted && !exists {
            replicas.extend(self.topology.groups().filter_map(|g| g.member_at(self.address)));
        }
        // A replica's directory is created only after the WAL has its first segment.
        let cause = if exists || replicas.is_empty() {
            match open() {
                Err(error @ LogError::Corrupt { .. }) => error.to_string(),
                opened => return Ok(opened?),
            }
        } else {
            format!("WAL is missing: {} has no WAL files", self.wal_dir.display())
        };
        if replicas.iter().any(|replica| self.may_be_only_copy(*replica)) {
            return Err(IngesterError::OnlyReplicaLost(cause));
        }
        tracing::error!(
            cause,
            "starting with a new WAL; other nodes have the samples of all local replicas"
        );
        // The markers must be durable first, because the new WAL looks like an intact one.
        for replica in replicas {
            let dir = self.replicas_dir.join(replica.to_string());
            let path = dir.join(WAL_LOST_MARKER);
            let written = (self.disk.create_dir_all(&dir))
                .and_then(|()| write_file_atomic(&**self.disk, &path, cause.as_bytes()));
            written.map_err(IngesterError::io("write", &path))?;
        }
        if exists {
            self.quarantine.add(self.wal_dir, "wal")?;
        }
        Ok(open()?)
    }

    /// Returns whether no other node is known to have the replica's unshipped samples.
    fn may_be_only_copy(&self, replica: u64) -> bool {
        let Some(group) = self.topology.group_of(replica) else {
            return self.topology.replica_state(replica) != ReplicaState::Gone;
        };
        !group.has_shipped && group.members.len() == 1
    }

    /// Returns the replicas that have a directory.
    fn replica_dirs(&self) -> Result<Vec<u64>> {
        let names = list_if_exists(&**self.disk, self.replicas_dir);
        let names = names.map_err(IngesterError::io("list", self.replicas_dir))?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Returns why the replica's WAL was lost, if it was.
    fn marker(&self, replica: u64) -> Option<String> {
        let path = self.replicas_dir.join(replica.to_string()).join(WAL_LOST_MARKER);
        self.disk.stat(&path).ok()?;
        let cause = read_file(&**self.disk, &path, MAX_MARKER_BYTES).unwrap_or_default();
        Some(String::from_utf8_lossy(&cause).into_owned())
    }
}
