//! Reads many sealed chunks with few system calls.
//!
//! A file stores series in groups of a few thousand, and each group is ordered by metric. Selects,
//! seals and cuts all read neighboring chunks, so one read call often fetches dozens of them.

use std::ops::Range;

use bytes::Bytes;

use crate::Result;
use crate::chunk::file::SealFile;
use crate::chunk::{Chunk, ChunkPayload, Data};

/// Maximum distance between two chunks that one read call fetches, in bytes. Copying a larger gap
/// costs more than another system call.
const MAX_READ_GAP: u64 = 4 << 10;
/// Maximum number of chunks that one read call fetches.
const MAX_READ_CHUNKS: usize = 256;
/// Size of the sealed chunks at which a seal or a cut stops adding series to one read, in bytes.
/// Tests use a smaller value.
pub(crate) const MAX_PRELOAD_BYTES: usize = if cfg!(test) { 16 << 10 } else { 4 << 20 };

/// The location of one chunk's frame, with a number that identifies the chunk to the caller.
#[derive(Clone, Copy)]
pub(crate) struct FrameRequest<'a> {
    pub(crate) file: &'a SealFile,
    pub(crate) offset: u64,
    pub(crate) len: u32,
    pub(crate) index: usize,
}

impl FrameRequest<'_> {
    fn end(&self) -> u64 {
        self.offset + u64::from(self.len)
    }
}

/// Reads and verifies frames in file order. Calls `each` with the request's index, the contents of
/// the chunk, and the lengths of its timestamps and values.
///
/// # Errors
/// Stops at the first frame that is unreadable or corrupt, and records the damage in its file.
pub(crate) fn read_frames(
    mut requests: Vec<FrameRequest<'_>>,
    mut each: impl FnMut(usize, &[u8], u32, u32),
) -> Result<()> {
    // Within one file, the requests are nearly sorted already.
    requests.sort_by_key(|request| request.file.id);
    requests.sort_by_key(|request| (request.file.id, request.offset));
    let is_near = |a: &FrameRequest<'_>, b: &FrameRequest<'_>| {
        a.file.id == b.file.id && b.offset <= a.end() + MAX_READ_GAP
    };
    let mut buffer = Vec::new();
    for run in requests.chunk_by(is_near).flat_map(|run| run.chunks(MAX_READ_CHUNKS)) {
        let FrameRequest { file, offset: start, .. } = run[0];
        let len = run.iter().map(|request| request.end() - start).max().unwrap_or(0);
        buffer = file.read_to(start, len as usize, buffer)?;
        for request in run {
            let frame = &buffer[(request.offset - start) as usize..][..request.len as usize];
            let corrupt = |detail| file.corrupt(request.offset, detail);
            let (contents, times, values) = ChunkPayload::verify_frame(frame).map_err(corrupt)?;
            each(request.index, &frame[contents..], times, values);
        }
    }
    Ok(())
}

/// Replaces the file locations of the sealed `chunks` with their contents.
///
/// After a failed read, the remaining chunks keep their locations. Using such a chunk reads it
/// again, so an error affects only the series of the damaged chunk.
pub(crate) fn preload(chunks: &mut [Chunk]) {
    let requests = chunks.iter().enumerate().filter_map(|(index, chunk)| match &chunk.data {
        Data::Sealed(at) => {
            Some(FrameRequest { file: &at.file, offset: at.offset, len: at.len, index })
        }
        _ => None,
    });
    let requests: Vec<_> = requests.collect();
    let mut data = Vec::with_capacity(requests.iter().map(|request| request.len as usize).sum());
    let mut loaded: Vec<(usize, Range<usize>, u32, u32)> = Vec::with_capacity(requests.len());
    let _ = read_frames(requests, |index, contents, times, values| {
        loaded.push((index, data.len()..data.len() + contents.len(), times, values));
        data.extend_from_slice(contents);
    });
    let data = Bytes::from(data);
    for (index, range, times, values) in loaded {
        chunks[index].data =
            Data::Encoded(ChunkPayload { bytes: data.slice(range), times, values });
    }
}
