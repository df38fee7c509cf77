//! Finds earlier imports that have given the same series other labels. Sums would count the series
//! of both imports.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt;
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::Snapshot;
use varve_model::{DAY_MS, Labels, MatchOp, Matcher, TimeRanges};

use super::job::Destination;
use super::label_sample::LabelSample;
use super::stored::name_matcher;
use super::{Import, Job};
use crate::error::Result;

/// Maximum number of other external label sets that are checked for one stream.
const MAX_ALTERNATIVES: usize = 256;

/// A series of earlier imports that may be a sampled series with other external labels.
struct Counterpart<'a> {
    new: &'a Labels,
    earlier: Labels,
    imports: BTreeSet<Ulid>,
}

impl Counterpart<'_> {
    fn warning(&self) -> String {
        let Self { new, earlier, imports } = self;
        format!(
            "an earlier import has series such as {earlier}, and this import has {new}. If both \
             come from the same server, queries such as sum() will count them twice. In that \
             case, run `{}`, and then repeat this import",
            undo_command(imports)
        )
    }
}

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

    /// Returns a warning if earlier imports have most series of `sample`, or a block of `jobs`, with
    /// other external labels. `jobs` must have one stream and must not be empty.
    pub(super) async fn compare_earlier_imports(
        &self,
        jobs: &[Job],
        sample: &LabelSample,
        snapshot: &Snapshot,
    ) -> Result<Option<String>> {
        let (all, matcher) = (snapshot.all_blocks().await?, name_matcher(sample.names())?);
        let mut equal = BTreeSet::new();
        let (mut similar, mut alternatives) = (BTreeMap::new(), BTreeMap::new());
        for block in last_days(&all, jobs) {
            let mut batches = self.reader(snapshot, block.clone()).series(vec![matcher.clone()], 0);
            while let Some(batch) = batches.try_next().await? {
                for earlier in &batch {
                    for new in sample.series(earlier.metric_name()) {
                        if new == earlier {
                            equal.insert(new);
                        } else if self.may_be_relabeled(earlier, new) {
                            record(similar.entry(new), new, earlier, block);
                        } else if alternatives.len() < MAX_ALTERNATIVES
                            && let Some(labels) = sample.external_labels_for(new, earlier)
                        {
                            record(alternatives.entry(labels), new, earlier, block);
                        }
                    }
                }
            }
        }
        similar.retain(|new, _| !equal.contains(new));
        let found = match similar.values().next().filter(|_| similar.len() >= equal.len()) {
            Some(counterpart) => Some(counterpart),
            None => self.find_same_blocks(jobs, &alternatives, snapshot).await?,
        };
        Ok(found.map(Counterpart::warning))
    }

    /// Returns the counterpart with whose external labels a block of `jobs` has been imported.
    async fn find_same_blocks<'a>(
        &self,
        jobs: &[Job],
        alternatives: &'a BTreeMap<BTreeMap<String, String>, Counterpart<'a>>,
        snapshot: &Snapshot,
    ) -> Result<Option<&'a Counterpart<'a>>> {
        let destination = self.destination(snapshot.tenant(), Vec::new()).await?;
        let destination = Destination { reimport: None, ..destination };
        for job in jobs {
            for (labels, counterpart) in alternatives {
                if job.is_imported_as(labels, (&destination, snapshot), &self.options).await? {
                    return Ok(Some(counterpart));
                }
            }
        }
        Ok(None)
    }

    /// Returns whether adding or omitting `--external-label` can turn `earlier` into `new`. Another
    /// value of a label usually identifies another server.
    fn may_be_relabeled(&self, earlier: &Labels, new: &Labels) -> bool {
        new.iter().all(|(name, value)| match earlier.get(name) {
            "" => self.options.external_labels.contains_key(name),
            other => other == value,
        })
    }
}

/// Keeps the first counterpart of `entry`, and the imports of every block that has that series.
fn record<'a>(
    entry: Entry<'_, impl Ord, Counterpart<'a>>,
    new: &'a Labels,
    earlier: &Labels,
    block: &BlockEntry,
) {
    let first = || Counterpart { new, earlier: earlier.clone(), imports: BTreeSet::new() };
    let counterpart = entry.or_insert_with(first);
    if counterpart.earlier == *earlier {
        counterpart.imports.extend(block.provenance.imports());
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

fn undo_command(imports: &BTreeSet<Ulid>) -> String {
    let ids: Vec<String> = imports.iter().map(Ulid::to_string).collect();
    format!("varve tools undo-import {}", ids.join(" "))
}
