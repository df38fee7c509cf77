//! Loads the memory of several series into the CPU cache before they are processed one by one.
//!
//! The samples of a series are behind three dependent pointers, and a head is far larger than the
//! cache. These functions follow one level of pointers at a time for a whole group. The loads of a
//! level are independent, so the CPU waits for all of them at once.

use std::hint::black_box;

use smallvec::SmallVec;

use crate::series::Series;

/// Number of series whose cache misses overlap.
pub(crate) const GROUP_SERIES: usize = 32;

/// The series that are prefetched together.
pub(crate) type SeriesGroup<'a> = SmallVec<&'a Series, GROUP_SERIES>;

/// Loads the series themselves and the headers of their open buffers.
pub(crate) fn headers(group: &[&Series]) {
    for series in group {
        black_box((series.reference, series.newest, series.record.as_bytes().len()));
        black_box((series.open.is_some(), series.labels_sealed));
    }
    for open in group.iter().filter_map(|series| series.open.as_ref()) {
        black_box((open.last_index, open.len(), open.floats().as_bytes().len()));
        black_box(std::sync::Arc::strong_count(open));
    }
}

/// Loads the label pair IDs and the locations of the sealed chunks.
pub(crate) fn records(group: &[&Series]) {
    for record in group.iter().map(|series| series.record.as_bytes()) {
        black_box((record.first().copied(), record.last().copied()));
    }
}

/// Loads the ends of the open buffers, to which an append writes.
pub(crate) fn buffer_ends(group: &[&Series]) {
    for open in group.iter().filter_map(|series| series.open.as_ref()) {
        black_box(open.floats().as_bytes().last().copied());
    }
}

/// Loads the starts of the open buffers.
pub(crate) fn buffer_starts(group: &[&Series]) {
    for series in group {
        black_box(series.open.as_ref().and_then(|open| open.floats().as_bytes().first().copied()));
    }
}
