//! The native histogram column codec. Each layout is stored once, and each bucket is stored as its
//! own column over time.
//!
//! The encoding is a sequence of frames, each with at most 4096 histograms and about a million
//! values. A frame holds a table of [`layout`]s, runs of samples that share a layout, and hints
//! about counter [`resets`]. Columns follow for sums, counts, zero buckets and each bucket. Layouts
//! share the columns of their common buckets, so a histogram that gains a bucket continues its
//! existing columns.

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
/// The maximum decoded size of a frame, in eight-byte [`layout::cells`]. A frame with a single
/// histogram may be larger.
const MAX_CELLS: usize = 1 << 20;

#[cfg(test)]
mod tests;
