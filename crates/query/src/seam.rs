//! The seam between heads and blocks (invariant Q-1), which ensures that no sample is missed while
//! it moves from a head to a block.
//!
//! A head drops samples only after their block is committed. From then on, it returns that commit's
//! catalog version as `released_at`. A reader pins a catalog version V *before* it queries the
//! heads.
//!
//! If every head returns `released_at` ≤ V, all samples that the heads have dropped are in the
//! blocks of V, so heads and blocks together are complete. If a head returns a later version, only
//! the data read from blocks is stale. The reader pins a version of at least `released_at` and
//! reads the blocks again. The heads' responses stay valid, because a block only contains samples
//! that a head once held.
//!
//! Reading a sample twice is harmless, because the merge removes duplicates.

/// The action that a reader must take after the heads have responded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeamAction {
    /// No action: the pinned version's blocks and the heads' responses contain all samples.
    Closed,
    /// Pin at least this version and read the blocks again.
    Repin(u64),
}

/// Compares the pinned version with the highest `released_at` of the heads.
pub fn check(pinned: u64, released_at: u64) -> SeamAction {
    if released_at <= pinned { SeamAction::Closed } else { SeamAction::Repin(released_at) }
}
