//! Converts the row numbers of a file to the selections of the Parquet reader.

use std::ops::Range;

use parquet::arrow::arrow_reader::{RowGroupSelection, RowSelection};

use super::source::Source;
use crate::{BlockError, Result};

/// Converts sorted, disjoint row ranges of a file into per-row-group selections.
pub(super) fn group_selections(
    source: &Source,
    ranges: &[Range<u64>],
) -> Result<Vec<RowGroupSelection>> {
    let mut out = Vec::new();
    let (mut start, mut next) = (0u64, 0);
    for (g, group) in source.metadata.metadata().row_groups().iter().enumerate() {
        let end = start + u64::try_from(group.num_rows()).unwrap_or(0);
        let mut local: Vec<Range<usize>> = Vec::new();
        while let Some(range) = ranges.get(next).filter(|r| r.start < end) {
            let part = range.start.max(start)..range.end.min(end);
            if part.start < part.end {
                local.push((part.start - start) as usize..(part.end - start) as usize);
            }
            if range.end > end {
                break;
            }
            next += 1;
        }
        if local.windows(2).any(|w| w[0].end > w[1].start) {
            return Err(BlockError::corrupt(source.name, "rows of two series overlap"));
        }
        if !local.is_empty() {
            let rows = (end - start) as usize;
            let selection = RowSelection::from_consecutive_ranges(local.into_iter(), rows);
            out.push(RowGroupSelection::new(g, Some(selection)));
        }
        start = end;
    }
    match ranges.last() {
        Some(last) if last.end > start => {
            let detail = format!("requested rows up to {}, but the file has {start}", last.end);
            Err(BlockError::corrupt(source.name, detail))
        }
        _ => Ok(out),
    }
}
