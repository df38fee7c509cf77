//! Seals persist a partition's data as immutable files and a manifest.
//!
//! A seal writes the chunks and series that no earlier seal wrote. It then replaces the manifest,
//! which lists all live files, and purges the WAL.
//!
//! Replacing the manifest is the commit point. A crash before that point only leaves unreferenced
//! files. After a crash past that point, only the WAL purge has to be repeated.
//! docs/formats/seal.md describes the files.

mod activity;
mod chunks;
mod index_file;
mod job;
pub(crate) mod limiter;
mod load;
mod load_chunks;
mod magic;
mod manifest;
mod names;
mod placement;
mod scrub;
mod series_file;
mod slice;
mod write;

pub(crate) use job::Job;
pub(crate) use load::{LoadedSeal, load};
pub(crate) use placement::Placement;
pub(crate) use write::Sealer;

#[cfg(test)]
pub(crate) use chunks::decode_index as decode_chunk_index;
#[cfg(test)]
pub(crate) use manifest::Manifest;
#[cfg(test)]
pub(crate) use names::wrap;
#[cfg(test)]
pub(crate) use series_file::decode as decode_series;
