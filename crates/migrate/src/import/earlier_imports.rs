//! Finds earlier imports that have read another source tenant, have given another source the same
//! labels, or have given the same series other labels. With other labels, sums would count the series
//! of both imports.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use futures::TryStreamExt;
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::{DAY_MS, Labels, MatchOp, Matcher, TenantId, TimeRange, TimeRanges};

use super::job::Destination;
use super::label_sample::LabelSample;
use super::origins::OriginRecord;
use super::same_samples::Pair;
use super::streams::Stream;
use super::{Consequence, Import, Job, Plan, Source, SourceBlock};
use crate::endpoint::label_text;
use crate::error::Result;
use crate::ingesters::name_matcher;

/// For each sampled series, the first series of earlier imports that may be the same series with
/// other external labels, and the imports that have that series.
type Counterparts<'a> = BTreeMap<&'a Labels, (Labels, BTreeSet<Ulid>)>;

/// An earlier import that has given another source the labels of a planned stream.
#[derive(Clone, Debug)]
pub(super) struct OtherSource {
    tenant: TenantId,
    labels: BTreeMap<String, String>,
    import: Ulid,
    /// The last period that both imports have.
    period: TimeRange,
}

impl Import {
    /// Refuses the plan if `destination` has blocks from another tenant of a source.
    pub(super) async fn check_source_tenants(
        &self,
        Destination { tenant, source_tenant, origins, .. }: &Destination,
        plan: &mut Plan,
    ) -> Result<()> {
        let Some(source_tenant) = source_tenant else { return Ok(()) };
        let mut imports = origins.of_other_tenants(source_tenant);
        if !imports.is_empty() {
            // The records of an import remain after its undo.
            let blocks = self.catalog.refresh(tenant).await?.all_blocks().await?;
            imports.retain(|id| blocks.iter().any(|block| block.provenance.imports().contains(id)));
        }
        if let Some(import) = imports.first() {
            let reason = format!(
                "tenant {tenant} already has the data of another source tenant, from import \
                 {import}. This import would add source tenant {source_tenant} to that data. To keep \
                 the tenants separate, pass another --destination-tenant"
            );
            plan.object(Consequence::MergedTenants, reason);
        }
        Ok(())
    }

    /// Records each planned label set that an earlier import has given to another source in the same
    /// period, unless that source is another replica. `streams` are the streams of the destination.
    pub(super) async fn find_other_sources(
        &self,
        Destination { tenant, relabeling, origins, .. }: &Destination,
        streams: &[Stream],
        plan: &mut Plan,
    ) -> Result<()> {
        let mut periods = BTreeMap::<_, Vec<&TimeRange>>::new();
        for stream in plan.streams.iter().filter(|stream| stream.tenant == *tenant) {
            periods.entry(&stream.labels).or_default().extend(stream.times.as_slice());
        }
        let snapshot = self.catalog.refresh(tenant).await?;
        let mut blocks = snapshot.all_blocks().await?;
        // A derived rollup spans many weeks, so raw blocks locate an import more precisely.
        blocks.retain(|b| !b.is_derived_rollup() || b.range.start < snapshot.raw_horizon());
        for (labels, times) in periods {
            // The plan of a server has one stream, and adds the server's labels to that stream.
            let has_labels = |stream: &&Stream| {
                streams.len() == 1 || relabeling.external_labels(&stream.blocks[0].meta) == *labels
            };
            let own = Vec::from_iter(streams.iter().filter(has_labels));
            let is_own = |origin: &u64| own.iter().any(|stream| stream.origins.contains(origin));
            let mut others = origins.of_other_sources(labels, is_own);
            let jobs =
                plan.jobs.iter().filter(|job| job.tenant == *tenant && job.all_labels() == *labels);
            let replicas: Option<BTreeSet<_>> = jobs
                .flat_map(|job| {
                    job.blocks.iter().map(move |block| self.replica_identity(job, block))
                })
                .collect();
            if let Some(replicas) = replicas {
                let same =
                    BTreeSet::from_iter(replicas.iter().flat_map(|r| origins.with_labels(r)));
                others.retain(|import| same.contains(import));
            }
            let times: TimeRanges = times.into_iter().copied().collect();
            for import in others {
                let spans =
                    blocks.iter().filter(|block| block.provenance.imports().contains(&import));
                let common = times.intersection(&spans.map(BlockEntry::span).collect());
                if let Some(&period) = common.as_slice().last() {
                    let (tenant, labels) = (tenant.clone(), labels.clone());
                    plan.other_sources.push(OtherSource { tenant, labels, import, period });
                }
            }
        }
        Ok(())
    }

    /// Returns the external labels of `job` with the replica labels of `block`, if it has any.
    pub(super) fn replica_identity(
        &self,
        job: &Job,
        block: &SourceBlock,
    ) -> Option<BTreeMap<String, String>> {
        let added = self.source.added_labels().unwrap_or_else(Labels::empty);
        let configured = self.options.external_labels.iter().map(|(n, v)| (n.as_str(), v.as_str()));
        let all = block.meta.external_labels().chain(configured).chain(added.iter());
        let replica =
            all.filter(|(name, _)| name.contains("replica") && job.relabeling.drops(name));
        let replica =
            Vec::from_iter(replica.map(|(name, value)| (name.to_owned(), value.to_owned())));
        (!replica.is_empty()).then(|| job.all_labels().into_iter().chain(replica).collect())
    }

    /// Refuses the plan if another source has the labels of `stream`, unless the series show that
    /// both sources are the same server.
    pub(super) async fn check_other_source(
        self: &Arc<Self>,
        stream: &[Job],
        sample: &LabelSample,
        plan: &mut Plan,
    ) -> Result<()> {
        // A server reports its own labels, so it is the sender of the live series with these labels.
        if matches!(self.source, Source::Server(_)) && sample.is_live() {
            return Ok(());
        }
        let (tenant, labels) = (&stream[0].tenant, stream[0].all_labels());
        let mut others = plan.other_sources.clone();
        others.retain(|other| other.tenant == *tenant && other.labels == labels);
        let pair = |series: &Labels| Pair {
            imported: series.clone(),
            stored: series.clone(),
            group: String::new(),
        };
        let pairs = Vec::from_iter(sample.all().map(pair));
        for OtherSource { import, period, .. } in others {
            if self.same_samples(stream, period, (&pairs, pairs.len())).await?.is_none() {
                let reason = format!(
                    "tenant {tenant} already has the labels {} for this period from another source, \
                     from import {import}. Unless both sources are the same server or an HA pair, \
                     overlapping samples would be dropped. To keep the sources separate, pass another \
                     --external-label or --destination-tenant",
                    label_text(&labels)
                );
                plan.object(Consequence::MergedSources, reason);
                break;
            }
        }
        Ok(())
    }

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
                let series =
                    self.open(&snapshot, block).stream(|reader| reader.series(matchers, 1));
                if series.try_any(async |batch| !batch.is_empty()).await? {
                    imports.extend(block.provenance.imports());
                }
            }
            if !imports.is_empty() {
                refusals.push(format!(
                    "an earlier import into tenant {tenant} has kept the replica label {name}, so \
                     sums would count its series again; run `{}` first",
                    self.undo_command(&imports)
                ));
            }
        }
        Ok(refusals)
    }

    /// Returns a refusal if earlier imports have most series of `sample` only with other external
    /// labels, or have any of these series from the same source with other external labels. `jobs`
    /// must have one stream.
    pub(super) async fn compare_earlier_imports(
        &self,
        jobs: &[Job],
        sample: &LabelSample,
    ) -> Result<Option<String>> {
        let (snapshot, own) = (self.catalog.refresh(&jobs[0].tenant).await?, jobs[0].all_labels());
        let (all, matcher) = (snapshot.all_blocks().await?, name_matcher(sample.names())?);
        let records: HashSet<&OriginRecord> = jobs.iter().flat_map(|job| &job.relabeled).collect();
        let (mut equal, mut similar, mut relabeled) =
            (BTreeSet::new(), Counterparts::new(), Counterparts::new());
        for block in last_days(&all, jobs) {
            let imports = block.provenance.imports();
            let is_recorded = |labels: BTreeMap<String, String>| {
                labels != own
                    && imports.iter().any(|id| records.contains(&OriginRecord::new(*id, &labels)))
            };
            let stored = self.open(&snapshot, block);
            let mut batches = stored.stream(|reader| reader.series(vec![matcher.clone()], 0));
            while let Some(batch) = batches.try_next().await? {
                for earlier in &batch {
                    for new in sample.series(earlier.metric_name()) {
                        if new == earlier {
                            equal.insert(new);
                        } else if !records.is_empty()
                            && sample.external_labels_for(new, earlier).is_some_and(is_recorded)
                        {
                            add_counterpart(&mut relabeled, new, earlier, imports);
                        } else if self.may_be_relabeled(earlier, new, &own)
                            && !sample.is_of_other_server(new, earlier)
                        {
                            add_counterpart(&mut similar, new, earlier, imports);
                        }
                    }
                }
            }
        }
        similar.retain(|new, _| !equal.contains(new));
        let example = similar.first_key_value().filter(|_| similar.len() >= equal.len());
        Ok(example.or(relabeled.first_key_value()).map(|(new, (earlier, imports))| {
            format!(
                "an earlier import has series such as {earlier}, and this import has {new}. If both \
                 come from the same server, queries such as sum() would count them twice. In that \
                 case, run `{}`, and then repeat this import",
                self.undo_command(imports)
            )
        }))
    }

    /// Returns whether adding or omitting `--external-label` can turn `earlier` into `new`. Another
    /// value of a label usually identifies another server, unless it is an `external` replica label.
    fn may_be_relabeled(
        &self,
        earlier: &Labels,
        new: &Labels,
        external: &BTreeMap<String, String>,
    ) -> bool {
        new.iter().all(|(name, value)| match earlier.get(name) {
            "" => self.options.external_labels.contains_key(name),
            other => other == value || (name.contains("replica") && external.contains_key(name)),
        })
    }
}

fn add_counterpart<'a>(
    counterparts: &mut Counterparts<'a>,
    new: &'a Labels,
    earlier: &Labels,
    imports: &[Ulid],
) {
    let first = || (earlier.clone(), BTreeSet::new());
    let (example, known) = counterparts.entry(new).or_insert_with(first);
    if example == earlier {
        known.extend(imports);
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
