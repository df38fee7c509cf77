//! An external merge sort for series that do not fit in memory.

mod fragment;

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use varve_block::EncodedChunk;
use varve_model::Labels;

pub(crate) use self::fragment::{Fragment, Payload};
use crate::MigrateError;
use crate::error::Result;

/// Bytes of series that are buffered before a sorted run is written to disk.
const RUN_BYTES: usize = 128 << 20;
/// Maximum number of runs merged at once. More runs are merged in several passes.
const MAX_OPEN_RUNS: usize = 64;
/// Size of the I/O buffer of each run.
const IO_BUFFER_BYTES: usize = 256 << 10;

/// The comparison function for series whose fragments have the same `part`.
pub(crate) type Order = fn(&Labels, &Labels) -> Ordering;

/// Accepts fragments in any order and sorts them.
pub(crate) struct Sorter<C = EncodedChunk> {
    dir: PathBuf,
    order: Order,
    run_bytes: usize,
    buffered: Vec<Fragment<C>>,
    bytes: usize,
    runs: Vec<PathBuf>,
    runs_written: usize,
}

impl<C: Payload> Sorter<C> {
    /// Creates a sorter that writes its runs to `dir`. The caller must remove `dir` afterwards.
    pub(crate) fn new(dir: &Path, order: Order) -> Self {
        Self::with_run_bytes(dir, order, RUN_BYTES)
    }

    fn with_run_bytes(dir: &Path, order: Order, run_bytes: usize) -> Self {
        let dir = dir.to_owned();
        let (buffered, runs) = (Vec::new(), Vec::new());
        Self { dir, order, run_bytes, buffered, bytes: 0, runs, runs_written: 0 }
    }

    pub(crate) fn push(&mut self, fragment: Fragment<C>) -> Result<()> {
        self.bytes += fragment.memory();
        self.buffered.push(fragment);
        if self.bytes >= self.run_bytes {
            self.spill()?;
        }
        Ok(())
    }

    /// Returns all fragments, ordered by part and then by series.
    pub(crate) fn sorted(mut self) -> Result<Sorted<C>> {
        if !self.runs.is_empty() {
            self.spill()?;
        }
        while self.runs.len() > MAX_OPEN_RUNS {
            let batch = self.runs.drain(..MAX_OPEN_RUNS).map(|run| Run::open(&run));
            let merged = Sorted::new(batch.collect::<Result<_>>()?, self.order)?;
            self.write_run(merged)?;
        }
        let mut runs: Vec<Run<C>> =
            self.runs.iter().map(|run| Run::open(run)).collect::<Result<_>>()?;
        self.sort_buffered();
        runs.push(Run::Memory(std::mem::take(&mut self.buffered).into_iter()));
        Sorted::new(runs, self.order)
    }

    fn sort_buffered(&mut self) {
        let order = self.order;
        let compare = |a: &Fragment<C>, b: &Fragment<C>| compare(order, a, b);
        self.buffered.sort_by(compare);
        self.bytes = 0;
    }

    fn spill(&mut self) -> Result<()> {
        self.sort_buffered();
        let buffered = std::mem::take(&mut self.buffered);
        self.write_run(buffered.into_iter().map(Ok))
    }

    fn write_run(&mut self, fragments: impl Iterator<Item = Result<Fragment<C>>>) -> Result<()> {
        let path = self.dir.join(format!("run-{}", self.runs_written));
        self.runs_written += 1;
        let file = File::create_new(&path).map_err(MigrateError::io("create", &path))?;
        let mut file = BufWriter::with_capacity(IO_BUFFER_BYTES, file);
        let mut bytes = Vec::new();
        for fragment in fragments {
            bytes.clear();
            fragment?.encode(&mut bytes);
            let len = (bytes.len() as u64).to_le_bytes();
            let result = file.write_all(&len).and_then(|()| file.write_all(&bytes));
            result.map_err(MigrateError::io("write", &path))?;
        }
        file.flush().map_err(MigrateError::io("write", &path))?;
        self.runs.push(path);
        Ok(())
    }
}

fn compare<C>(order: Order, a: &Fragment<C>, b: &Fragment<C>) -> Ordering {
    a.part.cmp(&b.part).then_with(|| order(&a.labels, &b.labels))
}

/// A sorted run, on disk or in memory.
enum Run<C> {
    File { path: PathBuf, file: BufReader<File> },
    Memory(std::vec::IntoIter<Fragment<C>>),
}

impl<C: Payload> Run<C> {
    fn open(path: &Path) -> Result<Self> {
        let file = File::open(path).map_err(MigrateError::io("open", path))?;
        // Unlink the file now. Its contents stay readable until it is closed.
        std::fs::remove_file(path).map_err(MigrateError::io("remove", path))?;
        Ok(Self::File {
            path: path.to_owned(),
            file: BufReader::with_capacity(IO_BUFFER_BYTES, file),
        })
    }

    fn next(&mut self) -> Result<Option<Fragment<C>>> {
        let (path, file) = match self {
            Self::Memory(fragments) => return Ok(fragments.next()),
            Self::File { path, file } => (path, file),
        };
        let mut read = || -> std::io::Result<Option<Fragment<C>>> {
            let mut len = [0; 8];
            match file.read_exact(&mut len) {
                Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return Ok(None),
                other => other?,
            }
            let mut bytes = vec![0; u64::from_le_bytes(len) as usize];
            file.read_exact(&mut bytes)?;
            let fragment = Fragment::decode(&bytes).ok_or(std::io::ErrorKind::InvalidData)?;
            Ok(Some(fragment))
        };
        read().map_err(MigrateError::io("read", path))
    }
}

/// The first unread fragment of a run, as an entry of the merge heap.
struct HeapEntry<C> {
    order: Order,
    fragment: Fragment<C>,
    run: usize,
}

/// An iterator that merges sorted runs.
pub(crate) struct Sorted<C = EncodedChunk> {
    order: Order,
    runs: Vec<Run<C>>,
    next: BinaryHeap<Reverse<HeapEntry<C>>>,
}

impl<C: Payload> Sorted<C> {
    fn new(mut runs: Vec<Run<C>>, order: Order) -> Result<Self> {
        let mut next = BinaryHeap::with_capacity(runs.len());
        for (run, fragments) in runs.iter_mut().enumerate() {
            next.extend(
                fragments.next()?.map(|fragment| Reverse(HeapEntry { order, fragment, run })),
            );
        }
        Ok(Self { order, runs, next })
    }

    /// Returns all fragments of the next series in `part`, or `None` at the end of the part.
    pub(crate) fn series(&mut self, part: i64) -> Result<Option<Vec<Fragment<C>>>> {
        let mut fragments: Vec<Fragment<C>> = Vec::new();
        while let Some(Reverse(next)) = self.next.peek() {
            let other = |first: &Fragment<C>| first.labels != next.fragment.labels;
            if next.fragment.part != part || fragments.first().is_some_and(other) {
                break;
            }
            fragments.extend(self.next().transpose()?);
        }
        Ok((!fragments.is_empty()).then_some(fragments))
    }

    /// Returns the labels of the next fragment without consuming it.
    pub(crate) fn next_labels(&self) -> Option<&Labels> {
        self.next.peek().map(|next| &next.0.fragment.labels)
    }

    /// Skips the series before `labels` and returns the fragments of that series. All fragments
    /// must have the same part.
    pub(crate) fn seek(&mut self, labels: &Labels) -> Result<Vec<Fragment<C>>> {
        let (order, mut fragments) = (self.order, Vec::new());
        while self.next.peek().is_some_and(|next| order(&next.0.fragment.labels, labels).is_le()) {
            fragments.extend(self.next().transpose()?.filter(|next| next.labels == *labels));
        }
        Ok(fragments)
    }
}

impl<C: Payload> Iterator for Sorted<C> {
    type Item = Result<Fragment<C>>;

    fn next(&mut self) -> Option<Self::Item> {
        let Reverse(HeapEntry { fragment, run, .. }) = self.next.pop()?;
        match self.runs[run].next() {
            Err(error) => return Some(Err(error)),
            Ok(next) => {
                let order = self.order;
                self.next.extend(next.map(|fragment| Reverse(HeapEntry { order, fragment, run })));
            }
        }
        Some(Ok(fragment))
    }
}

impl<C> Ord for HeapEntry<C> {
    fn cmp(&self, other: &Self) -> Ordering {
        compare(self.order, &self.fragment, &other.fragment).then(self.run.cmp(&other.run))
    }
}

impl<C> PartialOrd for HeapEntry<C> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<C> PartialEq for HeapEntry<C> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<C> Eq for HeapEntry<C> {}

#[cfg(test)]
mod tests {
    use varve_model::FloatSamples;

    use super::*;

    #[test]
    fn multi_pass_merge_returns_all_fragments_in_order() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        // 500 fragments in runs of one or two produce more runs than can be merged at once.
        let mut sorter = Sorter::with_run_bytes(dir.path(), Labels::cmp, 400);
        let mut want = Vec::new();
        for i in 0..500_i64 {
            let name = format!("{:03}", i * 7 % 50);
            let labels = Labels::from_pairs([("n", name.as_str())]).expect("labels");
            let mut floats = FloatSamples::default();
            floats.push(i, i as f64, 0);
            let chunks = EncodedChunk::from_floats(&floats).into_iter().collect();
            let fragment = Fragment { part: i % 3, labels, replica: i as u32 % 2, chunks };
            want.push(fragment.clone());
            sorter.push(fragment).expect("push");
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
        let key = |fragment: &Fragment| {
            (fragment.part, fragment.labels.clone(), fragment.chunks[0].min_time)
        };
        got.sort_by_key(key);
        want.sort_by_key(key);
        assert_eq!(got, want);
        assert_eq!(std::fs::read_dir(dir.path()).expect("list").count(), 0);
    }
}
