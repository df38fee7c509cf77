//! Selects the floor objects that no process needs (invariant C-13 in `docs/formats/catalog.md`).
//!
//! The *cutoff* is the newest object that is old enough. The objects before it are deleted, except
//! for the few that a search from the first object reads.

use varve_model::TenantId;

use super::error::Result;
use super::floor::{self, MIN_DELETION_AGE_MS};
use super::tenant::Inner;
use crate::paths::{self, ObjectPath};

/// Number of new floor objects between two collections.
pub(super) const FLOORS_PER_COLLECTION: u64 = 16;

impl Inner {
    /// Returns the paths of the floor objects that can be deleted.
    pub(super) async fn dead_floors(&self, tenant: &TenantId) -> Result<Vec<ObjectPath>> {
        // A new process probes from the number in the hint.
        let hinted = self.read_hint(tenant).await?.floor_sequence;
        let mut sequences = floor::list(&self.bucket, tenant).await?;
        sequences.retain(|sequence| *sequence <= hinted);
        let cutoff = self.find_cutoff(tenant, &sequences).await?;
        sequences.retain(|sequence| *sequence < cutoff && !is_on_search_path(*sequence, cutoff));
        Ok(sequences.into_iter().map(|sequence| paths::floor(tenant, sequence)).collect())
    }

    /// Bisects the ascending `sequences` for the cutoff, whose timestamp proves that all earlier
    /// objects existed at that time. Returns 0 if no object is old enough.
    async fn find_cutoff(&self, tenant: &TenantId, sequences: &[u64]) -> Result<u64> {
        let limit_ms = self.clock.now_ms().saturating_sub(MIN_DELETION_AGE_MS);
        let (mut cutoff, mut rest) = (0, sequences);
        while !rest.is_empty() {
            let middle = rest.len() / 2;
            let found = floor::get(&self.bucket, tenant, rest[middle]).await?;
            if found.is_some_and(|found| found.created_ms <= limit_ms) {
                (cutoff, rest) = (rest[middle], &rest[middle + 1..]);
            } else {
                rest = &rest[..middle];
            }
        }
        Ok(cutoff)
    }
}

/// Returns whether a search from the first object may read `sequence`, which is below `cutoff`, on
/// its way to any object from `cutoff` on.
///
/// In terms of sequence numbers plus one, the search reads the powers of two, and then determines
/// the bits of its result from the highest to the lowest.
fn is_on_search_path(sequence: u64, cutoff: u64) -> bool {
    let (position, target) = (sequence + 1, cutoff.saturating_add(1));
    let open_bits = position.trailing_zeros();
    position.is_power_of_two() || (position >> open_bits) == (target >> open_bits)
}
