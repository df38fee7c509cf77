//! Fuzz checks for Prometheus TSDB blocks. An index and tombstones with valid checksums and
//! arbitrary content must be read or rejected without a panic.

use std::io;
use std::ops::Range;

use varve_model::TimeRange;
use varve_model::varint::put_varint;
use varve_tsdb::block::{BlockFiles, BlockReader};

use crate::seed::{Seeds, each};

/// The in-memory files of a block without chunks.
struct Files {
    index: Vec<u8>,
    tombstones: Vec<u8>,
}

impl Files {
    fn get(&self, file: &str) -> io::Result<&[u8]> {
        match file {
            "index" => Ok(&self.index),
            "tombstones" => Ok(&self.tombstones),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

impl BlockFiles for Files {
    fn size(&self, file: &str) -> io::Result<u64> {
        Ok(self.get(file)?.len() as u64)
    }

    fn read(&self, file: &str, range: Range<u64>) -> io::Result<Vec<u8>> {
        let part = self.get(file)?.get(range.start as usize..range.end as usize);
        part.map(<[u8]>::to_vec).ok_or(io::ErrorKind::UnexpectedEof.into())
    }
}

/// Builds a block from the input and reads it.
///
/// The first input byte is the number of symbols, and the second is their total size in bytes. The
/// input after the symbols is used both as a series entry and as the tombstones.
pub(crate) fn block(bytes: &[u8]) {
    let [count, len, rest @ ..] = bytes else { return };
    let (symbols, series) = rest.split_at(rest.len().min(usize::from(*len)));
    let mut index = vec![0xba, 0xaa, 0xd7, 0x00, 2];
    index.extend((symbols.len() as u32 + 4).to_be_bytes());
    put_checked(&mut index, &[&[0, 0, 0, *count], symbols].concat());
    index.resize(index.len().next_multiple_of(16), 0);
    let begin = index.len() as u64;
    put_varint(&mut index, series.len() as u64);
    put_checked(&mut index, series);
    let end = index.len() as u64;
    let toc = [5, begin, end, end, end, end].map(u64::to_be_bytes).concat();
    put_checked(&mut index, &toc);
    let mut tombstones = vec![0x01, 0x30, 0xba, 0x30, 1];
    put_checked(&mut tombstones, series);

    let files = Files { index, tombstones };
    let Ok(reader) = BlockReader::open(&files) else { return };
    for series in reader.series().into_iter().flatten().flatten() {
        assert!(series.chunks.is_empty(), "the block has no chunks");
        assert!(series.decode(TimeRange::ALL).is_ok_and(|(f, h)| f.is_empty() && h.is_empty()));
    }
}

fn put_checked(out: &mut Vec<u8>, content: &[u8]) {
    out.extend(content);
    out.extend(crc32c::crc32c(content).to_be_bytes());
}

/// Returns a block with the symbols `a` and `b`, and the series `{a="b"}`.
pub(crate) fn seeds() -> Seeds {
    each([b"\x02\x04\x01a\x01b\x01\x00\x01\x00"])
}
