//! Builds a block's label filters from its vocabulary.

use std::path::Path;

use varve_model::METRIC_NAME;

use super::BlockSpec;
use super::vocabulary::Vocabulary;
use crate::filter::bloom::{self, BYTES_PER_KEY, CHECKSUM_BYTES, LabelKeys};
use crate::filter::file::{SEGMENT_BYTES, segment_of};
use crate::{BlockError, FILTER_FILE, FileMeta, LabelFilter, Result};

/// Maximum number of keys in the entry of a block that covers all hashes. A narrower block gets its
/// share of this number, so that a catalog leaf stays small if it lists many partitions.
const MAX_ENTRY_KEYS: u64 = 32 << 10;
/// Number of keys that the entry of even the narrowest block may have.
const NARROW_ENTRY_KEYS: u64 = 512;
/// Number of keys for which the smallest filter is sized. Smaller filters have more false positives.
const MIN_ENTRY_KEYS: usize = 16;

/// The filters of a block.
pub(super) struct Filters {
    /// The filter for the catalog entry, unless even the label names do not fit in it.
    pub(super) entry: Option<LabelFilter>,
    /// The filter file, unless the entry's filter has all values.
    pub(super) file: Option<(String, FileMeta)>,
}

impl Filters {
    /// Builds the filter for the catalog entry, and writes the filter file if it is needed.
    pub(super) fn write(dir: &Path, vocabulary: &Vocabulary, spec: &BlockSpec) -> Result<Self> {
        let width = spec.max_hash.saturating_sub(spec.min_hash);
        let share = width / (u64::MAX / MAX_ENTRY_KEYS);
        let max_keys = share.max(NARROW_ENTRY_KEYS) as usize;
        let values: usize = vocabulary.values.iter().map(|values| values.ids().len()).sum();
        let is_complete = vocabulary.values.len() + values <= max_keys;
        let file = (!is_complete).then(|| write_file(dir, vocabulary, values)).transpose()?;
        Ok(Self { entry: entry_filter(vocabulary, max_keys), file })
    }
}

/// Builds a filter of at most `max_keys` keys. It has every label name, and the values of as many
/// labels as fit: first the metric names, then the labels with the fewest values.
fn entry_filter(vocabulary: &Vocabulary, max_keys: usize) -> Option<LabelFilter> {
    let mut left = max_keys.checked_sub(vocabulary.values.len())?;
    let mut labels: Vec<_> = vocabulary.names.iter().zip(&vocabulary.values).collect();
    labels.sort_by_key(|(name, values)| (*name != METRIC_NAME, values.ids().len(), *name));
    let mut keys = Vec::new();
    for (name, values) in labels {
        let label = LabelKeys::new(name);
        if values.ids().len() <= left {
            left -= values.ids().len();
            keys.push(label.included());
            keys.extend(values.iter().map(|value| label.value(value)));
        } else {
            keys.push(label.omitted());
        }
    }
    let mut segment = vec![0; keys.len().max(MIN_ENTRY_KEYS) * BYTES_PER_KEY + CHECKSUM_BYTES];
    for key in keys {
        bloom::insert(&mut segment, key);
    }
    bloom::write_checksum(&mut segment, 0);
    LabelFilter::new(segment)
}

/// Writes the filter file for a vocabulary with `count` values.
fn write_file(dir: &Path, vocabulary: &Vocabulary, count: usize) -> Result<(String, FileMeta)> {
    let mut bytes = vec![0; (count * BYTES_PER_KEY).next_multiple_of(SEGMENT_BYTES)];
    let size = bytes.len() as u64;
    for (name, values) in vocabulary.names.iter().zip(&vocabulary.values) {
        let label = LabelKeys::new(name);
        for key in values.iter().map(|value| label.value(value)) {
            let (_, range) = segment_of(key, size);
            bloom::insert(&mut bytes[range.start as usize..range.end as usize], key);
        }
    }
    for (number, segment) in bytes.chunks_mut(SEGMENT_BYTES).enumerate() {
        bloom::write_checksum(segment, number as u32);
    }
    let path = dir.join(FILTER_FILE);
    std::fs::write(&path, &bytes).map_err(BlockError::io("write", &path))?;
    let crc32c = crc32c::crc32c(&bytes);
    // The whole file counts as its footer, because a query needs it before any other read.
    Ok((FILTER_FILE.to_owned(), FileMeta { size, crc32c, footer_len: size, footer_crc32c: crc32c }))
}
