//! Snapshots of a bucket, and restores from snapshots and from plain copies
//! (docs/design/catalog.md).
//!
//! A *snapshot* consists of one catalog version per tenant, the blocks of these versions, and the
//! rules and other state objects. A *backup* is a bucket or directory with snapshots, which share
//! their blocks. `docs/formats/backup.md` describes its layout.
//!
//! - [`Backup`] creates, lists, verifies and prunes snapshots.
//! - [`RestorePoint`] is the state that a snapshot or a plain copy of a bucket can restore.
//! - [`Restore`] replaces the contents of a stopped cluster's bucket with that state.
//!
//! The generated test of this crate is in `varve-migrate`, which also restores into a running cluster.

mod backup;
mod blocks;
mod create;
mod deletions;
mod difference;
mod history;
mod intact;
mod lock;
mod losses;
mod origin;
mod prune;
mod restore;
mod restore_point;
mod restore_record;
mod roles;
mod state;
mod transfer;

pub use backup::{Backup, SnapshotInfo};
pub use blocks::{BlockStore, DamagedBlock};
pub use deletions::Undo;
pub use difference::Difference;
pub use prune::{Keep, PruneReport};
pub use restore::{Restore, RestoreReport};
pub use restore_point::RestorePoint;
pub use roles::{BucketUse, Coverage, Expiry, IsPastFn, Roles, TenantState};
pub use transfer::Progress;

/// The result of an operation on a backup.
pub(crate) type Result<T, E = varve_model::Error> = std::result::Result<T, E>;

/// Maximum number of concurrent requests for small objects.
const IN_FLIGHT: usize = 32;
