//! Sorts series that do not fit into memory: in runs on the local disk, which
//! are merged as they are read.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use varve_block::{ChunkKind, EncodedChunk};
use varve_model::Labels;
use varve_model::varint::{put_varint, put_zigzag, take_varint, unzigzag};

use crate::ExchangeError;
use crate::error::Result;

/// Bytes of series that are held before a run is written.
const RUN_BYTES: usize = 128 << 20;
/// Runs that are read at once; more are merged into fewer first.
const OPEN_RUNS: usize = 64;
/// Bytes that are read or written of a run at a time.
const BUFFER: usize = 256 << 10;

/// How series follow one another in a part.
pub(crate) type Order = fn(&Labels, &Labels) -> Ordering;

/// Samples of one series.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Piece {
    /// The part that they go into, such as the end of a day. Parts come in
    /// order of their numbers.
    pub(crate) part: i64,
    pub(crate) labels: Labels,
    /// Which replica they are from.
    pub(crate) replica: u32,
    pub(crate) chunks: Vec<EncodedChunk>,
}

/// Takes pieces in any order.
pub(crate) struct Sorter {
    folder: PathBuf,
    order: Order,
    run_bytes: usize,
    held: Vec<Piece>,
    bytes: usize,
    runs: Vec<PathBuf>,
    written: usize,
}

impl Sorter {
    /// A sorter that writes its runs into `folder`; they are the caller's to
    /// remove.
    pub(crate) fn new(folder: &Path, order: Order) -> Self {
        Self::with_run_bytes(folder, order, RUN_BYTES)
    }

    fn with_run_bytes(folder: &Path, order: Order, run_bytes: usize) -> Self {
        let folder = folder.to_owned();
        let (held, runs) = (Vec::new(), Vec::new());
        Self { folder, order, run_bytes, held, bytes: 0, runs, written: 0 }
    }

    pub(crate) fn push(&mut self, piece: Piece) -> Result<()> {
        self.bytes += piece.memory();
        self.held.push(piece);
        if self.bytes >= self.run_bytes {
            self.write_held()?;
        }
        Ok(())
    }

    /// All pieces in order: by part, then by series.
    pub(crate) fn sorted(mut self) -> Result<Sorted> {
        if !self.runs.is_empty() {
            self.write_held()?;
        }
        while self.runs.len() > OPEN_RUNS {
            let some = self.runs.drain(..OPEN_RUNS).map(|run| Run::open(&run));
            let merged = Sorted::new(some.collect::<Result<_>>()?, self.order)?;
            self.write_run(merged)?;
        }
        let mut runs: Vec<Run> =
            self.runs.iter().map(|run| Run::open(run)).collect::<Result<_>>()?;
        self.sort_held();
        runs.push(Run::Held(std::mem::take(&mut self.held).into_iter()));
        Sorted::new(runs, self.order)
    }

    fn sort_held(&mut self) {
        let order = self.order;
        let compare = |a: &Piece, b: &Piece| compare(order, a, b);
        self.held.sort_by(compare);
        self.bytes = 0;
    }

    fn write_held(&mut self) -> Result<()> {
        self.sort_held();
        let held = std::mem::take(&mut self.held);
        self.write_run(held.into_iter().map(Ok))
    }

    fn write_run(&mut self, pieces: impl Iterator<Item = Result<Piece>>) -> Result<()> {
        let path = self.folder.join(format!("run-{}", self.written));
        self.written += 1;
        let file = File::create_new(&path).map_err(ExchangeError::io("create", &path))?;
        let mut file = BufWriter::with_capacity(BUFFER, file);
        let mut bytes = Vec::new();
        for piece in pieces {
            bytes.clear();
            piece?.put(&mut bytes);
            let len = (bytes.len() as u64).to_le_bytes();
            let written = file.write_all(&len).and_then(|()| file.write_all(&bytes));
            written.map_err(ExchangeError::io("write", &path))?;
        }
        file.flush().map_err(ExchangeError::io("write", &path))?;
        self.runs.push(path);
        Ok(())
    }
}

fn compare(order: Order, a: &Piece, b: &Piece) -> Ordering {
    a.part.cmp(&b.part).then_with(|| order(&a.labels, &b.labels))
}

/// A sorted run, on disk or in memory.
enum Run {
    File { path: PathBuf, file: BufReader<File> },
    Held(std::vec::IntoIter<Piece>),
}

impl Run {
    fn open(path: &Path) -> Result<Self> {
        let file = File::open(path).map_err(ExchangeError::io("open", path))?;
        // Its bytes stay until it is closed.
        std::fs::remove_file(path).map_err(ExchangeError::io("remove", path))?;
        Ok(Self::File { path: path.to_owned(), file: BufReader::with_capacity(BUFFER, file) })
    }

    fn next(&mut self) -> Result<Option<Piece>> {
        let (path, file) = match self {
            Self::Held(pieces) => return Ok(pieces.next()),
            Self::File { path, file } => (path, file),
        };
        let mut read = || -> std::io::Result<Option<Piece>> {
            let mut len = [0; 8];
            match file.read_exact(&mut len) {
                Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(None),
                other => other?,
            }
            let mut bytes = vec![0; u64::from_le_bytes(len) as usize];
            file.read_exact(&mut bytes)?;
            let piece = Piece::take(&bytes).ok_or(std::io::ErrorKind::InvalidData)?;
            Ok(Some(piece))
        };
        read().map_err(ExchangeError::io("read", path))
    }
}

/// The next piece of a run.
struct Next {
    order: Order,
    piece: Piece,
    run: usize,
}

/// Pieces in order, merged from runs.
pub(crate) struct Sorted {
    order: Order,
    runs: Vec<Run>,
    next: BinaryHeap<Reverse<Next>>,
}

impl Sorted {
    fn new(mut runs: Vec<Run>, order: Order) -> Result<Self> {
        let mut next = BinaryHeap::with_capacity(runs.len());
        for (run, pieces) in runs.iter_mut().enumerate() {
            next.extend(pieces.next()?.map(|piece| Reverse(Next { order, piece, run })));
        }
        Ok(Self { order, runs, next })
    }

    /// All pieces of the next series of a part; `None` when it has no more.
    pub(crate) fn series(&mut self, part: i64) -> Result<Option<Vec<Piece>>> {
        let mut pieces: Vec<Piece> = Vec::new();
        while let Some(Reverse(next)) = self.next.peek() {
            let other = |first: &Piece| first.labels != next.piece.labels;
            if next.piece.part != part || pieces.first().is_some_and(other) {
                break;
            }
            pieces.extend(self.next().transpose()?);
        }
        Ok((!pieces.is_empty()).then_some(pieces))
    }
}

impl Iterator for Sorted {
    type Item = Result<Piece>;

    fn next(&mut self) -> Option<Self::Item> {
        let Reverse(Next { piece, run, .. }) = self.next.pop()?;
        match self.runs[run].next() {
            Err(error) => return Some(Err(error)),
            Ok(next) => {
                let order = self.order;
                self.next.extend(next.map(|piece| Reverse(Next { order, piece, run })));
            }
        }
        Some(Ok(piece))
    }
}

impl Ord for Next {
    fn cmp(&self, other: &Self) -> Ordering {
        compare(self.order, &self.piece, &other.piece).then(self.run.cmp(&other.run))
    }
}

impl PartialOrd for Next {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Next {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Next {}

impl Piece {
    fn memory(&self) -> usize {
        let chunks: usize = self.chunks.iter().map(EncodedChunk::memory).sum();
        size_of::<Self>() + self.labels.memory() + chunks
    }

    /// Its bytes in a run.
    fn put(&self, out: &mut Vec<u8>) {
        put_zigzag(out, self.part);
        put_varint(out, self.replica.into());
        put_bytes(out, self.labels.as_bytes());
        for chunk in &self.chunks {
            out.push(chunk.kind as u8);
            put_zigzag(out, chunk.min_time);
            put_zigzag(out, chunk.max_time);
            put_varint(out, chunk.count.into());
            for bytes in [&chunk.times, &chunk.values, &chunk.starts] {
                put_bytes(out, bytes);
            }
        }
    }

    fn take(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let part = unzigzag(take_varint(bytes).ok()?);
        let replica = take_varint(bytes).ok()? as u32;
        let labels = Labels::from_bytes(take_bytes(bytes)?).ok()?;
        let mut chunks = Vec::new();
        while let Some((&kind, rest)) = bytes.split_first() {
            *bytes = rest;
            let kind = if kind == 0 { ChunkKind::Float } else { ChunkKind::Histogram };
            chunks.push(EncodedChunk {
                kind,
                min_time: unzigzag(take_varint(bytes).ok()?),
                max_time: unzigzag(take_varint(bytes).ok()?),
                count: take_varint(bytes).ok()? as u32,
                times: take_bytes(bytes)?.to_vec().into(),
                values: take_bytes(bytes)?.to_vec().into(),
                starts: take_bytes(bytes)?.to_vec().into(),
                picked: Default::default(),
            });
        }
        Some(Self { part, labels, replica, chunks })
    }
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = take_varint(bytes).ok()? as usize;
    let (taken, rest) = bytes.split_at_checked(len)?;
    *bytes = rest;
    Some(taken)
}

#[cfg(test)]
mod tests {
    use varve_model::FloatSamples;

    use super::*;

    #[test]
    fn runs_on_disk_and_in_memory_are_one_order() {
        let dir = tempfile::tempdir().expect("make a folder");
        // 500 pieces in runs of one or two: more runs than are read at once.
        let mut sorter = Sorter::with_run_bytes(dir.path(), Labels::cmp, 400);
        let mut want = Vec::new();
        for i in 0..500_i64 {
            let name = format!("{:03}", i * 7 % 50);
            let labels = Labels::from_pairs([("n", name.as_str())]).expect("labels");
            let mut floats = FloatSamples::default();
            floats.push(i, i as f64, 0);
            let chunks = EncodedChunk::from_floats(&floats).into_iter().collect();
            let piece = Piece { part: i % 3, labels, replica: i as u32 % 2, chunks };
            want.push(piece.clone());
            sorter.push(piece).expect("push");
        }
        want.sort_by(|a, b| compare(Labels::cmp, a, b));
        let mut sorted = sorter.sorted().expect("sorted");
        let mut got = Vec::new();
        for part in 0..3 {
            while let Some(series) = sorted.series(part).expect("read") {
                assert!(series.iter().all(|p| (p.part, &p.labels) == (part, &series[0].labels)));
                got.extend(series);
            }
        }
        let key = |piece: &Piece| (piece.part, piece.labels.clone(), piece.chunks[0].min_time);
        got.sort_by_key(key);
        want.sort_by_key(key);
        assert_eq!(got, want);
        assert_eq!(std::fs::read_dir(dir.path()).expect("list").count(), 0);
    }
}
