//! Writes the chunks of a few thousand series (a *slice*), after capturing them under one lock.
//!
//! Small chunks of the same series and window are merged if they are not in a cut yet. Merging
//! bounds the memory per series and the chunks per query, regardless of how often seals run. Each
//! earlier file has the chunks of a slice in one region, so merging reads the files sequentially.

use std::collections::BTreeSet;
use std::ops::Range;

use smallvec::SmallVec;
use varve_model::{Labels, METRIC_NAME, TenantId};

use crate::Result;
use crate::chunk::Chunk;
use crate::chunk::bulk_read::{self, MAX_PRELOAD_BYTES};
use crate::chunk::kind::Kind;
use crate::chunk::recode::Recoder;
use crate::chunk::sealed::{Files, Row};
use crate::index::dictionary::{Dictionary, PairId, Pairs};
use crate::seal::chunks::Writer;
use crate::seal::{Job, Placement};
use crate::series::Series;
use crate::series::prefetch::{self, GROUP_SERIES, SeriesGroup};
use crate::state::State;

/// Maximum number of 64-series pages in a slice.
const SLICE_PAGES: usize = 32;
/// Number of chunks of the same series, kind and window that triggers a merge.
const MERGE_CHUNKS: usize = 4;
/// Maximum number of samples in a merged chunk.
const MERGE_SAMPLES: u64 = 1500;

/// The data that a seal writes for consecutive series of one tenant.
#[derive(Default)]
pub(super) struct Slice {
    /// The reference from which the next slice starts, or `None` if this is the tenant's last slice.
    pub(super) next: Option<u64>,
    /// The series for the new series file, sorted by reference.
    pub(super) labels: Vec<(u64, Pairs)>,
    /// Resolves the pairs of `labels`.
    pub(super) dictionary: Dictionary,
    /// IDs of the earlier files that still hold chunks of these series.
    pub(super) retained_files: BTreeSet<u64>,
    /// The series that have chunks to write.
    series: Vec<SliceSeries>,
    groups: Vec<Group>,
    chunks: Vec<Chunk>,
    /// For each sealed chunk to merge, its position in its series and the ID of its file.
    origins: Vec<(u32, u64)>,
    /// The size of the sealed chunks to merge, in bytes.
    sealed_bytes: usize,
}

struct SliceSeries {
    reference: u64,
    /// The label pair with the metric name.
    metric: Option<PairId>,
    groups: Range<usize>,
}

/// The chunks of one series that have the same kind, window and cut.
struct Group {
    /// The sealed chunks to merge, followed by the new chunks.
    chunks: Range<usize>,
    /// The origins of the sealed chunks.
    origins: Range<usize>,
    is_merged: bool,
}

impl Slice {
    /// Captures series as they were at the `Seal` entry, from the reference `first` on. The slice
    /// lists the labels of new series, or of all series if `with_all_labels` is set.
    pub(super) fn capture(
        job: &Job,
        state: &State,
        id: &TenantId,
        (first, with_all_labels): (u64, bool),
    ) -> Self {
        let mut slice = Self::default();
        let (Some(tenant), Some(sealed)) = (state.tenants.get(id), job.tenants.get(id)) else {
            return slice;
        };
        let pages = &sealed.pages[sealed.pages.partition_point(|page| *page < first / 64)..];
        slice.next = pages.get(SLICE_PAGES).map(|page| page * 64);
        slice.dictionary = tenant.index.dictionary().clone();
        let all = tenant.series.in_pages(&pages[..pages.len().min(SLICE_PAGES)]);
        let mut all = all.filter(|series| (first..job.next_reference).contains(&series.reference));
        loop {
            let group: SeriesGroup<'_> = all.by_ref().take(GROUP_SERIES).collect();
            if group.is_empty() {
                return slice;
            }
            prefetch::headers(&group);
            prefetch::records(&group);
            prefetch::buffer_starts(&group);
            for series in group {
                if slice.sealed_bytes >= MAX_PRELOAD_BYTES {
                    return Self { next: Some(series.reference), ..slice };
                }
                let has_chunks = slice.add(job, series, &state.files);
                if with_all_labels || (has_chunks && !series.labels_sealed) {
                    slice.labels.push((series.reference, series.record.pairs()));
                }
            }
        }
    }

    /// Returns whether the slice has no chunks to write.
    pub(super) fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// Adds the chunks that the seal must write for a series. Returns whether there are any.
    fn add(&mut self, job: &Job, series: &Series, files: &Files) -> bool {
        let cut = |window, index| job.windows.cut_at(window, index).map(|cut| cut.index);
        let key =
            |chunk: &Chunk| (chunk.kind, chunk.window(), cut(chunk.window(), chunk.last_index));
        let (first_group, first_origin) = (self.groups.len(), self.origins.len());
        let rows: SmallVec<Row, 8> = series.record.rows().collect();
        let mut new = series.buffers_before(job.index);
        if !series.unsealed().is_empty() {
            let unsealed = series.unsealed().iter().filter(|c| c.last_index < job.index);
            new = unsealed.cloned().chain(new).collect();
        }
        while let Some(group_key @ (kind, window, in_cut)) = new.first().map(key) {
            let later = match new.len() {
                1 => SmallVec::new(),
                _ => {
                    let (group, later) = new.into_iter().partition(|chunk| key(chunk) == group_key);
                    new = group;
                    later
                }
            };
            let is_in_group = |row: &Row| {
                files.section(row).is_some_and(|section| {
                    (section.kind, section.window) == (kind, window)
                        && cut(window, section.index) == in_cut
                })
            };
            let old = (0..).zip(&rows).filter(|(_, row)| is_in_group(row));
            let counts = old.clone().map(|(_, row)| row.count()).chain(new.iter().map(|c| c.count));
            let (chunks, samples) = counts.fold((0, 0), |(n, sum), c| (n + 1, sum + u64::from(c)));
            let is_merged = !job.low_space
                && kind != Kind::Exemplar
                && in_cut.is_none()
                && chunks >= MERGE_CHUNKS
                && samples <= MERGE_SAMPLES;
            let start = (self.chunks.len(), self.origins.len());
            if is_merged {
                for (position, chunk) in old.filter_map(|(at, row)| Some((at, files.chunk(row)?))) {
                    self.origins.extend(chunk.file().map(|file| (position, file)));
                    self.sealed_bytes += chunk.sealed_len();
                    self.chunks.push(chunk);
                }
            }
            self.chunks.extend(std::mem::replace(&mut new, later));
            let (chunks, origins) = (start.0..self.chunks.len(), start.1..self.origins.len());
            self.groups.push(Group { chunks, origins, is_merged });
        }
        let merged = &self.origins[first_origin..];
        for (position, row) in (0..).zip(&rows) {
            if merged.iter().all(|(merged, _)| *merged != position) {
                self.retained_files.extend(files.file(row).map(|file| file.id));
            }
        }
        let groups = first_group..self.groups.len();
        if groups.is_empty() {
            return false;
        }
        let is_name =
            |id: &PairId| self.dictionary.get(*id).is_some_and(|p| &*p.name == METRIC_NAME);
        let metric = (0..).map_while(|position| series.record.pair(position)).find(is_name);
        self.series.push(SliceSeries { reference: series.reference, metric, groups });
        true
    }

    /// Writes the chunks and returns their locations. `labels` identifies a series in errors.
    pub(super) fn write(
        &mut self,
        writer: &mut Writer<'_>,
        recoder: &mut Recoder,
        labels: impl Fn(u64) -> Labels,
    ) -> Result<Placement> {
        bulk_read::preload(&mut self.chunks);
        // In reference order, series are grouped by scrape target, but a query typically reads one
        // metric from many targets.
        self.series.sort_unstable_by_key(|series| (series.metric, series.reference));
        let mut placement = Placement::default();
        for SliceSeries { reference, groups, .. } in &self.series {
            writer.series(*reference);
            placement.series(*reference);
            for Group { chunks, origins, is_merged } in &self.groups[groups.clone()] {
                let (chunks, origins) =
                    (&mut self.chunks[chunks.clone()], &self.origins[origins.clone()]);
                match is_merged.then(|| recoder.merge(chunks, || labels(*reference))) {
                    Some(Ok((merged, payload))) => {
                        placement.row(writer.chunk(&merged, payload, true)?);
                        placement.replaces(origins.iter().map(|(position, _)| *position));
                        continue;
                    }
                    Some(Err(error)) => {
                        tracing::error!(%error, "failed to merge sealed chunks; keeping them unmerged");
                        self.retained_files.extend(origins.iter().map(|(_, file)| file));
                    }
                    None => {}
                }
                for chunk in &mut chunks[origins.len()..] {
                    placement.row(writer.chunk(&chunk.header(), recoder.encode(chunk)?, false)?);
                }
            }
        }
        Ok(placement)
    }
}
