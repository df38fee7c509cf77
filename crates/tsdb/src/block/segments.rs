//! Reads chunk segment files, which contain the chunks of all series in series order.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::error::{BlockError, Result};
use super::files::BlockFiles;
use super::index::ChunkEntry;
use super::read_ahead::{ReadAhead, verify_checksum};
use super::segment;
use crate::{Chunk, Encoding};

/// The magic number, the format version and three bytes of padding.
pub(super) const HEADER: [u8; 8] = [0x85, 0xbd, 0x40, 0xdd, 1, 0, 0, 0];
/// Maximum number of open segments. Few are needed because series are read in order.
const MAX_OPEN_SEGMENTS: usize = 2;

/// A reader of a block's segments, optimized for access in series order.
pub(super) struct Segments<'a> {
    files: &'a dyn BlockFiles,
    open: BTreeMap<u64, ReadAhead<'a>>,
}

impl<'a> Segments<'a> {
    pub(super) fn new(files: &'a dyn BlockFiles) -> Self {
        Self { files, open: BTreeMap::new() }
    }

    /// Reads the chunk that an index entry refers to.
    pub(super) fn chunk(&mut self, entry: &ChunkEntry) -> Result<Chunk> {
        let (number, at) = (entry.reference >> 32, entry.reference & u64::from(u32::MAX));
        if self.open.len() >= MAX_OPEN_SEGMENTS && !self.open.contains_key(&number) {
            self.open.pop_first();
        }
        let segment = match self.open.entry(number) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(slot) => slot.insert(open(self.files, number)?),
        };
        // The length excludes the encoding byte and the checksum.
        let (bytes, _) = segment.item(at, 1 + 4)?;
        let content = verify_checksum(bytes).and_then(<[u8]>::split_first);
        let Some((&encoding, data)) = content else {
            return Err(segment.corrupt(at, "checksum mismatch in a chunk"));
        };
        let Some(encoding) = Encoding::from_number(encoding.into()) else {
            return Err(segment.corrupt(at, format!("unknown chunk encoding {encoding}")));
        };
        let data = data.to_vec();
        Ok(Chunk { encoding, min_time: entry.min_time, max_time: entry.max_time, data })
    }
}

fn open(files: &dyn BlockFiles, number: u64) -> Result<ReadAhead<'_>> {
    let name = segment(number);
    let mut file = ReadAhead::open(files, &name)?;
    let header = file.bytes(0, 8)?;
    if header[..4] != HEADER[..4] {
        return Err(file.corrupt(0, "invalid magic number"));
    }
    if header[4] != HEADER[4] {
        let found = header[4].into();
        return Err(BlockError::Version { file: name, found, known: "1" });
    }
    Ok(file)
}
