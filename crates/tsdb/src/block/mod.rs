//! TSDB blocks, as stored by Prometheus, Thanos, Mimir and Cortex.
//!
//! ```text
//! ULID/meta.json       metadata                      meta.rs
//! ULID/index           symbols, series, postings     index.rs
//! ULID/chunks/000001   chunks, in series order       segments.rs
//! ULID/tombstones      deleted intervals             tombstones.rs
//! ```
//!
//! [`BlockReader`] reads the series of a block sequentially, with blocking range reads through
//! [`BlockFiles`]. [`BlockWriter`] writes a block to a local directory. The layouts are specified
//! in docs/formats/tsdb-block.md.

mod error;
mod files;
mod index;
mod meta;
mod read_ahead;
mod reader;
mod segments;
mod tombstones;

mod write;

pub use error::BlockError;
pub use files::{BlockFiles, LocalFiles};
pub use meta::{
    BlockMeta, BlockStats, Compaction, Downsample, META_JSON, ParentBlock, ThanosFile, ThanosMeta,
};
pub use reader::{BlockReader, BlockSeries, SeriesReader};
pub use write::BlockWriter;

/// Name of the index file.
const INDEX: &str = "index";
/// Name of the tombstones file. Blocks in Thanos buckets do not have one.
const TOMBSTONES: &str = "tombstones";

/// Returns the file name of chunk segment `number`, counted from 0.
fn segment(number: u64) -> String {
    format!("chunks/{:06}", number + 1)
}
