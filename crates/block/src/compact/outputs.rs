//! The output blocks of a compaction, and the routing of series to them.

use std::ops::RangeInclusive;
use std::path::Path;

use ulid::Ulid;
use varve_model::{ErrorKind, Exemplar, TimeRange};

use super::series::{CompactSeries, Part};
use super::{CompactError, CompactSpec, CompactTarget};
use crate::write::MetadataBatch;
use crate::{BlockError, BlockReader, BlockSpec, BlockWriter, FinishedBlock, Provenance};

/// The output blocks of one pass over the sources.
pub(super) struct Outputs(Vec<Output>);

struct Output {
    shard: Shard,
    /// The times of the block's exemplars. An exemplar may be outside the range of its source block,
    /// so the first and the last period are unbounded.
    exemplar_times: TimeRange,
    writer: BlockWriter,
}

/// The plan for one output block: its compaction target, time range and series hash range.
#[derive(Clone, Debug)]
pub(super) struct Shard {
    /// The index of the block's target in `CompactSpec::targets`.
    pub(super) target: usize,
    time: TimeRange,
    hashes: RangeInclusive<u64>,
}

/// Plans the output blocks: one for each target, time period and hash range.
pub(super) fn plan_shards(spec: &CompactSpec) -> Vec<Shard> {
    let (mut shards, all) = (Vec::new(), spec.range);
    for (target, CompactTarget { periods, .. }) in spec.targets.iter().enumerate() {
        let periods = if periods.is_empty() { std::slice::from_ref(&all) } else { periods };
        let times =
            periods.iter().map(|p| TimeRange::new(p.start.max(all.start), p.end.min(all.end)));
        for time in times.filter(|time| !time.is_empty()) {
            shards.extend(spec.hashes.iter().cloned().map(|hashes| Shard { target, time, hashes }));
        }
    }
    shards
}

impl Outputs {
    pub(super) fn create(
        sources: &[BlockReader],
        spec: &CompactSpec,
        dir: &Path,
        shards: &[Shard],
        new_id: &mut dyn FnMut() -> Ulid,
    ) -> Result<Self, CompactError> {
        let entries = || sources.iter().map(BlockReader::entry);
        let create = |shard: &Shard| {
            let (id, target) = (new_id(), &spec.targets[shard.target]);
            // A rollup does not replace the raw blocks that it is built from.
            let replaced = entries().filter(|e| e.resolution == target.resolution.ms());
            let replaced = replaced.flat_map(|e| e.sources.iter().copied().chain([e.id]));
            let mut sources: Vec<Ulid> = replaced.chain(target.replaces.iter().copied()).collect();
            sources.sort_unstable();
            sources.dedup();
            let block = BlockSpec {
                min_hash: *shard.hashes.start(),
                max_hash: *shard.hashes.end(),
                level: entries().map(|e| e.level + 1).max().unwrap_or_default(),
                resolution: target.resolution,
                lacks_moments: entries().any(|e| e.lacks_moments),
                source_version: target.source_version,
                clean_version: if spec.clean_version > target.source_version {
                    spec.clean_version
                } else {
                    0
                },
                sources,
                provenance: Provenance::merge(entries().map(|e| &e.provenance)),
                created_ms: spec.created_ms,
                ..BlockSpec::new(id, spec.tenant.clone(), shard.time)
            };
            let dir = dir.join(id.to_string());
            std::fs::create_dir(&dir).map_err(BlockError::io("create", &dir))?;
            let writer = BlockWriter::with_layout(&dir, block, spec.layout)?;
            let TimeRange { start, end } = shard.time;
            let exemplar_times = TimeRange::new(
                if start == spec.range.start { i64::MIN } else { start },
                if end == spec.range.end { i64::MAX } else { end },
            );
            Ok(Output { shard: shard.clone(), exemplar_times, writer })
        };
        shards
            .iter()
            .map(create)
            .collect::<crate::Result<_>>()
            .map(Self)
            .map_err(CompactError::Output)
    }

    /// Returns the range of series hashes that covers all outputs.
    pub(super) fn hashes(&self) -> RangeInclusive<u64> {
        let all = || self.0.iter().map(|output| &output.shard.hashes);
        let ends = all().map(|h| *h.start()).min().zip(all().map(|h| *h.end()).max());
        ends.map_or(0..=u64::MAX, |(first, last)| first..=last)
    }

    pub(super) fn push(&mut self, series: &CompactSeries) -> Result<(), CompactError> {
        let hash = series.labels.hash64();
        let outputs = self.0.iter_mut().filter(|output| output.shard.hashes.contains(&hash));
        for Output { shard, exemplar_times, writer } in outputs {
            let part = &series.parts[shard.target];
            if part.is_empty() {
                continue;
            }
            let Part { segments, exemplars, .. } = part;
            // Segments are in time order, and no segment crosses the time boundary of an output
            // block.
            let upto = |time: i64| segments.partition_point(|segment| segment.max_time() <= time);
            let in_range = &segments[upto(shard.time.start)..upto(shard.time.end)];
            let exemplars = exemplars.iter().filter(|e| exemplar_times.contains(e.timestamp));
            let exemplars: Vec<Exemplar> = exemplars.cloned().collect();
            let written = writer.push_segments(&series.labels, in_range, &exemplars);
            written.map_err(|error| match error.kind() {
                ErrorKind::Corrupt => part.attribute_error(error),
                _ => CompactError::Output(error),
            })?;
        }
        Ok(())
    }

    pub(super) fn append_metadata(&mut self, batch: &MetadataBatch) -> Result<(), CompactError> {
        let append = |output: &mut Output| output.writer.append_metadata(batch);
        self.0.iter_mut().try_for_each(append).map_err(CompactError::Output)
    }

    /// Estimates the peak memory of the writers, in bytes.
    pub(super) fn memory(&self) -> u64 {
        self.0.iter().map(|output| output.writer.memory()).sum()
    }

    /// Finishes and returns the blocks that have at least one series.
    pub(super) fn finish(self) -> Result<Vec<FinishedBlock>, CompactError> {
        let written = self.0.into_iter().filter(|output| !output.writer.is_empty());
        written.map(|output| output.writer.finish().map_err(CompactError::Output)).collect()
    }
}
