//! Restores the raw samples of one day.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures::TryStreamExt;
use varve_block::ha::lost_samples;
use varve_block::merge::merge_chunks;
use varve_block::{BlockWriter, EncodedSeries, block_order};
use varve_model::rollup::RollupNeeds;
use varve_model::{Column, Exemplar, Labels, TimeRange};

use super::{Restored, Step, TenantRestore};
use crate::error::Result;
use crate::import::stored::is_readable_raw;
use crate::sorter::{Fragment, Sorter};
use crate::stored_block::{RollupCursor, StoredBlock, stored_times};

/// The `replica` of the fragments from the restore point.
const EARLIER: u32 = 0;
/// The `replica` of the fragments that the cluster stores.
const STORED: u32 = 1;

impl TenantRestore {
    /// Commits the selected samples in `range` that the cluster lacks, as one block.
    pub(super) async fn restore_samples(
        &self,
        range: TimeRange,
        step: &Step,
        restored: &mut Restored,
    ) -> Result<()> {
        let blocks =
            self.selected_blocks().filter(|block| is_readable_raw(block) && block.overlaps(&range));
        let blocks: Vec<StoredBlock> =
            blocks.map(|block| self.open_restored(block, step)).collect();
        let (sort_dir, block_dir) =
            (self.destination.scratch.create_dir()?, self.destination.scratch.create_dir()?);
        let mut sorter = Sorter::new(sort_dir.path(), block_order);
        let mut rollups = self.read_both(&blocks, range, &mut sorter).await?;
        let (mut sorted, mut exemplars) = (sorter.sorted()?, self.exemplars(&blocks, range).await?);
        let mut writer = BlockWriter::create(block_dir.path(), self.block_spec(step, range))?;
        let mut span: Option<TimeRange> = None;
        while let Some(fragments) = sorted.series(0)? {
            let merge = |replica| {
                merge_chunks(
                    fragments.iter().filter(|f| f.replica == replica).flat_map(|f| &f.chunks),
                    range,
                )
            };
            let (labels, (floats, histograms)) =
                (&fragments[0].labels, lost_samples(merge(EARLIER)?, &merge(STORED)?));
            let (lost, rolled_up) =
                (floats.len() + histograms.len(), stored_times(&mut rollups, labels).await?);
            let is_new = |time: i64| !rolled_up.contains(time);
            let (floats, histograms) =
                (floats.filter_times(is_new), histograms.filter_times(is_new));
            let times = || floats.times.iter().chain(&histograms.times).copied();
            restored.rolled_up += (lost - times().count()) as u64;
            let Some(own) = times()
                .min()
                .zip(times().max())
                .map(|(first, last)| TimeRange::between(first, last))
            else {
                continue;
            };
            if let Some(limit) = self.exceeded_limit(labels, own.end, true) {
                restored.refuse(limit, own);
                continue;
            }
            restored.samples += times().count() as u64;
            span = Some(span.map_or(own, |span| span.hull(own)));
            let mut exemplars = exemplars.remove(labels).unwrap_or_default();
            // An exemplar is usually older than the sample of its scrape.
            let is_stored = fragments.iter().any(|fragment| fragment.replica == STORED);
            exemplars.retain(|exemplar| !is_stored || own.contains(exemplar.timestamp));
            exemplars.sort_by_key(|exemplar| exemplar.timestamp);
            if !self.dry_run {
                writer.push(labels, floats, histograms, &exemplars)?;
            }
        }
        let Some(span) = span else { return Ok(()) };
        restored.times = restored.times.union(&span.into());
        if self.dry_run {
            return Ok(());
        }
        for block in &blocks {
            block
                .reader()
                .scan_metadata(|metric, metadata| writer.metadata(metric, &metadata))
                .await?;
        }
        self.commit(writer).await
    }

    /// Adds the selected series of `blocks` and their stored samples to `sorter`. Returns the stored
    /// rollups that have replaced raw samples in `range`.
    async fn read_both(
        &self,
        blocks: &[StoredBlock],
        range: TimeRange,
        sorter: &mut Sorter,
    ) -> Result<Vec<RollupCursor>> {
        let (tenant, matchers) = (&self.selection.tenant, &self.selection.matchers);
        let (mut hashes, mut names) = (BTreeSet::new(), BTreeSet::new());
        for block in blocks {
            let mut batches = block.stream(|reader| reader.select(matchers.clone(), range));
            while let Some(batch) = batches.try_next().await? {
                for EncodedSeries { labels, chunks } in batch {
                    hashes.insert(labels.hash64());
                    if !names.contains(labels.metric_name()) {
                        names.insert(labels.metric_name().to_owned());
                    }
                    sorter.push(Fragment { part: 0, labels, replica: EARLIER, chunks })?;
                }
            }
        }
        if hashes.is_empty() {
            return Ok(Vec::new());
        }
        let mut add = |EncodedSeries { labels, chunks }: EncodedSeries| match hashes
            .contains(&labels.hash64())
        {
            true => sorter.push(Fragment { part: 0, labels, replica: STORED, chunks }),
            false => Ok(()),
        };
        // Read the ingesters first. A sample that they release in the meantime is in the catalog.
        if let Some(ingesters) = &self.destination.ingesters {
            ingesters.read((tenant, range), &Vec::from_iter(names), &mut add).await?;
        }
        let snapshot = self.destination.catalog.refresh(tenant).await?;
        let (stored, hashes) =
            (snapshot.blocks(range).await?, Arc::<[u64]>::from_iter(hashes.iter().copied()));
        for block in stored.iter().filter(|block| is_readable_raw(block)) {
            let block = self.open_stored(&snapshot, block);
            let mut batches = block.stream(|reader| {
                reader.select_by_hashes(matchers.clone(), range.into(), Arc::clone(&hashes))
            });
            while let Some(batch) = batches.try_next().await? {
                batch.into_iter().try_for_each(&mut add)?;
            }
        }
        let has_expired = range.end <= snapshot.raw_horizon();
        let rollups = stored
            .iter()
            .filter(|b| has_expired && b.is_derived_rollup() && b.quarantine_reason.is_none());
        Ok(rollups
            .map(|block| {
                self.open_stored(&snapshot, block).rollups(
                    matchers.clone(),
                    range,
                    RollupNeeds::default(),
                )
            })
            .collect())
    }

    async fn exemplars(
        &self,
        blocks: &[StoredBlock],
        range: TimeRange,
    ) -> Result<HashMap<Labels, Vec<Exemplar>>> {
        let mut all = HashMap::<Labels, Vec<Exemplar>>::new();
        for block in blocks {
            for series in
                block.reader().exemplars(vec![self.selection.matchers.clone()], range).await?
            {
                all.entry(series.labels).or_default().extend(series.exemplars);
            }
        }
        Ok(all)
    }
}
