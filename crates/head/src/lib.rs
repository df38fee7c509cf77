//! The head stores a partition's recent samples. It applies and replays the WAL, seals chunks to
//! local files, and cuts two-hour windows for shipping as blocks.
//!
//! Shipped samples stay readable for a retention period. The head then *releases* them, which means
//! that it drops them from memory and from its files.
//!
//! A [`Partition`] holds series of several tenants and applies its log in order. The effect of an
//! entry depends only on earlier entries, never on the clock or configuration. docs/formats/seal.md
//! describes the files and log entries.

mod append;
mod buffer;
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
mod ha_dedup;
mod index;
mod kind;
mod label_lookup;
mod label_sets;
mod metrics;
mod outcome;
mod partition;
mod pending_proposals;
mod postings;
mod read;
mod read_ahead;
mod replay;
mod seal;
mod sealed;
mod sealing;
mod select;
mod sequencer;
mod series;
mod series_map;
mod skipped;
mod state;
mod stats;
mod task;
mod tenant;
#[cfg(test)]
mod tests;
mod windows;

pub use config::{AppendLimits, HeadConfig};
pub use cut::{Cut, CutKey};
pub use cut_read::{CutRead, CutSeries};
pub use digest::SealDigest;
pub use disk_use::DiskUse;
pub use error::{HeadError, Result};
pub use label_sets::LabelSets;
pub use metrics::Metrics;
pub use outcome::{AppendOutcome, Refusal, RefusalReason};
pub use partition::Partition;
pub use read::{FamilyMetadata, HeadResult, SeriesExemplars};
pub use select::HeadRead;
pub use stats::{PartitionStats, TenantStats};
