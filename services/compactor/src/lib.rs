//! The compactor, which merges blocks, builds rollups (downsampled blocks), applies retention and
//! deletions, and collects garbage.
//!
//! At every interval, the compactor runs these steps for each tenant:
//!
//! 1. Remove the blocks that are past their retention.
//! 2. Merge the blocks of each day. `plan` selects the blocks, and `varve_block::compact` merges
//!    them.
//! 3. Rewrite the blocks that contain deleted samples.
//! 4. Build rollups.
//! 5. Delete the objects that no remaining catalog version references.
//!
//! Only the last step deletes objects from the bucket. The other steps take effect through ordinary
//! catalog commits. Any number of compactors may therefore run concurrently: if two changes
//! conflict, only one of them is committed. To avoid such conflicts, the compactors divide the jobs
//! of steps 2 to 4 among themselves (`ownership`).

mod agreement;
mod compaction;
mod compactor;
mod config;
mod damage;
mod days;
mod erase;
mod expire;
mod health;
mod metrics;
mod ownership;
mod plan;
mod restore;
mod retention;
mod rollups;
mod scratch;
mod size_limit;
mod stranded;
mod tenant_locks;
mod tenant_run;

#[cfg(test)]
mod tests;

pub use compactor::{CompactionSummary, Compactor, Deps, StartError, start};
pub use config::Config;
pub use health::Problem;
pub use ownership::{Membership, MembershipFn};
pub use restore::{Restored, restore_expired};
pub use retention::{Retention, RetentionSource};
