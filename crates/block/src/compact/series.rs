//! Merges the data of one series from several source blocks. Encoded rows are copied unchanged,
//! unless several sources have samples in the same row, or the output has rows of another length.

use ulid::Ulid;
use varve_model::rollup::{Resolution, Rollup};
use varve_model::{
    DAY_MS, Exemplar, FloatSamples, HistogramSamples, Labels, TimeRange, window_end,
};

use super::sources::{SourceRow, SourceSeries};
use super::{CompactError, CompactSpec, CompactTarget};
use crate::ha::{Columns, lost_samples};
use crate::merge::{Merger, merge_chunks};
use crate::rollup::cut;
use crate::schema::MAX_DAY_ROW_SAMPLES;
use crate::write::Segment;
use crate::{BlockError, ChunkKind, EncodedChunk, EncodedRollup, EncodedSeries};

/// A merged series that is ready to be written.
pub(super) struct CompactSeries {
    pub(super) labels: Labels,
    /// The output data for each compaction target, in the order of `CompactSpec::targets`.
    pub(super) parts: Vec<Part>,
}

/// The data of one series for one resolution.
#[derive(Default)]
pub(super) struct Part {
    pub(super) segments: Vec<Segment>,
    /// The ID of the block that each segment came from. For a segment merged from several blocks,
    /// this is the ID of one of them.
    blocks: Vec<Ulid>,
    pub(super) exemplars: Vec<Exemplar>,
}

/// All decoded raw samples of a series.
struct Samples {
    floats: FloatSamples,
    histograms: HistogramSamples,
    /// The sorted timestamps of both floats and histograms.
    times: Vec<i64>,
}

/// Merges series one at a time and builds the requested rollups from their raw samples.
pub(super) struct SeriesMerger<'a> {
    /// The compaction targets. An entry is `None` if the current pass over the sources writes no
    /// block for that target.
    targets: Vec<Option<&'a CompactTarget>>,
    /// Whether the compaction covers exactly one aligned week.
    is_week: bool,
    merger: Merger,
}

impl<'a> SeriesMerger<'a> {
    pub(super) fn new(spec: &'a CompactSpec, is_active: impl Fn(usize) -> bool) -> Self {
        let targets = spec.targets.iter().enumerate();
        let targets = targets.map(|(i, target)| is_active(i).then_some(target)).collect();
        Self { targets, is_week: spec.range.is_week(), merger: Merger::default() }
    }

    pub(super) fn merge(
        &mut self,
        mut series: SourceSeries,
    ) -> Result<CompactSeries, CompactError> {
        if !series.compared.is_empty() && !series.rows.is_empty() {
            series.rows = self.without_filled_periods(&series)?;
        }
        let is_rollup = |target: &&CompactTarget| target.resolution != Resolution::Raw;
        let mut samples = None;
        if !series.rows.is_empty() && self.targets.iter().flatten().any(is_rollup) {
            samples = Some(self.decode(&series.rows)?);
        }
        // The rollups of a series should not overlap. If they do, the earliest rollup takes
        // precedence.
        series.rollups.sort_by_key(|(block, _, rollup)| (rollup.min_time(), *block));
        let mut parts = Vec::with_capacity(self.targets.len());
        for i in 0..self.targets.len() {
            parts.push(match self.targets[i] {
                None => Part::default(),
                Some(target) if target.resolution == Resolution::Raw => {
                    let (rows, exemplars) = (&mut series.rows, &mut series.exemplars);
                    let is_week = self.is_week && target.periods.is_empty();
                    self.merge_raw(std::mem::take(rows), std::mem::take(exemplars), is_week)?
                }
                Some(target) => roll_up(target, &series.rollups, samples.as_ref())?,
            });
        }
        Ok(CompactSeries { labels: series.labels, parts })
    }

    /// Returns the rows of a series without the periods that its compared rows have filled.
    fn without_filled_periods(
        &mut self,
        SourceSeries { labels, rows, compared, .. }: &SourceSeries,
    ) -> Result<Vec<SourceRow>, CompactError> {
        let stored = self.columns(compared, TimeRange::ALL)?;
        let (floats, histograms) = lost_samples(self.columns(rows, TimeRange::ALL)?, &stored);
        let chunks = EncodedSeries::encode(labels.clone(), &floats, &histograms).chunks;
        Ok(chunks.into_iter().map(|chunk| SourceRow { source: rows[0].source, chunk }).collect())
    }

    /// Decodes and merges the samples of `rows` in `range`.
    fn columns(&mut self, rows: &[SourceRow], range: TimeRange) -> Result<Columns, CompactError> {
        let merged = self.merger.merge(rows.iter().map(|row| &row.chunk), range);
        merged.map_err(|error| attribute_error(rows.iter().map(|r| (r.source.1, &r.chunk)), error))
    }

    fn decode(&mut self, rows: &[SourceRow]) -> Result<Samples, CompactError> {
        let (floats, histograms) = self.columns(rows, TimeRange::ALL)?;
        let mut times = floats.times.clone();
        if !histograms.is_empty() {
            times.extend(&histograms.times);
            times.sort_unstable();
        }
        Ok(Samples { floats, histograms, times })
    }

    /// Merges the raw data of a series. `is_week` is set if the output is a week block.
    fn merge_raw(
        &mut self,
        mut rows: Vec<SourceRow>,
        mut exemplars: Vec<Exemplar>,
        is_week: bool,
    ) -> Result<Part, CompactError> {
        exemplars.sort_by(Exemplar::total_cmp);
        exemplars.dedup();
        let window = |row: &SourceRow| window_end(row.chunk.max_time);
        let day = |row: &SourceRow| TimeRange::aligned(row.chunk.max_time, DAY_MS);
        // The sort is stable, so rows from one source keep their order.
        rows.sort_by_key(window);
        let mut part = Part { exemplars, ..Part::default() };
        for rows in rows.chunk_by(|a, b| day(a) == day(b)) {
            let chunks = || rows.iter().map(|row| &row.chunk);
            let is_one_row = is_week
                && chunks().all(|chunk| chunk.kind == ChunkKind::Float)
                && chunks().map(|chunk| chunk.count as usize).sum::<usize>() <= MAX_DAY_ROW_SAMPLES;
            if is_one_row && rows.len() == 1 {
                part.copy(rows);
            } else if is_one_row || chunks().any(|chunk| chunk.view().spans_windows()) {
                self.combine(rows, day(&rows[0]), &mut part)?;
            } else {
                for rows in rows.chunk_by(|a, b| window(a) == window(b)) {
                    if rows.iter().all(|row| row.source == rows[0].source) {
                        part.copy(rows);
                    } else {
                        self.combine(rows, TimeRange::window(window(&rows[0])), &mut part)?;
                    }
                }
            }
        }
        Ok(part)
    }

    /// Decodes `rows`, which are within `range`, and appends their samples to `part`.
    fn combine(
        &mut self,
        rows: &[SourceRow],
        range: TimeRange,
        part: &mut Part,
    ) -> Result<(), CompactError> {
        let (floats, histograms) = self.columns(rows, range)?;
        part.blocks.push(rows[0].source.1);
        part.segments.push(Segment::Columns(floats, histograms));
        Ok(())
    }
}

/// Builds the rollup of one series for `target`. Concatenates the existing `rollups`, which must be
/// in time order, and computes the missing windows from the raw `samples`.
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
        times.extend(samples.times.iter().filter(|t| rollup.windows.containing(**t).is_none()));
        rollup.fill(target.resolution, &samples.floats, &samples.histograms);
    }
    times.sort_unstable();
    times.dedup();
    Ok(Part::from_rollup(target, rollup, times))
}

impl Part {
    /// Splits a rollup into one segment for each time range in `target.periods`. `times` holds the
    /// timestamps of all raw samples that the rollup was built from.
    fn from_rollup(target: &CompactTarget, rollup: Rollup, times: Vec<i64>) -> Self {
        let part = |period: &TimeRange| {
            let times = times.iter().copied().filter(|time| period.contains(*time));
            Segment::Rollup(cut(rollup.clone(), target.resolution, *period), times.collect())
        };
        let mut segments = match target.periods.as_slice() {
            [] => vec![Segment::Rollup(rollup, times)],
            periods => periods.iter().map(part).collect(),
        };
        segments.retain(|segment| !segment.is_empty());
        Self { segments, ..Self::default() }
    }

    /// Appends `rows` without decoding them.
    fn copy(&mut self, rows: &[SourceRow]) {
        self.blocks.extend(rows.iter().map(|row| row.source.1));
        self.segments.extend(rows.iter().map(|row| Segment::Encoded(row.chunk.clone())));
    }

    /// Returns whether the series has no samples and no exemplars.
    pub(super) fn is_empty(&self) -> bool {
        self.segments.is_empty() && self.exemplars.is_empty()
    }

    /// Converts a write error to a compaction error. If a row that was copied from a source block
    /// is corrupt, the result identifies that block.
    pub(super) fn attribute_error(&self, error: BlockError) -> CompactError {
        let segments = self.segments.iter().zip(&self.blocks);
        let encoded = segments.filter_map(|(segment, block)| match segment {
            Segment::Encoded(row) => Some((*block, row)),
            Segment::Columns(..) | Segment::Rollup(..) => None,
        });
        attribute_error(encoded, error)
    }
}

/// Finds the cause of `error` by decoding `rows`. Returns a source error for the first row that
/// fails to decode. If all rows decode, returns `error` as an output error.
fn attribute_error<'a>(
    mut rows: impl Iterator<Item = (Ulid, &'a EncodedChunk)>,
    error: BlockError,
) -> CompactError {
    let decode = |row| merge_chunks([row], TimeRange::ALL).err();
    let damaged = rows.find_map(|(block, row)| Some(CompactError::source(block, decode(row)?)));
    damaged.unwrap_or(CompactError::Output(error))
}
