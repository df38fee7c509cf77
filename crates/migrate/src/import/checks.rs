//! Compares a plan with the series of the source and with the stored data, before the first commit.
//!
//! The label checks read the index of the newest block of each source server. They compare a sample
//! of its series with the *live* series, which are the series that were not imported.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::TryStreamExt;
use varve_model::rollup::Resolution;
use varve_model::shell::quote;
use varve_model::{Labels, TimeRange, WINDOW_MS};
use varve_runtime::{Clock, SystemClock, spawn_blocking};

use super::label_sample::LabelSample;
use super::merges::{is_thanos_replica_label, kept_replica_label};
use super::stored::is_readable_raw;
use super::{Consequence, Import, Job, Outcome, Plan, Source};
use crate::MigrateError;
use crate::error::Result;
use crate::ingesters::name_matcher;
use crate::table::{bytes, utc};

/// Length of the period whose series are sampled from a running server.
const SAMPLED_MS: i64 = 5 * 60_000;
/// Replica labels that commands list in case that the source has them.
const USUAL_REPLICA_LABELS: [&str; 3] = ["replica", "prometheus_replica", "__replica__"];

/// The sampled series of one stream.
struct Sampled {
    /// The labels with which the series would be stored.
    stored: LabelSample,
    /// The original labels of the series that the tenant's relabeling rules change.
    renamed: LabelSample,
    /// The values of `--replica-label` that are label names in the source.
    replica_labels: BTreeSet<String>,
}

impl Import {
    /// Adds the refusals to `plan` that depend on series or samples. Changes nothing in the bucket.
    ///
    /// # Errors
    /// Fails if the source, the bucket or a reachable ingester cannot be read.
    pub async fn check(self: &Arc<Self>, plan: &mut Plan) -> Result<()> {
        let (jobs, mut pending, mut names) = (plan.jobs.clone(), Vec::new(), BTreeSet::new());
        for of_tenant in jobs.chunk_by(|a, b| a.tenant == b.tenant) {
            let (snapshot, first) =
                (self.catalog.refresh(&of_tenant[0].tenant).await?, pending.len());
            for job in of_tenant {
                pending.extend((!snapshot.has_cut(job.cut).await?).then(|| job.clone()));
            }
            self.check_ingesters(&pending[first..], plan).await;
            note_rollups(&pending[first..], plan);
            for stream in of_tenant.chunk_by(Job::is_same_stream) {
                names.extend(self.check_labels(stream, plan).await?);
            }
        }
        self.check_replica_flags(&names, plan);
        self.check_size(&pending, plan).await?;
        self.scan_series(&pending, plan).await?;
        if let Source::Server(server) = &self.source {
            server.check_names().await?;
        }
        if plan.refusals.is_empty() && !self.options.accepted.contains(&Consequence::PartialWindows)
        {
            self.check_windows(pending, plan).await?;
        }
        Ok(())
    }

    /// Refuses the `jobs` of one tenant if they may repeat samples that the import cannot read.
    async fn check_ingesters(&self, jobs: &[Job], plan: &mut Plan) {
        let Some(Job { tenant, range, .. }) = jobs.iter().max_by_key(|job| job.range.end) else {
            return;
        };
        let Some(failure) = self.ingesters.failures.first() else { return };
        let now = SystemClock.now_ms();
        let shipped = self.ingesters.shipped_until(now).await;
        if shipped.is_some_and(|time| range.end.min(now) <= time)
            || self.ingesters.leaders(&self.catalog, tenant).await.is_ok()
        {
            return;
        }
        let end =
            shipped.map(|time| format!(", or omit the unshipped period with --end {}", utc(time)));
        let reason = format!(
            "{failure}. Samples that have not been shipped could be stored twice. Run the import \
             where it can reach the running ingesters{}",
            end.unwrap_or_default()
        );
        plan.object(Consequence::UnshippedDuplicates, reason);
    }

    /// Refuses `jobs` if the size limit of the bucket would remove the oldest blocks afterward.
    async fn check_size(&self, jobs: &[Job], plan: &mut Plan) -> Result<()> {
        let limit = self.options.max_bucket_size;
        if limit == 0 || jobs.is_empty() {
            return Ok(());
        }
        // Prometheus does not record the size of a block. A sample takes about one byte.
        let blocks = jobs.iter().flat_map(|job| &job.blocks);
        let sizes = blocks.map(|block| block.bytes().max(block.meta.stats.num_samples));
        let mut size = sizes.fold(0, u64::saturating_add);
        for tenant in self.catalog.tenants().await? {
            let blocks = self.catalog.refresh(&tenant).await?.all_blocks().await?;
            size = blocks.iter().map(|block| block.size()).fold(size, u64::saturating_add);
        }
        if size > limit {
            let reason = format!(
                "the bucket could grow to {}, so the compactor would delete the oldest blocks. Raise \
                 compactor.max_bucket_size ({}) first, or import a shorter period with --start",
                bytes(size),
                bytes(limit)
            );
            plan.object(Consequence::ExpiredSamples, reason);
        }
        Ok(())
    }

    /// Refuses a misspelled `--replica-label`. `names` has the label names of the sampled series.
    fn check_replica_flags(&self, names: &BTreeSet<String>, plan: &mut Plan) {
        let external = Vec::from_iter(plan.source_label_names.iter().cloned());
        for name in &self.options.replica_labels {
            if names.contains(name)
                || external.contains(name)
                || self.options.external_labels.contains_key(name)
            {
                continue;
            }
            let text = format!(
                "--replica-label {} matches no external label and no series of the newest blocks \
                 (external labels of the source: {})",
                quote(name),
                if external.is_empty() { "none".to_owned() } else { external.join(", ") }
            );
            match USUAL_REPLICA_LABELS.contains(&name.as_str()) || is_thanos_replica_label(name) {
                true => plan.notes.push(text),
                false => plan.refuse(format!("{text}; correct or remove the flag")),
            }
        }
    }

    /// Compares the series of one `stream` with the live series and with earlier imports. Returns
    /// the label names of the sampled source series.
    async fn check_labels(
        self: &Arc<Self>,
        stream: &[Job],
        plan: &mut Plan,
    ) -> Result<BTreeSet<String>> {
        // The groups of one stream differ only in their resolution, and the finest comes first.
        let finest = &stream[..stream.partition_point(|job| job.group == stream[0].group)];
        let (job, other_servers) =
            (&finest[finest.len() - 1], plan.other_servers(stream, &self.options));
        let sample = LabelSample::new(job.all_labels().into_keys().collect(), other_servers);
        let (import, owned) = (Arc::clone(self), finest.to_vec());
        let Sampled { stored: mut sample, renamed, replica_labels: names } =
            spawn_blocking(move || import.sample(&owned, sample)).await??;
        self.check_renamed(job, renamed, plan).await?;
        if let Some(name) = &sample.replica_label {
            plan.object(Consequence::SeparateReplicas, kept_replica_label(name));
        }
        self.compare_live_series(job, &mut sample).await?;
        let mut fix = sample.fix();
        if fix.is_none() {
            let pairs = sample.pairs_with_other_values();
            if !pairs.is_empty() {
                let compared = (&pairs[..], sample.all().count());
                let group = self.same_samples(stream, TimeRange::ALL, compared).await?;
                let pair = pairs.into_iter().find(|pair| Some(&pair.group) == group.as_ref());
                fix = pair.map(|pair| (pair.imported, pair.group));
            }
        }
        let live = fix.map(|(example, flags)| {
            format!(
                "imported series such as {example} differ from live series only by some labels. \
                 If both come from the same server, queries such as sum() would count them twice. To \
                 make the labels equal, use {flags}"
            )
        });
        let earlier = self.compare_earlier_imports(stream, &sample).await?;
        for reason in live.into_iter().chain(earlier) {
            plan.object(Consequence::SeparateSeries, format!("tenant {}: {reason}", job.tenant));
        }
        self.check_other_source(stream, &sample, plan).await?;
        Ok(names)
    }

    /// Refuses to relabel series that the tenant stores unchanged, such as the series of its export.
    async fn check_renamed(
        &self,
        job: &Job,
        mut renamed: LabelSample,
        plan: &mut Plan,
    ) -> Result<()> {
        if renamed.all().next().is_some() {
            self.compare_live_series(job, &mut renamed).await?;
        }
        if let Some(example) = renamed.live().next() {
            let reason = format!(
                "tenant {}: its write_relabel_configs would change series that it already stores, such \
                 as {example}, so queries such as sum() would count them twice. To import the series \
                 unchanged, pass --ignore-tenant-relabeling",
                job.tenant
            );
            plan.object(Consequence::SeparateSeries, reason);
        }
        Ok(())
    }

    async fn compare_live_series(&self, job: &Job, sample: &mut LabelSample) -> Result<()> {
        let matcher = name_matcher(sample.names())?;
        for ingester in &self.ingesters.reachable {
            let compare = |live: &Labels| sample.compare(live);
            ingester.series((&job.tenant, TimeRange::ALL), &matcher, 0, compare).await?;
        }
        let snapshot = self.catalog.refresh(&job.tenant).await?;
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
        Ok(())
    }

    /// Samples the newest block of `jobs` that has series. `stored` is the empty sample to fill.
    /// Blocks the calling thread.
    fn sample(&self, jobs: &[Job], stored: LabelSample) -> Result<Sampled> {
        let renamed = LabelSample::new(BTreeSet::new(), BTreeSet::new());
        let mut sampled = Sampled { stored, renamed, replica_labels: BTreeSet::new() };
        for job in jobs.iter().rev() {
            let block = &job.blocks[job.blocks.len() - 1];
            let recent = TimeRange::new(job.range.end - SAMPLED_MS, job.range.end);
            for range in [recent, job.range] {
                self.source.label_sets(block, range, &mut |labels| {
                    let flags = self.options.replica_labels.iter();
                    let present = flags.filter(|name| !labels.get(name).is_empty());
                    sampled.replica_labels.extend(present.cloned());
                    let (original, _) = job.relabeling.apply(labels, &block.meta);
                    if let Some(stored) = job.relabeling.apply_rules(original.clone()) {
                        if stored != original {
                            sampled.renamed.add(original);
                        }
                        sampled.stored.add(stored);
                    }
                    true
                })?;
                if sampled.stored.all().next().is_some() {
                    return Ok(sampled);
                }
            }
        }
        Ok(sampled)
    }

    /// Runs those `jobs` without writing whose period has rollups instead of raw samples.
    async fn check_windows(self: &Arc<Self>, jobs: Vec<Job>, plan: &mut Plan) -> Result<()> {
        let mut trials = Vec::new();
        for job in jobs.into_iter().filter(|job| job.resolution == Resolution::Raw) {
            let snapshot = self.catalog.refresh(&job.tenant).await?;
            if job.range.start < snapshot.raw_horizon()
                && snapshot.blocks(job.range).await?.iter().any(|block| block.is_derived_rollup())
            {
                trials.push(Job { is_dry_run: true, ..job });
            }
        }
        let (mut windows, mut failure) = (0, None);
        let record = |_: &Job, outcome| match outcome {
            Outcome::Failed(MigrateError::PartialWindows(count)) => windows += count,
            Outcome::Failed(error) => failure = Some(error),
            Outcome::Imported(_) | Outcome::AlreadyImported => {}
        };
        Arc::clone(self).run(trials, record).await;
        if windows > 0 {
            plan.object(
                Consequence::PartialWindows,
                MigrateError::PartialWindows(windows).to_string(),
            );
        }
        failure.map_or(Ok(()), Err)
    }
}

/// Adds a note if the compactor will keep only rollups of some `jobs` of one tenant.
fn note_rollups(jobs: &[Job], plan: &mut Plan) {
    let now = SystemClock.now_ms();
    let is_old = |job: &&Job| {
        let age = now.saturating_sub(job.range.end);
        job.resolution == Resolution::Raw
            && job.retentions.iter().any(|r| (1..=age).contains(&r.raw))
    };
    let blocks: usize = jobs.iter().filter(is_old).map(|job| job.blocks.len()).sum();
    if blocks > 0 {
        plan.notes.push(format!(
            "tenant {} has the limit raw_retention: {blocks} blocks are older, and will be kept as \
             rollups only",
            jobs[0].tenant
        ));
    }
}
