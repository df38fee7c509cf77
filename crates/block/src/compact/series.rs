//! One series out of several sources: rows that are copied, and columns of
//! those windows that overlap.

use ulid::Ulid;
use varve_model::rollup::{Resolution, Rollup};
use varve_model::{Exemplar, FloatSamples, HistogramSamples, Labels, TimeRange, window_end};

use super::sources::{SourceRow, SourceSeries};
use super::{CompactError, CompactTarget};
use crate::merge::{Merger, merge_chunks};
use crate::rollup::cut;
use crate::write::Piece;
use crate::{BlockError, EncodedChunk, EncodedRollup};

/// A series, to be written.
pub(super) struct CompactSeries {
    pub(super) labels: Labels,
    /// What each target has of it.
    pub(super) parts: Vec<Part>,
}

/// What is written of a series in one resolution.
#[derive(Default)]
pub(super) struct Part {
    pub(super) pieces: Vec<Piece>,
    /// The block that each piece is from; one of them where it is merged.
    blocks: Vec<Ulid>,
    pub(super) exemplars: Vec<Exemplar>,
}

/// All samples of a series.
struct Samples {
    floats: FloatSamples,
    histograms: HistogramSamples,
    /// The times of both.
    times: Vec<i64>,
}

/// Merges one series after another, and makes rollups of raw samples where those
/// are wanted.
pub(super) struct SeriesMerger<'a> {
    /// `None` of those that are not made now.
    targets: Vec<Option<&'a CompactTarget>>,
    merger: Merger,
}

impl<'a> SeriesMerger<'a> {
    pub(super) fn new(targets: &'a [CompactTarget], is_made: impl Fn(usize) -> bool) -> Self {
        let targets = targets.iter().enumerate().map(|(i, target)| is_made(i).then_some(target));
        Self { targets: targets.collect(), merger: Merger::default() }
    }

    pub(super) fn merge(
        &mut self,
        mut series: SourceSeries,
    ) -> Result<CompactSeries, CompactError> {
        let is_rollup = |target: &&CompactTarget| target.resolution != Resolution::Raw;
        let mut samples = None;
        if !series.rows.is_empty() && self.targets.iter().flatten().any(is_rollup) {
            samples = Some(self.decode(&series.rows)?);
        }
        // Rollups do not overlap; of such that do all the same the first counts.
        series.rollups.sort_by_key(|(block, _, rollup)| (rollup.min_time(), *block));
        let mut parts = Vec::with_capacity(self.targets.len());
        for i in 0..self.targets.len() {
            parts.push(match self.targets[i] {
                None => Part::default(),
                Some(target) if target.resolution == Resolution::Raw => {
                    let (rows, exemplars) = (&mut series.rows, &mut series.exemplars);
                    self.merge_raw(std::mem::take(rows), std::mem::take(exemplars))?
                }
                Some(target) => roll_up(target, &series.rollups, samples.as_ref())?,
            });
        }
        Ok(CompactSeries { labels: series.labels, parts })
    }

    fn decode(&mut self, rows: &[SourceRow]) -> Result<Samples, CompactError> {
        let merged = self.merger.merge(rows.iter().map(|row| &row.chunk), TimeRange::ALL);
        let (floats, histograms) =
            merged.map_err(|error| blame(rows.iter().map(|r| (r.source.1, &r.chunk)), error))?;
        let mut times = floats.times.clone();
        if !histograms.is_empty() {
            times.extend(&histograms.times);
            times.sort_unstable();
        }
        Ok(Samples { floats, histograms, times })
    }

    fn merge_raw(
        &mut self,
        mut rows: Vec<SourceRow>,
        mut exemplars: Vec<Exemplar>,
    ) -> Result<Part, CompactError> {
        exemplars.sort_by(Exemplar::total_cmp);
        exemplars.dedup();
        let window = |row: &SourceRow| window_end(row.chunk.max_time);
        // Rows of one source stay in their order.
        rows.sort_by_key(window);
        let mut pieces = Vec::with_capacity(rows.len());
        let mut blocks = Vec::with_capacity(rows.len());
        let mut rest = rows.into_iter().peekable();
        while let Some(first) = rest.next() {
            let end = window(&first);
            let (mut same, mut alone) = (vec![first], true);
            while let Some(row) = rest.next_if(|row| window(row) == end) {
                alone &= row.source == same[0].source;
                same.push(row);
            }
            if alone {
                blocks.extend(same.iter().map(|row| row.source.1));
                pieces.extend(same.into_iter().map(|row| Piece::Coded(row.chunk)));
            } else {
                let merged =
                    self.merger.merge(same.iter().map(|r| &r.chunk), TimeRange::window(end));
                let rows = same.iter().map(|r| (r.source.1, &r.chunk));
                let (floats, histograms) = merged.map_err(|error| blame(rows, error))?;
                blocks.push(same[0].source.1);
                pieces.push(Piece::Columns(floats, histograms));
            }
        }
        Ok(Part { pieces, blocks, exemplars })
    }
}

/// Joins rollups of the target's resolution, which are in order of time, and makes the windows
/// that they lack of raw samples.
fn roll_up(
    target: &CompactTarget,
    rollups: &[(Ulid, TimeRange, EncodedRollup)],
    samples: Option<&Samples>,
) -> Result<Part, CompactError> {
    let (mut rollup, mut times) = (Rollup::default(), Vec::new());
    for (block, range, more) in rollups {
        let appended = more.append_to(&mut rollup, *range);
        let appended = appended.and_then(|()| more.all_times(&mut times));
        appended.map_err(|e| CompactError::source(*block, e))?;
    }
    if let Some(samples) = samples {
        times.extend(samples.times.iter().filter(|t| rollup.windows.holding(**t).is_none()));
        rollup.fill(target.resolution, &samples.floats, &samples.histograms);
    }
    times.sort_unstable();
    times.dedup();
    Ok(Part::of_rollup(target, rollup, times))
}

impl Part {
    /// Windows, cut into a piece for each of the target's periods. `times` are those of
    /// all samples that they were made of.
    fn of_rollup(target: &CompactTarget, rollup: Rollup, times: Vec<i64>) -> Self {
        let part = |period: &TimeRange| {
            let times = times.iter().copied().filter(|time| period.contains(*time));
            Piece::Rollup(cut(rollup.clone(), target.resolution, *period), times.collect())
        };
        let mut pieces = match target.periods.as_slice() {
            [] => vec![Piece::Rollup(rollup, times)],
            some => some.iter().map(part).collect(),
        };
        pieces.retain(|piece| !piece.is_empty());
        Self { pieces, ..Self::default() }
    }

    /// Whether nothing is left of the series.
    pub(super) fn is_empty(&self) -> bool {
        self.pieces.is_empty() && self.exemplars.is_empty()
    }

    /// Finds out whether a source is to blame for an error of writing this.
    pub(super) fn blame(&self, error: BlockError) -> CompactError {
        let pieces = self.pieces.iter().zip(&self.blocks);
        let coded = pieces.filter_map(|(piece, block)| match piece {
            Piece::Coded(row) => Some((*block, row)),
            Piece::Columns(..) | Piece::Rollup(..) => None,
        });
        blame(coded, error)
    }
}

/// Finds out which block has a row that does not decode.
fn blame<'a>(
    mut rows: impl Iterator<Item = (Ulid, &'a EncodedChunk)>,
    error: BlockError,
) -> CompactError {
    let decode = |row| merge_chunks([row], TimeRange::ALL).err();
    let damaged = rows.find_map(|(block, row)| Some(CompactError::source(block, decode(row)?)));
    damaged.unwrap_or(CompactError::Output(error))
}
