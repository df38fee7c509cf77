//! The block format used in object storage: the chunk codec, Parquet schemas and block metadata.
//!
//! A block holds one tenant's data for one time range and one range of series hashes. It is an
//! immutable set of Parquet files plus a `block.json`, described in `docs/formats/block.md`.
//!
//! * [`BlockWriter`] writes a block to a local directory.
//! * [`BlockReader`] queries a block with range reads.
//! * [`merge`] combines the chunks of one series from several sources.
//! * [`compact()`] merges blocks and builds rollups from raw blocks.
//! * [`ha`] decides which samples of HA replicas are stored.

mod batch;
pub mod chunk;
mod chunk_ref;
mod compact;
mod digests;
mod encoded;
mod entry;
mod error;
mod estimate;
mod files;
mod filter;
pub mod ha;
mod json;
pub mod merge;
mod meta;
mod order;
mod provenance;
mod read;
mod rollup;
mod schema;
mod write;

pub use batch::{BatchBuilder, BatchColumns, ChunkBatch, ChunkHeader, IdCursor, SourceId};
pub use chunk_ref::ChunkRef;
pub use compact::{
    CompactError, CompactSpec, CompactTarget, LabelLimits, MAX_OUTPUTS_PER_PASS, MAX_SOURCES,
    compact,
};
pub use digests::Digests;
pub use encoded::{ChunkKind, EncodedChunk, EncodedSeries};
pub use entry::{BlockEntry, FileEntry};
pub use error::{BlockError, Result};
pub use estimate::Estimate;
pub use files::{BlockFiles, LocalFiles};
pub use filter::{FILTER_FILE, FilterMatch, FilterQuery, LabelFilter};
pub use meta::{BLOCK_JSON, BlockCounts, BlockMeta, FileMeta};
pub use order::{SORT_LABELS, block_order};
pub use provenance::Provenance;
pub use read::{BlockReader, Density, ReaderPool, SeriesExemplars, verify};
pub use rollup::{EncodedRollup, EncodedWindows, IntegerSlice};
pub use write::{BlockSpec, BlockWriter, FinishedBlock, Layout, MetadataBatch};
