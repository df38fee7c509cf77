//! The record of the bucket from which a snapshot was made.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use varve_bucket::BucketAddress;
use varve_model::{Error, ErrorKind};

use crate::{Backup, Result, SnapshotInfo};

/// The bucket of a snapshot. Release 0.3.0 does not record it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) bucket: BucketAddress,
    /// The ID of the first snapshot since the bucket has started or taken over the backup.
    pub(crate) owner_since: String,
    /// The ID of the first snapshot of the history.
    pub(crate) history: String,
    /// The time of the bucket's last restore, in milliseconds since the epoch.
    pub(crate) restored_ms: Option<i64>,
    /// The modification time of each tenant's catalog marker, in milliseconds since the epoch.
    pub(crate) markers: BTreeMap<String, i64>,
}

impl Origin {
    /// Returns whether `snapshot` belongs to this history.
    pub(crate) fn includes(&self, snapshot: &SnapshotInfo) -> bool {
        snapshot.id.to_string() >= self.history
            && snapshot.origin.as_ref().is_none_or(|origin| origin.bucket == self.bucket)
    }

    /// Returns whether the bucket of `other` has taken over the backup after this bucket. The other
    /// bucket is then either a replacement or a clone.
    pub(crate) fn precedes(&self, other: &Self) -> bool {
        self.bucket != other.bucket && self.owner_since < other.owner_since
    }
}

/// Returns the `snapshots` that have an origin, each with its origin.
pub(crate) fn with_origins(
    snapshots: &[SnapshotInfo],
) -> impl DoubleEndedIterator<Item = (&SnapshotInfo, &Origin)> {
    snapshots.iter().filter_map(|snapshot| Some((snapshot, snapshot.origin.as_ref()?)))
}

impl Backup {
    /// Checks that the newest snapshot is the right default for a restore into `target`.
    ///
    /// # Errors
    /// Returns `Conflict` if another bucket has taken over the backup from `target`, because that
    /// bucket may be a clone. Also fails if the backup is unavailable.
    pub async fn check_default_snapshot(&self, target: &BucketAddress) -> Result<()> {
        let snapshots = self.readable_snapshots().await?;
        let own = with_origins(&snapshots).rfind(|(_, origin)| origin.bucket == *target);
        match own.zip(with_origins(&snapshots).next_back()) {
            Some(((own, origin), (newest, other))) if origin.precedes(other) => {
                let text = format!(
                    "the newest snapshot in {} was made from another bucket, {}; pass --snapshot {} to restore the last snapshot of this bucket, or --snapshot {} to restore the other bucket's data",
                    self.url(),
                    other.bucket,
                    own.id,
                    newest.id
                );
                Err(Error::new(ErrorKind::Conflict, text))
            }
            _ => Ok(()),
        }
    }
}
