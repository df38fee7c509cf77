//! Lookups in a block's filter file.
//!
//! The file is a sequence of segments, and each key belongs to one segment. A lookup reads and
//! verifies only that segment, so its cost does not depend on the size of the file.

use std::ops::Range;

use futures::future::join_all;

use super::{FILTER_FILE, FilterQuery, bloom};
use crate::BlockFiles;

/// The size of a segment of the file, including its checksum.
pub(crate) const SEGMENT_BYTES: usize = 4096;
/// Maximum number of values that one selector looks up. Matchers with more values are ignored.
const MAX_LOOKUPS: usize = 32;

/// Returns the number and the byte range of the segment for `key`, in a file of `size` bytes.
pub(crate) fn segment_of(key: u64, size: u64) -> (u32, Range<u64>) {
    let bytes = SEGMENT_BYTES as u64;
    let number = key % (size / bytes).max(1);
    (number as u32, number * bytes..(number + 1) * bytes)
}

impl FilterQuery {
    /// Returns whether a block may have matching series, according to its filter file of `size`
    /// bytes. All reads are concurrent. A segment that cannot be read or verified excludes nothing.
    pub async fn may_match_file(&self, files: &dyn BlockFiles, size: u64) -> bool {
        let (mut lookups, mut left) = (Vec::new(), MAX_LOOKUPS);
        for keys in self.0.iter().filter_map(|condition| condition.values.as_ref()) {
            if keys.len() <= left {
                left -= keys.len();
                let reads: Vec<_> = keys.iter().map(|key| may_contain(files, size, *key)).collect();
                lookups.push(join_all(reads));
            }
        }
        join_all(lookups).await.iter().all(|found| found.contains(&true))
    }
}

async fn may_contain(files: &dyn BlockFiles, size: u64, key: u64) -> bool {
    let (number, range) = segment_of(key, size);
    let Ok(segment) = files.read(FILTER_FILE, range.clone()).await else { return true };
    if !bloom::is_intact(&segment, number) {
        files.discard(FILTER_FILE, range);
        return true;
    }
    bloom::contains(&segment, key)
}
