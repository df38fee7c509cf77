//! Keeps the bytes that a sequential read needs again, so that each byte is fetched about once.
//!
//! Each batch of a sequential read needs a few pages of every column. Reads are widened to whole
//! checksum segments, so consecutive batches read many of the same segments. They also reference the
//! same shared timestamps, wherever those are in their file.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::try_join_all;

use crate::schema::{CHECKSUM_BLOCK, TIMESTAMPS, VECTORS};
use crate::{BlockEntry, BlockFiles, Result};

/// The files of a block, with the segments that the current and the previous batch have read.
pub(super) struct RetainedFiles {
    files: Arc<dyn BlockFiles>,
    /// The files of shared vectors whose segments are kept until the read ends.
    pinned: Vec<&'static str>,
    /// The segments by file name and offset.
    segments: Mutex<BTreeMap<(String, u64), Segment>>,
}

struct Segment {
    bytes: Bytes,
    /// Whether the current batch has read the segment.
    is_used: bool,
}

impl RetainedFiles {
    /// Wraps `files`. A file of shared vectors is pinned if it has at most `max_pinned` bytes.
    pub(super) fn new(files: Arc<dyn BlockFiles>, entry: &BlockEntry, max_pinned: u64) -> Self {
        let fits = |name: &&str| entry.files.get(*name).is_some_and(|f| f.size <= max_pinned);
        let pinned = [TIMESTAMPS, VECTORS].into_iter().filter(fits).collect();
        Self { files, pinned, segments: Mutex::default() }
    }

    /// Ends a batch, and drops the segments that it has not read.
    pub(super) fn end_batch(&self) {
        self.segments().retain(|(file, _), segment| {
            std::mem::take(&mut segment.is_used) || self.pinned.contains(&file.as_str())
        });
    }

    fn segments(&self) -> MutexGuard<'_, BTreeMap<(String, u64), Segment>> {
        self.segments.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Divides `range` into retained segments, with their bytes, and the ranges between them.
    fn divide(&self, file: &str, range: Range<u64>) -> Vec<(Range<u64>, Option<Bytes>)> {
        let mut segments = self.segments();
        let mut parts: Vec<(Range<u64>, Option<Bytes>)> = Vec::new();
        for start in range.clone().step_by(CHECKSUM_BLOCK as usize) {
            let end = range.end.min(start + CHECKSUM_BLOCK);
            let segment = segments.get_mut(&(file.to_owned(), start));
            let segment = segment.filter(|segment| segment.bytes.len() as u64 == end - start);
            let bytes = segment.map(|segment| {
                segment.is_used = true;
                segment.bytes.clone()
            });
            match parts.last_mut() {
                Some((missing, None)) if bytes.is_none() => missing.end = end,
                _ => parts.push((start..end, bytes)),
            }
        }
        parts
    }

    async fn fetch(&self, file: &str, range: Range<u64>) -> Result<Bytes> {
        let bytes = self.files.read(file, range.clone()).await?;
        let mut segments = self.segments();
        for (start, segment) in
            range.step_by(CHECKSUM_BLOCK as usize).zip(bytes.chunks(CHECKSUM_BLOCK as usize))
        {
            let segment = Segment { bytes: bytes.slice_ref(segment), is_used: true };
            segments.insert((file.to_owned(), start), segment);
        }
        Ok(bytes)
    }
}

#[async_trait]
impl BlockFiles for RetainedFiles {
    async fn read(&self, file: &str, range: Range<u64>) -> Result<Bytes> {
        let parts = self.divide(file, range).into_iter().map(|(range, bytes)| async move {
            match bytes {
                Some(bytes) => Ok(bytes),
                None => self.fetch(file, range).await,
            }
        });
        Ok(match try_join_all(parts).await?.as_slice() {
            [only] => only.clone(),
            parts => parts.concat().into(),
        })
    }

    fn discard(&self, file: &str, range: Range<u64>) {
        self.segments().retain(|(name, _), _| name != file);
        self.files.discard(file, range);
    }

    fn report_damage(&self) {
        self.files.report_damage();
    }
}
