//! Finds earlier imports that have given the same series other labels. Sums would count the series
//! of both imports.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt;
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::Snapshot;
use varve_model::{DAY_MS, Labels, MatchOp, Matcher, TimeRanges};

use super::label_sample::LabelSample;
use super::stored::name_matcher;
use super::undo::undo_command;
use super::{Import, Job};
use crate::error::Result;

impl Import {
    /// Returns a refusal for each label that `jobs` drop and that earlier imports have kept. `jobs`
    /// must have one tenant and must not be empty.
    pub(super) async fn check_earlier_imports(&self, jobs: &[Job]) -> Result<Vec<String>> {
        let Job { tenant, relabeling, .. } = &jobs[0];
        let (snapshot, mut refusals) = (self.catalog.refresh(tenant).await?, Vec::new());
        let all = snapshot.all_blocks().await?;
        let blocks = jobs.chunk_by(Job::is_same_stream).flat_map(|jobs| last_days(&all, jobs));
        let blocks: BTreeMap<Ulid, &BlockEntry> = blocks.map(|block| (block.id, block)).collect();
        for name in relabeling.replica_labels() {
            let mut imports = BTreeSet::new();
            for &block in blocks.values() {
                let matchers = vec![Matcher::new(MatchOp::NotEqual, name, "")?];
                let series = self.reader(&snapshot, block.clone()).series(matchers, 1);
                if series.try_any(async |batch| !batch.is_empty()).await? {
                    imports.extend(block.provenance.imports());
                }
            }
            if !imports.is_empty() {
                refusals.push(format!(
                    "an earlier import into tenant {tenant} has kept the replica label {name}, so \
                     sums would count its series again; run `{}` first",
                    undo_command(&imports)
                ));
            }
        }
        Ok(refusals)
    }

    /// Returns a warning if earlier imports have most series of `sample` only with other external
    /// labels. `jobs` must have one stream.
    pub(super) async fn compare_earlier_imports(
        &self,
        jobs: &[Job],
        sample: &LabelSample,
        snapshot: &Snapshot,
    ) -> Result<Option<String>> {
        let (all, matcher) = (snapshot.all_blocks().await?, name_matcher(sample.names())?);
        let (mut equal, mut similar) = (BTreeSet::new(), BTreeMap::<_, (_, BTreeSet<Ulid>)>::new());
        for block in last_days(&all, jobs) {
            let mut batches = self.reader(snapshot, block.clone()).series(vec![matcher.clone()], 0);
            while let Some(batch) = batches.try_next().await? {
                for earlier in &batch {
                    for new in sample.series(earlier.metric_name()) {
                        if new == earlier {
                            equal.insert(new);
                        } else if self.may_be_relabeled(earlier, new) {
                            let first = || (earlier.clone(), BTreeSet::new());
                            let (example, imports) = similar.entry(new).or_insert_with(first);
                            if example == earlier {
                                imports.extend(block.provenance.imports());
                            }
                        }
                    }
                }
            }
        }
        similar.retain(|new, _| !equal.contains(new));
        let example = similar.first_key_value().filter(|_| similar.len() >= equal.len());
        Ok(example.map(|(new, (earlier, imports))| {
            format!(
                "an earlier import has series such as {earlier}, and this import has {new}. If both \
                 come from the same server, queries such as sum() will count them twice. In that \
                 case, run `{}`, and then repeat this import",
                undo_command(imports)
            )
        }))
    }

    /// Returns whether adding or omitting `--external-label` can turn `earlier` into `new`. Another
    /// value of a label identifies another server, unless `origins.rs` finds the same source.
    fn may_be_relabeled(&self, earlier: &Labels, new: &Labels) -> bool {
        new.iter().all(|(name, value)| match earlier.get(name) {
            "" => self.options.external_labels.contains_key(name),
            other => other == value,
        })
    }
}

/// Returns the blocks of each import's last day in the period of `jobs`.
fn last_days<'a>(blocks: &'a [BlockEntry], jobs: &[Job]) -> Vec<&'a BlockEntry> {
    let times: TimeRanges = jobs.iter().map(|job| job.range).collect();
    let mut blocks = Vec::from_iter(blocks.iter().filter(|block| {
        block.provenance.is_only_imported()
            && block.quarantine_reason.is_none()
            && times.overlaps(block.span())
    }));
    let period_end = jobs.iter().map(|job| job.range.end).max().unwrap_or(i64::MAX);
    let mut ends = BTreeMap::<&[Ulid], i64>::new();
    for &block in &blocks {
        let end = ends.entry(block.provenance.imports()).or_insert(i64::MIN);
        *end = block.max_time.min(period_end).max(*end);
    }
    blocks.retain(|block| block.max_time > ends[block.provenance.imports()].saturating_sub(DAY_MS));
    blocks
}
