//! The codec for columns of native histograms.
//!
//! Histograms are encoded in groups called *frames*, each with at most 4096 histograms and about a
//! million values. A frame starts with its distinct *layouts* (schema, spans and other metadata),
//! the layout of each histogram and the counter reset hints. The sums, the counts, the zero bucket
//! and each other bucket then follow as separate columns over time.
//!
//! Layouts share the columns of their common buckets. When a histogram gains a bucket, its other
//! buckets therefore stay in the same columns.

mod columns;
mod decode;
mod encode;
mod layout;
mod resets;

pub use decode::decode_histograms;
pub use encode::encode_histograms;
pub(crate) use resets::reset_hint;

/// The maximum number of histograms in a frame.
const MAX_FRAME: usize = 4096;
/// The maximum decoded size of a frame, in units of eight bytes (see `layout::cells`). A frame with
/// a single histogram may be larger.
const MAX_CELLS: usize = 1 << 20;

#[cfg(test)]
mod tests;
