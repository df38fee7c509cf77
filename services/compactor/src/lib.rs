//! The compactor, which merges blocks, builds rollups (downsampled blocks), applies retention and
//! deletions, and collects garbage.
//!
//! At every interval, the compactor runs these steps for each tenant:
//!
//! 1. Split the blocks whose samples have begun to expire, and remove the expired blocks.
//! 2. Merge the blocks of each day. `plan` selects the blocks, and `varve_block::compact` merges
//!    them. The same pass builds the rollups that are due for these blocks.
//! 3. Rewrite the blocks that contain deleted samples.
//! 4. Build the remaining rollups, and join old rollups.
//! 5. Merge the raw blocks of old weeks.
//! 6. Delete the objects that no remaining catalog version references.
//!
//! Only the last step deletes objects from the bucket. The other steps take effect through ordinary
//! catalog commits. Any number of compactors may therefore run concurrently: if two changes
//! conflict, only one of them is committed. To avoid such conflicts, the compactors divide the jobs
//! of steps 1 to 5 among themselves (`ownership`).
//!
//! Independently of these runs, `scrub` verifies the checksums of all blocks.

mod agreement;
mod compaction;
mod compactor;
mod config;
mod damage;
mod days;
mod erase;
mod expire;
mod health;
mod label_memory;
mod metrics;
mod ownership;
mod plan;
mod restore;
mod retention;
mod rollups;
mod scratch;
mod scrub;
mod size_limit;
mod stranded;
mod tenant_locks;
mod tenant_run;
mod upload;
mod weeks;

#[cfg(test)]
mod tests;

pub use agreement::{
    PublishedRetention, SkippedDelay, latest_label_rules, latest_max_bucket_size, latest_retention,
    published_retentions, skip_retention_delay,
};
pub use compactor::{CompactionSummary, Compactor, Deps, LostPeriodsFn, ShipFn, StartError, start};
pub use config::Config;
pub use damage::QuarantinedBlock;
pub use health::{Problem, Progress, damage_problems};
pub use ownership::{Membership, MembershipFn};
pub use restore::{Restored, restore_expired};
pub use retention::{LabelRules, Retention, RetentionSource};
