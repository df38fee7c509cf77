//! Writes a block's index.
//!
//! ```text
//! magic │ symbols │ series │ postings │ postings offset table │ table of contents
//! ```

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use varve_model::Labels;
use varve_model::varint::{put_varint, put_zigzag, take_varint};

use super::super::error::{BlockError, Result};
use super::super::{INDEX, index};
use super::output::Output;
use super::symbols::Interner;
use crate::Chunk;

/// Temporary file that holds the series entries until all symbols are known.
const PENDING_SERIES: &str = "index.series";

/// A writer for a block's index. Series must be added in label order, and `finish` writes the index
/// file.
pub(super) struct IndexWriter {
    dir: PathBuf,
    symbols: Interner,
    pending: Output,
    series: u64,
}

impl IndexWriter {
    pub(super) fn create(dir: &Path) -> Result<Self> {
        let pending = Output::create(dir, PENDING_SERIES)?;
        Ok(Self { dir: dir.to_owned(), symbols: Interner::default(), pending, series: 0 })
    }

    /// Adds a series. `references` holds the reference of each chunk in `chunks`.
    pub(super) fn put(
        &mut self,
        labels: &Labels,
        chunks: &[Chunk],
        references: &[u64],
    ) -> Result<()> {
        let mut entry = Vec::new();
        put_varint(&mut entry, labels.len() as u64);
        for (name, value) in labels {
            put_varint(&mut entry, self.symbols.number(name).into());
            put_varint(&mut entry, self.symbols.number(value).into());
        }
        put_varint(&mut entry, chunks.len() as u64);
        let mut previous = None;
        for (chunk, reference) in chunks.iter().zip(references) {
            match previous {
                None => put_zigzag(&mut entry, chunk.min_time),
                Some((end, _)) => put_varint(&mut entry, (chunk.min_time - end) as u64),
            }
            put_varint(&mut entry, (chunk.max_time - chunk.min_time) as u64);
            match previous {
                None => put_varint(&mut entry, *reference),
                Some((_, last)) => put_zigzag(&mut entry, (reference - last) as i64),
            }
            previous = Some((chunk.max_time, reference));
        }
        self.pending.put(&(entry.len() as u32).to_be_bytes())?;
        self.pending.put(&entry)?;
        self.series += 1;
        Ok(())
    }

    pub(super) fn finish(self) -> Result<()> {
        self.pending.finish()?;
        let mut out = Output::create(&self.dir, INDEX)?;
        out.put(&index::HEADER)?;
        let (strings, symbol_numbers) = self.symbols.sorted();
        let symbols = out.at();
        put_symbols(&mut out, &strings)?;
        let series = out.at();
        let path = self.dir.join(PENDING_SERIES);
        let postings = put_series(&mut out, &path, self.series, &symbol_numbers)?;
        std::fs::remove_file(&path).map_err(BlockError::io(PENDING_SERIES))?;
        let lists = out.at();
        let offsets = put_postings(&mut out, &postings)?;
        let table = out.at();
        put_offsets(&mut out, &strings, &postings, &offsets)?;
        // Write the table of contents. Label indexes are obsolete, so their offsets point at the
        // postings.
        out.clear_sum();
        for offset in [symbols, series, lists, table, lists, table] {
            out.put(&offset.to_be_bytes())?;
        }
        out.put_sum()?;
        out.finish()
    }
}

fn put_symbols(out: &mut Output, strings: &[Arc<str>]) -> Result<()> {
    let begin = out.begin()?;
    out.put(&(strings.len() as u32).to_be_bytes())?;
    let mut entry = Vec::new();
    for string in strings {
        entry.clear();
        put_string(&mut entry, string);
        out.put(&entry)?;
    }
    out.end(begin)
}

/// The postings lists: sorted series references, keyed by the symbol numbers of a label's name and
/// value. The key `None` lists all series.
type Postings = BTreeMap<Option<(u32, u32)>, Vec<u32>>;

/// Copies the series entries from the temporary file to the index, replacing provisional symbol
/// numbers with final ones. Returns the postings lists of the series.
fn put_series(
    out: &mut Output,
    path: &Path,
    count: u64,
    symbol_numbers: &[u32],
) -> Result<Postings> {
    let pending = File::open(path).map_err(BlockError::io(PENDING_SERIES))?;
    let mut pending = BufReader::with_capacity(1 << 20, pending);
    let mut postings = Postings::new();
    let (mut len, mut entry, mut written, mut head) = ([0; 4], Vec::new(), Vec::new(), Vec::new());
    for _ in 0..count {
        let read = pending.read_exact(&mut len).and_then(|()| {
            entry.resize(u32::from_be_bytes(len) as usize, 0);
            pending.read_exact(&mut entry)
        });
        read.map_err(BlockError::io(PENDING_SERIES))?;
        out.align(index::ALIGNMENT)?;
        let reference = u32::try_from(out.at() / index::ALIGNMENT).map_err(|_| {
            BlockError::corrupt(INDEX, out.at(), "the series section exceeds 64 GiB")
        })?;
        postings.entry(None).or_default().push(reference);
        written.clear();
        let mut rest = &entry[..];
        let mut number = || {
            let number = take_varint(&mut rest);
            number.map_err(|error| BlockError::corrupt(PENDING_SERIES, 0, error))
        };
        let labels = number()?;
        put_varint(&mut written, labels);
        for _ in 0..labels {
            let (name, value) =
                (symbol_numbers[number()? as usize], symbol_numbers[number()? as usize]);
            put_varint(&mut written, name.into());
            put_varint(&mut written, value.into());
            postings.entry(Some((name, value))).or_default().push(reference);
        }
        written.extend_from_slice(rest);
        head.clear();
        put_varint(&mut head, written.len() as u64);
        out.put(&head)?;
        out.clear_sum();
        out.put(&written)?;
        out.put_sum()?;
    }
    Ok(postings)
}

/// Writes the postings lists and returns the offset of each.
fn put_postings(out: &mut Output, postings: &Postings) -> Result<Vec<u64>> {
    let mut offsets = Vec::with_capacity(postings.len());
    for references in postings.values() {
        out.align(4)?;
        offsets.push(out.at());
        let begin = out.begin()?;
        out.put(&(references.len() as u32).to_be_bytes())?;
        for reference in references {
            out.put(&reference.to_be_bytes())?;
        }
        out.end(begin)?;
    }
    Ok(offsets)
}

fn put_offsets(
    out: &mut Output,
    strings: &[Arc<str>],
    postings: &Postings,
    offsets: &[u64],
) -> Result<()> {
    let begin = out.begin()?;
    out.put(&(offsets.len() as u32).to_be_bytes())?;
    let mut entry = Vec::new();
    for (label, offset) in postings.keys().zip(offsets) {
        let string = |symbol: u32| &*strings[symbol as usize];
        let (name, value) = label.map_or(("", ""), |(n, v)| (string(n), string(v)));
        entry.clear();
        // Each key consists of two strings: the label name and the label value.
        put_varint(&mut entry, 2);
        put_string(&mut entry, name);
        put_string(&mut entry, value);
        put_varint(&mut entry, *offset);
        out.put(&entry)?;
    }
    out.end(begin)
}

fn put_string(out: &mut Vec<u8>, string: &str) {
    put_varint(out, string.len() as u64);
    out.extend_from_slice(string.as_bytes());
}
