//! Per-series storage usage, estimated without reading samples.
//!
//! Sample counts come from the row metadata in `samples.parquet`. To estimate bytes, the size of
//! each page is divided evenly among its rows. The row sizes are then scaled so that they add up to
//! the size of the whole block. The estimate therefore includes labels, shared timestamps and the
//! other files.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::{Labels, Matcher, TimeRanges};

use super::rows::LabelProjection;
use super::sample_table::SampleRow;
use super::scan::scan;
use super::source::Source;
use super::{BlockReader, until_error};
use crate::schema::{SAMPLES, SERIES};
use crate::{BlockError, Estimate, Result};

impl BlockReader {
    /// Streams the series that satisfy all matchers and have a chunk overlapping `times`. Each
    /// series comes with its estimated storage usage within `times`.
    pub fn usage(
        &self,
        matchers: Vec<Matcher>,
        times: TimeRanges,
    ) -> BoxStream<'static, Result<Vec<(Labels, Estimate)>>> {
        if !self.entry().matches_names(&matchers) || !times.overlaps(self.entry().span()) {
            return stream::empty().boxed();
        }
        let (reader, times) = (self.clone(), Arc::new(times));
        let open = async move {
            let inner = &reader.inner;
            let (series, chunks) = futures::try_join!(inner.require(SERIES), inner.chunks())?;
            let sizes = Arc::new(RowSizes::new(&chunks.samples, inner.entry.size())?);
            let matched = scan(series, &reader.gate, matchers, LabelProjection::All);
            let matched = matched.try_filter(|batch| std::future::ready(!batch.is_empty()));
            Ok::<_, BlockError>(matched.and_then(move |matched| {
                let (reader, chunks) = (reader.clone(), chunks.clone());
                let (sizes, times) = (Arc::clone(&sizes), Arc::clone(&times));
                async move {
                    let rows = chunks.locate(&matched).await?;
                    let mut all: Vec<(Labels, Estimate)> =
                        matched.into_iter().map(|f| (f.labels, Estimate::default())).collect();
                    for located in rows.iter().filter(|located| located.row.overlaps(&times)) {
                        let (row, estimate) = (&located.row, &mut all[located.at].1);
                        estimate.series = 1;
                        let bytes = sizes.size_of_row(located.number);
                        for range in times.as_slice() {
                            estimate.samples +=
                                samples_until(row, range.end) - samples_until(row, range.start);
                            estimate.add_spread((row.min_time, row.max_time), 0, bytes, *range);
                        }
                    }
                    all.retain(|(_, estimate)| estimate.series > 0);
                    reader.drop_deleted_usage(all).await
                }
            }))
        };
        until_error(stream::once(open).try_flatten().boxed())
    }

    /// Drops series whose samples are all deleted. Partly deleted series count in full until
    /// compaction rewrites the block.
    async fn drop_deleted_usage(
        &self,
        all: Vec<(Labels, Estimate)>,
    ) -> Result<Vec<(Labels, Estimate)>> {
        if !self.has_deletions() {
            return Ok(all);
        }
        let remaining = self
            .drop_deleted_series(all.iter().map(|(labels, _)| labels.clone()).collect())
            .await?;
        // Both lists are in the same order.
        let mut remaining = remaining.into_iter().peekable();
        let remains = |(labels, _): &(Labels, Estimate)| remaining.next_if_eq(labels).is_some();
        Ok(all.into_iter().filter(remains).collect())
    }
}

/// Returns the number of samples of `row` up to `time`, assuming that they are evenly spaced.
fn samples_until(row: &SampleRow, time: i64) -> u64 {
    let count = u64::try_from(row.count).unwrap_or(0);
    if time >= row.max_time {
        return count;
    } else if time < row.min_time || count == 0 {
        return 0;
    }
    let (passed, all) = (time.abs_diff(row.min_time), row.max_time.abs_diff(row.min_time));
    (u128::from(passed) * u128::from(count - 1) / u128::from(all)) as u64 + 1
}

/// The estimated row sizes of `samples.parquet`. Each (first row, size in bytes) entry applies to
/// all rows up to the next entry.
struct RowSizes(Vec<(u64, f64)>);

impl RowSizes {
    /// Distributes `total` bytes over the rows in proportion to their page sizes.
    fn new(samples: &Source, total: u64) -> Result<Self> {
        let metadata = samples.metadata.metadata();
        // The change in bytes per row at each page boundary, keyed by row.
        let mut changes: BTreeMap<u64, f64> = BTreeMap::new();
        let (mut start, mut all) = (0_u64, 0.0);
        for (g, group) in metadata.row_groups().iter().enumerate() {
            let end = start + u64::try_from(group.num_rows()).unwrap_or(0);
            for column in 0..group.num_columns() {
                let index = metadata.page_index().and_then(|all| all.offset_index(g, column));
                let missing = || BlockError::corrupt(SAMPLES, "missing offset index");
                let pages = index.ok_or_else(missing)?.page_locations();
                let first = |i: usize| match pages.get(i) {
                    Some(page) => start.saturating_add_signed(page.first_row_index).min(end),
                    None => end,
                };
                for (i, page) in pages.iter().enumerate().filter(|(i, _)| first(*i) < first(i + 1))
                {
                    let size = f64::from(page.compressed_page_size.max(0));
                    let each = size / (first(i + 1) - first(i)) as f64;
                    *changes.entry(first(i)).or_default() += each;
                    *changes.entry(first(i + 1)).or_default() -= each;
                    all += size;
                }
            }
            start = end;
        }
        let scale = if all > 0.0 { total as f64 / all } else { 0.0 };
        let mut each = 0.0;
        let sizes = changes.into_iter().map(|(row, change)| {
            each += change;
            (row, each * scale)
        });
        Ok(Self(sizes.collect()))
    }

    /// Returns the estimated size of a row in bytes.
    fn size_of_row(&self, row: u64) -> u64 {
        let next = self.0.partition_point(|(first, _)| *first <= row);
        next.checked_sub(1).map_or(0, |at| self.0[at].1.round() as u64)
    }
}
