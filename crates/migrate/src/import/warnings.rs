//! Detects options that would change query results, before anything is imported.
//!
//! The checks read the index of the newest block of each source server. They compare a sample of
//! its series with the *live* series, which are the series that were not imported.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::TryStreamExt;
use varve_model::{Labels, TimeRange, WINDOW_MS};
use varve_runtime::spawn_blocking;
use varve_tsdb::block::{BlockReader, BlockSeries};

use super::label_sample::LabelSample;
use super::stored::is_readable_raw;
use super::{Import, Job, Source};
use crate::error::Result;
use crate::ingesters::name_matcher;

/// Length of the period whose series are sampled from a running server.
const SAMPLED_MS: i64 = 5 * 60_000;

/// The findings in the index of one source block.
struct SourceLabels {
    sample: LabelSample,
    /// The replica labels from the options that the series have.
    matched: BTreeSet<String>,
    /// A warning about the first series whose label is replaced by an external label.
    overridden: Option<String>,
}

impl Import {
    /// Returns warnings about unreachable ingesters, series that differ from stored series only by
    /// external labels, and replica labels that match nothing. `external` has the names of the
    /// source's external labels.
    pub async fn warnings(
        self: &Arc<Self>,
        jobs: &[Job],
        external: &BTreeSet<String>,
    ) -> Vec<String> {
        let failures = self.ingesters.failures.iter().map(|failure| {
            format!(
                "{failure}; the import may duplicate samples that have not been shipped to the \
                 bucket yet"
            )
        });
        let mut warnings: Vec<String> = failures.collect();
        let mut unmatched: BTreeSet<&String> = self.options.replica_labels.iter().collect();
        unmatched.retain(|name| !external.contains(name.as_str()));

        for jobs in jobs.chunk_by(Job::is_same_stream) {
            // The groups of one stream differ only in their resolution, and the finest comes first.
            let job = &jobs[jobs.partition_point(|job| job.group == jobs[0].group) - 1];
            let found =
                self.check_labels(job, jobs, &mut unmatched).await.unwrap_or_else(|error| {
                    vec![format!(
                        "failed to compare the labels of {} with live series: {error}",
                        job.name()
                    )]
                });
            warnings.extend(found);
        }
        let external = match Vec::from_iter(external.iter().cloned()).join(", ") {
            names if names.is_empty() => "none".to_owned(),
            names => names,
        };
        warnings.extend(unmatched.into_iter().filter(|_| !jobs.is_empty()).map(|name| {
            format!(
                "--replica-label {name} matches no external label and no series of the newest \
                 blocks, so it merges no replicas (external labels of the source: {external})"
            )
        }));
        warnings
    }

    /// Compares the newest block of `job` with the live series, and with earlier imports in the
    /// period of its `stream`. Removes the labels that its series have from `unmatched`.
    async fn check_labels(
        self: &Arc<Self>,
        job: &Job,
        stream: &[Job],
        unmatched: &mut BTreeSet<&String>,
    ) -> Result<Vec<String>> {
        let (import, owned) = (Arc::clone(self), job.clone());
        let SourceLabels { mut sample, matched, overridden } =
            spawn_blocking(move || import.sample(&owned)).await??;
        unmatched.retain(|name| !matched.contains(*name));
        let matcher = name_matcher(sample.names())?;
        for ingester in &self.ingesters.reachable {
            let compare = |live: &Labels| sample.compare(live);
            ingester.series((&job.tenant, TimeRange::ALL), &matcher, 0, compare).await?;
        }
        let snapshot = self.catalog.refresh(&job.tenant).await?;
        let earlier = self.compare_earlier_imports(stream, &sample, &snapshot).await?;
        let mut blocks = snapshot.all_blocks().await?;
        blocks.retain(|block| is_readable_raw(block) && !block.provenance.is_only_imported());
        let newest = blocks.iter().map(|block| block.max_time).max().unwrap_or_default();
        blocks.retain(|block| {
            block.overlaps(&job.range) || block.max_time > newest.saturating_sub(WINDOW_MS)
        });
        for block in blocks {
            let block = self.open(&snapshot, &block);
            let mut batches = block.stream(|reader| reader.series(vec![matcher.clone()], 0));
            while let Some(batch) = batches.try_next().await? {
                batch.iter().for_each(|live| sample.compare(live));
            }
        }
        let warnings = sample.warning().into_iter().chain(earlier).chain(overridden);
        Ok(warnings.map(|warning| format!("tenant {}: {warning}", job.tenant)).collect())
    }

    /// Reads the label sets of the newest block of `job`. Blocks the calling thread.
    fn sample(&self, job: &Job) -> Result<SourceLabels> {
        let block = &job.blocks[job.blocks.len() - 1];
        let external = job.external_labels().into_keys().collect();
        let (mut sample, mut matched, mut overridden) =
            (LabelSample::new(external), BTreeSet::new(), None);
        let mut add = |labels: &Labels| {
            let names = self.options.replica_labels.iter();
            matched.extend(names.filter(|name| !labels.get(name).is_empty()).cloned());
            if overridden.is_none()
                && let Some((name, value)) = job.relabeling.overriding(labels, &block.meta)
            {
                overridden = Some(format!(
                    "the external label {name}={value:?} replaces the label of series such as \
                     {labels}, as in Thanos. Series that differ only in {name} are merged. To keep \
                     their labels, as remote write does, pass --select '{{{name}={value:?}}}' \
                     --external-label {name}={value}"
                ));
            }
            let stored = job.relabeling.apply_rules(job.relabeling.apply(labels, &block.meta).0);
            stored.into_iter().for_each(|labels| sample.add(labels));
            Ok(())
        };
        if let Source::Blocks(location) = &self.source {
            let files = location.block(&block.path);
            BlockReader::open(&*files)?.label_sets()?.try_for_each(|labels| add(&labels?))?;
        } else {
            let recent = TimeRange::new(job.range.end - SAMPLED_MS, job.range.end);
            self.source.read(block, recent, &mut |series: BlockSeries| add(&series.labels))?;
        }
        Ok(SourceLabels { sample, matched, overridden })
    }
}
