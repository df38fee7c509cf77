//! Groups matching series into the batches whose samples are read together.
//!
//! Each batch creates its own decoders and decompresses whole pages. A shard that selects a few
//! series from every page therefore needs batches that span many pages.

use std::future::ready;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

use super::rows::MatchedSeries;
use crate::Result;

/// The target size of a batch, in bytes of encoded samples.
const BATCH_BYTES: u64 = 4 << 20;
/// The lower bound of the row limit of a batch.
const MIN_ROWS: u64 = 64;
/// The upper bound of the row limit of a batch.
const MAX_ROWS: u64 = 16 << 10;
/// The maximum number of series in a joined batch.
const MAX_SERIES: usize = 4096;

/// The limits of a batch, in rows of `samples.parquet`.
#[derive(Clone, Copy)]
struct Limits {
    /// The maximum number of rows that the series have.
    rows: u64,
    /// The maximum distance from the first to the last row of a joined batch. It bounds the bytes
    /// that are fetched for series that are far apart.
    span: u64,
}

/// Consecutive matching series, with their total number of rows.
struct Batch<L> {
    series: Vec<MatchedSeries<L>>,
    rows: u64,
}

/// Regroups `found` into non-empty batches. `row_bytes` is the average encoded size of a row.
pub(super) fn batched<L: Send + 'static>(
    found: BoxStream<'static, Result<Vec<MatchedSeries<L>>>>,
    row_bytes: u64,
) -> BoxStream<'static, Result<Vec<MatchedSeries<L>>>> {
    let span = BATCH_BYTES / row_bytes.max(1);
    let limits = Limits { rows: span.clamp(MIN_ROWS, MAX_ROWS), span };
    let mut pending = Batch { series: Vec::new(), rows: 0 };
    let regroup = move |matched: Option<Vec<MatchedSeries<L>>>| {
        let mut complete = Vec::new();
        match matched {
            Some(matched) => {
                let parts = split(matched, limits.rows).into_iter();
                complete.extend(parts.filter_map(|part| pending.join(part, limits)));
            }
            None => complete.push(std::mem::take(&mut pending.series)),
        }
        complete.retain(|batch| !batch.is_empty());
        stream::iter(complete).map(Ok)
    };
    let end = stream::once(ready(Ok(None)));
    found.map_ok(Some).chain(end).map_ok(regroup).try_flatten().boxed()
}

impl<L> Batch<L> {
    /// Appends `next` if the limits allow it. Otherwise, replaces this batch with `next` and returns
    /// the replaced series.
    fn join(&mut self, mut next: Self, limits: Limits) -> Option<Vec<MatchedSeries<L>>> {
        let ends = self.series.first().zip(next.series.last());
        let span = ends.map(|(a, b)| b.sample_rows().end.saturating_sub(a.sample_rows().start));
        if span.is_none_or(|span| span > limits.span)
            || self.rows + next.rows > limits.rows
            || self.series.len() + next.series.len() > MAX_SERIES
        {
            return Some(std::mem::replace(self, next).series);
        }
        self.series.append(&mut next.series);
        self.rows += next.rows;
        None
    }
}

/// Splits series into batches of at most `max_rows` rows. A larger series gets its own batch.
fn split<L>(matched: Vec<MatchedSeries<L>>, max_rows: u64) -> Vec<Batch<L>> {
    let rows = matched.iter().map(|one| u64::try_from(one.rows).unwrap_or(0)).sum();
    if rows <= max_rows && !matched.is_empty() {
        return vec![Batch { series: matched, rows }];
    }
    let mut out: Vec<Batch<L>> = Vec::new();
    for one in matched {
        let rows = u64::try_from(one.rows).unwrap_or(0);
        match out.last_mut() {
            Some(batch) if batch.rows + rows <= max_rows => {
                batch.series.push(one);
                batch.rows += rows;
            }
            _ => out.push(Batch { series: vec![one], rows }),
        }
    }
    out
}
