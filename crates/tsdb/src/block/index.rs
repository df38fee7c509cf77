//! Reads the symbols and the sorted series of a block's index.
//!
//! Postings are skipped, because a full scan does not need them.

use varve_model::Labels;
use varve_model::varint::{take_varint, unzigzag};

use super::error::{BlockError, Result};
use super::files::BlockFiles;
use super::read_ahead::{ReadAhead, verify_checksum};
use super::{INDEX, read_ahead};

/// The magic number, and the format version that the writer produces.
pub(super) const HEADER: [u8; 5] = [0xba, 0xaa, 0xd7, 0x00, 2];
/// Size of the table of contents: six offsets and a checksum.
const TOC_BYTES: u64 = 6 * 8 + 4;
/// Alignment of series entries, in bytes. A series reference is the entry's offset divided by this
/// alignment.
pub(super) const ALIGNMENT: u64 = 16;
/// Number of bytes of the symbol table that are read at a time.
const SYMBOL_BYTES: u64 = 4 << 20;

/// An open index. It holds all symbols in memory, with four bytes of overhead per symbol.
pub(super) struct Index {
    symbols: Symbols,
    /// The start and end offsets of the series section.
    series: (u64, u64),
}

/// The symbol table: all label names and values, by symbol number.
#[derive(Default)]
struct Symbols {
    text: String,
    ends: Vec<u32>,
}

/// A series entry of the index.
pub(super) struct SeriesEntry {
    /// The series reference, which tombstones use.
    pub(super) reference: u64,
    pub(super) labels: Labels,
    pub(super) chunks: Vec<ChunkEntry>,
}

/// The metadata of a chunk in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChunkEntry {
    /// Time of the first sample, in milliseconds since the epoch.
    pub(super) min_time: i64,
    /// Time of the last sample.
    pub(super) max_time: i64,
    /// The chunk reference. The upper four bytes are the segment number, and the lower four are the
    /// offset within the segment.
    pub(super) reference: u64,
}

impl Index {
    pub(super) fn open(files: &dyn BlockFiles) -> Result<Self> {
        let mut file = ReadAhead::open(files, INDEX)?;
        let header = file.bytes(0, HEADER.len() as u64)?;
        let version = header[4];
        if header[..4] != HEADER[..4] {
            return Err(file.corrupt(0, "invalid magic number"));
        }
        if version != 2 && version != 3 {
            let (file, found) = (INDEX.to_owned(), version.into());
            return Err(BlockError::Version { file, found, known: "2 and 3" });
        }
        let at = file.size().saturating_sub(TOC_BYTES);
        let contents = read_ahead::verify_checksum(file.bytes(at, TOC_BYTES)?);
        let offsets: Option<Vec<u64>> =
            contents.map(|c| c.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect());
        let offsets = offsets
            .ok_or_else(|| file.corrupt(at, "checksum mismatch in the table of contents"))?;
        let (symbols, series) = (offsets[0], offsets[1]);
        // The series section ends where the next section starts. Different writers order the
        // sections differently, so use the smallest section offset at or after the start of the
        // series.
        let end = offsets[2..].iter().filter(|offset| **offset >= series).min();
        let end = end.copied().unwrap_or(at).min(at);
        Ok(Self { symbols: Symbols::read(&mut file, symbols)?, series: (series, end) })
    }

    /// Returns a reader of the series, in label order.
    pub(super) fn series<'a>(&'a self, files: &'a dyn BlockFiles) -> Result<SeriesEntries<'a>> {
        let file = ReadAhead::open(files, INDEX)?;
        Ok(SeriesEntries { symbols: &self.symbols, file, at: self.series.0, end: self.series.1 })
    }
}

impl Symbols {
    fn read(file: &mut ReadAhead<'_>, at: u64) -> Result<Self> {
        let header = file.bytes(at, 8)?;
        let (len, count) = (u64::from(be32(header)), be32(&header[4..]));
        let (mut next, end) = (at + 8, at + 4 + len);
        let mut sum = crc32c::crc32c(&count.to_be_bytes());
        let mut symbols = Self::default();
        while next < end {
            let buffer = file.up_to(next, SYMBOL_BYTES.min(end - next))?;
            let buffer_len = buffer.len();
            let mut rest = buffer;
            while let Some(symbol) = take_string(&mut rest) {
                let symbol = std::str::from_utf8(symbol);
                let Ok(symbol) = symbol else {
                    return Err(file.corrupt(next, "a symbol is not valid UTF-8"));
                };
                symbols.text.push_str(symbol);
                let Ok(end) = u32::try_from(symbols.text.len()) else {
                    return Err(file.corrupt(next, "the symbol table exceeds 4 GiB"));
                };
                symbols.ends.push(end);
            }
            let taken = buffer_len - rest.len();
            sum = crc32c::crc32c_append(sum, &buffer[..taken]);
            if taken == 0 {
                return Err(file.corrupt(next, "a symbol is truncated or too long"));
            }
            next += taken as u64;
        }
        if symbols.ends.len() != count as usize || be32(file.bytes(next, 4)?) != sum {
            return Err(file.corrupt(at, "count or checksum mismatch in the symbol table"));
        }
        Ok(symbols)
    }

    fn get(&self, number: u64) -> Option<&str> {
        let number = usize::try_from(number).ok()?;
        let end = *self.ends.get(number)? as usize;
        let start = number.checked_sub(1).map_or(0, |previous| self.ends[previous] as usize);
        self.text.get(start..end)
    }
}

/// A sequential reader of the series entries.
pub(super) struct SeriesEntries<'a> {
    symbols: &'a Symbols,
    file: ReadAhead<'a>,
    at: u64,
    end: u64,
}

impl SeriesEntries<'_> {
    /// Returns the next entry. After an error, returns `None`.
    pub(super) fn next(&mut self) -> Result<Option<SeriesEntry>> {
        let at = self.at.checked_next_multiple_of(ALIGNMENT);
        let Some(at) = at.filter(|at| *at < self.end) else { return Ok(None) };
        let end = std::mem::take(&mut self.end);
        let (entry, next) = self.file.item(at, 4)?;
        let content = verify_checksum(entry);
        let parsed = content.ok_or("checksum mismatch".to_owned());
        let (labels, chunks) = parsed
            .and_then(|content| parse(self.symbols, content))
            .map_err(|detail| self.file.corrupt(at, format!("series: {detail}")))?;
        (self.at, self.end) = (next, end);
        Ok(Some(SeriesEntry { reference: at / ALIGNMENT, labels, chunks }))
    }
}

fn parse(symbols: &Symbols, mut bytes: &[u8]) -> Result<(Labels, Vec<ChunkEntry>), String> {
    let bytes = &mut bytes;
    let mut number = || take_varint(bytes).map_err(|error| error.to_string());
    let mut pairs = Vec::new();
    for _ in 0..number()? {
        let mut symbol = || {
            let number = number()?;
            symbols.get(number).ok_or_else(|| format!("unknown symbol {number}"))
        };
        pairs.push((symbol()?, symbol()?));
    }
    let labels = Labels::from_pairs(pairs).map_err(|error| error.to_string())?;
    let mut chunks: Vec<ChunkEntry> = Vec::new();
    for _ in 0..number()? {
        // The first chunk stores an absolute start time and reference. Later chunks store them as
        // deltas from the previous chunk's end time and reference.
        let previous = chunks.last().copied();
        let begin = number()? as i64;
        let min_time = previous.map_or(unzigzag(begin as u64), |c| c.max_time.wrapping_add(begin));
        let max_time = min_time.wrapping_add(number()? as i64);
        let offset = number()?;
        let reference =
            previous.map_or(offset, |c| c.reference.wrapping_add(unzigzag(offset) as u64));
        chunks.push(ChunkEntry { min_time, max_time, reference });
    }
    Ok((labels, chunks))
}

/// Consumes a length-prefixed string. Consumes nothing if the string is truncated.
fn take_string<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut rest = *bytes;
    let len = usize::try_from(take_varint(&mut rest).ok()?).ok()?;
    let (string, rest) = rest.split_at_checked(len)?;
    *bytes = rest;
    Some(string)
}

fn be32(bytes: &[u8]) -> u32 {
    bytes.iter().take(4).fold(0, |n, byte| n << 8 | u32::from(*byte))
}
