//! The plan of an import: its streams, its jobs, and the reasons against running it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use varve_model::rollup::Resolution;
use varve_model::{Labels, TenantId, TimeRange, TimeRanges};

use super::earlier_imports::OtherSource;
use super::job::{self, Destination, Job};
use super::periods::{self, Part};
use super::relabel::public_labels;
use super::streams::Stream;
use super::{Consequence, ImportOptions, merges};

/// A source block that is not imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedBlock {
    /// The block's directory, relative to the source.
    pub path: String,
    /// The human-readable reason for skipping the block.
    pub reason: String,
}

/// The blocks of one stream and resolution that an import reads.
#[derive(Clone, Debug)]
pub struct PlannedStream {
    /// The external labels in the source.
    pub source_labels: BTreeMap<String, String>,
    /// The destination tenant.
    pub tenant: TenantId,
    /// The external labels of the imported series.
    pub labels: BTreeMap<String, String>,
    /// The resolution of the blocks.
    pub resolution: Resolution,
    /// The imported times, which are never empty.
    pub times: TimeRanges,
    /// Number of blocks.
    pub blocks: usize,
    /// Size of the blocks in bytes, or 0 if the source does not record it.
    pub bytes: u64,
}

/// The result of planning an import.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The selected streams, by tenant, labels and resolution.
    pub streams: Vec<PlannedStream>,
    /// The jobs, ordered by tenant, external labels, resolution and time.
    pub jobs: Vec<Job>,
    /// The blocks that will not be imported.
    pub skipped: Vec<SkippedBlock>,
    /// Facts about the import that need no action, and the consequences that the user has accepted.
    pub notes: Vec<String>,
    /// The reasons why the jobs must not run: they would double, merge, drop or leak data.
    pub refusals: Vec<String>,
    pub(super) accepted: BTreeSet<Consequence>,
    /// The times of each set of external labels in the source, including unselected blocks. The sets
    /// lack the tenant label.
    pub(super) source_streams: BTreeMap<BTreeMap<String, String>, Vec<TimeRange>>,
    /// The planned label sets that an earlier import has given to another source.
    pub(super) other_sources: Vec<OtherSource>,
    /// The names of the external labels in the source, including the labels of skipped blocks.
    pub(super) source_label_names: BTreeSet<String>,
}

impl Plan {
    /// Plans the jobs for `streams`, which are sorted by tenant. `destinations` must contain each
    /// tenant. `added` has the labels that a source server adds to its series.
    pub(super) fn add_streams(
        &mut self,
        streams: &[Stream],
        added: &Labels,
        options: &ImportOptions,
        destinations: &HashMap<TenantId, Destination>,
    ) {
        let kept = |destination: &Destination| -> BTreeMap<String, String> {
            added
                .iter()
                .filter(|(name, _)| !destination.relabeling.drops(name))
                .map(owned)
                .collect()
        };
        let mut groups: BTreeMap<_, Vec<Part>> = BTreeMap::new();
        for of_tenant in streams.chunk_by(|a, b| a.tenant == b.tenant) {
            let (tenant, destination) = (&of_tenant[0].tenant, &destinations[&of_tenant[0].tenant]);
            let (by_source, mut imported) = (periods::by_source(of_tenant), Vec::new());
            for stream in of_tenant {
                let labels = destination.relabeling.external_labels(&stream.blocks[0].meta);
                let parts = periods::parts(stream, &by_source, options, self);
                imported.extend((!parts.is_empty()).then_some(stream));
                let mut shown = labels.clone();
                shown.extend(kept(destination));
                let planned = Resolution::ALL.map(|r| summarize(stream, added, &shown, r, &parts));
                self.streams.extend(planned.into_iter().rev().filter(|one| one.blocks > 0));
                for part in parts {
                    let key = (tenant.clone(), labels.clone(), part.resolution);
                    groups.entry(key).or_default().push(part);
                }
            }
            merges::check(of_tenant, &imported, &destination.relabeling, options, self);
        }
        for (group, ((tenant, ..), parts)) in groups.into_iter().enumerate() {
            let mut jobs = job::jobs(group, parts, &destinations[&tenant], options);
            let cuts = Arc::new(jobs.iter().map(|job| job.cut.cut).collect());
            for job in &mut jobs {
                job.planned_cuts = Arc::clone(&cuts);
                job.server_labels = kept(&destinations[&tenant]);
            }
            self.jobs.extend(jobs);
        }
        if !options.supports_rollups && self.jobs.iter().any(|j| j.resolution != Resolution::Raw) {
            self.refuse(
                "downsampled blocks need cluster format 5; upgrade all nodes and remove \
                 cluster.max_format, or pass --raw-only"
                    .to_owned(),
            );
        }
        if self.streams.is_empty() && self.refusals.is_empty() {
            self.refuse(format!(
                "no block is selected; check --tenant (the source may record tenants in the label \
                 {}), --select, --start, --end and --raw-only",
                options.tenant_label
            ));
        }
    }

    pub(super) fn skip(&mut self, path: &str, reason: &str) {
        self.skipped.push(SkippedBlock { path: path.to_owned(), reason: reason.to_owned() });
    }

    pub(super) fn refuse(&mut self, reason: String) {
        if !self.refusals.contains(&reason) {
            self.refusals.push(reason);
        }
    }

    /// Refuses the plan for `reason`, unless the user has accepted its `consequence`.
    pub(super) fn object(&mut self, consequence: Consequence, reason: String) {
        if !self.accepted.contains(&consequence) {
            return self.refuse(format!("{reason}. {}", consequence.acceptance()));
        }
        let note = format!("accepted: {reason}");
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Returns the external labels that identify the source's other servers than the server of
    /// `stream`, with and without the labels of the options. The sets lack replica labels.
    pub(super) fn other_servers(
        &self,
        stream: &[Job],
        options: &ImportOptions,
    ) -> BTreeSet<BTreeMap<String, String>> {
        let variants = |labels: BTreeMap<String, String>| {
            let extended =
                labels.clone().into_iter().chain(options.external_labels.clone()).collect();
            [labels, extended].map(|mut labels| {
                labels.retain(|name, _| {
                    !name.contains("replica") && !stream[0].relabeling.drops(name)
                });
                labels
            })
        };
        let blocks = stream.iter().flat_map(|job| &job.blocks);
        let own =
            blocks.flat_map(|block| variants(public_labels(&block.meta).map(owned).collect()));
        &BTreeSet::from_iter(self.source_streams.keys().cloned().flat_map(variants))
            - &own.collect()
    }
}

fn owned((name, value): (&str, &str)) -> (String, String) {
    (name.to_owned(), value.to_owned())
}

fn summarize(
    stream: &Stream,
    added: &Labels,
    labels: &BTreeMap<String, String>,
    resolution: Resolution,
    parts: &[Part],
) -> PlannedStream {
    let parts = || parts.iter().filter(|part| part.resolution == resolution);
    PlannedStream {
        source_labels: stream.labels.clone().into_iter().chain(added.iter().map(owned)).collect(),
        tenant: stream.tenant.clone(),
        labels: labels.clone(),
        resolution,
        times: parts().flat_map(|part| part.times.as_slice()).copied().collect(),
        blocks: parts().count(),
        bytes: parts().map(|part| part.block.bytes()).fold(0, u64::saturating_add),
    }
}
