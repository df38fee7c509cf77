//! The head stores the recent samples of one partition. It is built by applying the partition's
//! log, which is stored in the write-ahead log (WAL).
//!
//! A *seal* writes in-memory chunks to local files, so that the WAL can be purged. A *cut* selects
//! the samples of a two-hour window that are written to blocks together. The ingester then *ships*
//! the cut: it builds the blocks, uploads them and commits them to the catalog. After a retention
//! period, the head *releases* the shipped samples, which drops them from memory and from its
//! files.
//!
//! A [`Partition`] holds series of several tenants and applies its log in order. The effect of an
//! entry depends only on earlier entries, never on the clock or configuration. docs/formats/seal.md
//! describes the files and log entries.
//!
//! | Module | Contents |
//! |---|---|
//! | `partition` | The public API, and the tasks that propose, apply and replay entries |
//! | `admission` | The leader's checks before a batch enters the log |
//! | `read` | Queries, statistics and the samples of a cut |
//! | `seal` | The files of a seal |
//! | `state` | The replicated state machine |
//! | `activity` | The active series, which each replica counts with its own clock |
//! | `series`, `chunk`, `index` | The data structures of the state |

mod activity;
mod admission;
mod chunk;
mod codec;
mod config;
mod error;
mod index;
mod metrics;
mod outcome;
mod partition;
mod read;
mod seal;
mod series;
mod state;
#[cfg(test)]
mod tests;

pub use admission::{
    AppendContext, GroupLimits, GroupSetting, MemoryGrant, SeriesMemory, SeriesOrigin,
    ShippedQuery, ShippedSamples,
};
pub use config::{AppendLimits, HeadConfig};
pub use error::{HeadError, Result};
pub use metrics::Metrics;
pub use outcome::{AppendOutcome, Refusal, RefusalReason};
pub use partition::Partition;
pub use partition::memory::MovedAwayMemory;
pub use partition::moved_markers::MovedMarkersReader;
pub use partition::moved_series::{MovedSeries, MovedSeriesReader};
pub use read::cut::{CutRead, CutSeries};
pub use read::disk_use::DiskUse;
pub use read::label_sets::LabelSets;
pub use read::select::{HeadRead, Selection};
pub use read::stats::{PartitionStats, TenantStats};
pub use read::{FamilyMetadata, HeadResult, SeriesExemplars};
pub use seal::limiter::SealLimiter;
pub use state::cut::{Cut, CutKey, ReleasedCuts, ShippedCut};
pub use state::digest::SealDigest;
pub use state::windows::NOT_IN_CATALOG;
