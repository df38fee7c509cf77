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

mod active_counts;
mod activity;
mod append;
mod apply;
mod buffer;
mod bulk_read;
mod cardinality;
mod chunk;
mod codec;
mod config;
mod cut;
mod cut_read;
mod decoded_batches;
mod dictionary;
mod digest;
mod disk_use;
mod entry;
mod error;
mod exemplars;
mod file;
mod footprint;
mod group_commit;
mod group_counts;
mod group_limit;
mod ha_dedup;
mod hash_counts;
mod hash_index;
mod index;
mod kind;
mod label_lookup;
mod label_sets;
mod memory_admission;
mod metrics;
mod moved_series;
mod outcome;
mod page_activity;
mod partition;
mod partition_activity;
mod partition_memory;
mod pending_proposals;
mod postings;
mod prefetch;
mod read;
mod recode;
mod replay;
mod rule_reserve;
mod seal;
mod sealed;
mod sealing;
mod select;
mod sequencer;
mod series;
mod series_map;
mod shared_labels;
mod skipped;
mod state;
mod stats;
mod sweep;
mod task;
mod tenant;
#[cfg(test)]
mod tests;
mod windows;

pub use append::AppendContext;
pub use config::{AppendLimits, HeadConfig};
pub use cut::{Cut, CutKey, ReleasedCuts, ShippedCut};
pub use cut_read::{CutRead, CutSeries};
pub use digest::SealDigest;
pub use disk_use::DiskUse;
pub use error::{HeadError, Result};
pub use group_limit::{GroupLimits, GroupSetting};
pub use ha_dedup::{ShippedQuery, ShippedSamples};
pub use label_sets::LabelSets;
pub use memory_admission::{MemoryGrant, SeriesMemory, SeriesOrigin};
pub use metrics::Metrics;
pub use moved_series::{MovedSeries, MovedSeriesReader};
pub use outcome::{AppendOutcome, Refusal, RefusalReason};
pub use partition::Partition;
pub use read::{FamilyMetadata, HeadResult, SeriesExemplars};
pub use select::{HeadRead, Selection};
pub use stats::{PartitionStats, TenantStats};
pub use windows::NOT_IN_CATALOG;
