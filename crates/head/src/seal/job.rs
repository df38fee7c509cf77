//! A seal job determines the data that a seal must write. It collects the data for a small group of
//! series (a slice) at a time.
//!
//! The job does not need to copy all series up front, because the data to seal cannot change while
//! the job runs. The `Seal` entry has closed all sample buffers, and later entries only add buffers
//! and chunks with higher log indexes. After the job's sweep, only the next `Seal` entry could
//! remove chunks, and it waits for this seal to finish.
//!
//! Small chunks of the same series and window are merged if they are not in a cut yet. Merging
//! bounds the memory per series, regardless of how often seals run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use varve_model::{Metadata, TenantId};

use crate::chunk::Chunk;
use crate::dictionary::{Dictionary, Pairs};
use crate::digest::PartialDigest;
use crate::ha_dedup::WriterRuns;
use crate::kind::Kind;
use crate::seal::activity::SealedActivity;
use crate::sealed::{Files, Row};
use crate::series::Series;
use crate::state::State;
use crate::tenant::Tenant;
use crate::windows::Windows;

/// Number of chunks of the same series, kind and window that triggers a merge.
const MERGE_CHUNKS: usize = 4;
/// Maximum number of samples in a merged chunk.
const MERGE_SAMPLES: u64 = 1500;

/// The input of one seal: the partition's state at the `Seal` entry, which the manifest will
/// record.
#[derive(Debug, Default)]
pub(crate) struct Job {
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) next_reference: u64,
    pub(crate) windows: Windows,
    pub(crate) tenants: BTreeMap<TenantId, TenantJob>,
    /// The file table slot for the new chunk file, or `None` if the table is full.
    pub(crate) slot: Option<u16>,
    /// Whether disk space is low. If so, the seal does not merge chunks, and drops the labels of
    /// removed series sooner.
    pub(crate) low_space: bool,
    /// The digest that the sweep completes, or `None` after the sweep.
    pub(crate) digest: Option<PartialDigest>,
}

/// One tenant's part of a seal job. The sweep fills in `newest`, `writers`, `activity`,
/// `released` and `series`.
#[derive(Debug)]
pub(crate) struct TenantJob {
    pub(crate) max_time: i64,
    pub(crate) out_of_order: i64,
    pub(crate) released_at: u64,
    pub(crate) released_cuts: Vec<(i64, u64)>,
    pub(crate) metadata: BTreeMap<Arc<str>, Vec<Metadata>>,
    /// The series whose newest timestamp cannot be derived from their chunks, for example because
    /// the newest chunk was released. Each item is a series reference and that timestamp, sorted by
    /// reference.
    pub(crate) newest: Vec<(u64, i64)>,
    pub(crate) writers: WriterRuns,
    pub(crate) activity: SealedActivity,
    /// The former reference and the hash of each released series whose labels must survive a restart.
    pub(crate) released: Vec<(u64, u64)>,
    /// Sorted numbers of the tenant's `SeriesMap` pages at the time of the seal.
    pub(crate) pages: Vec<u64>,
    /// Number of series at the time of the seal.
    pub(crate) series: u64,
}

/// A subset of one tenant's series that a seal processes in one step.
pub(crate) struct Slice {
    /// The series that have data to write.
    pub(crate) series: Vec<SeriesJob>,
    /// All series of the slice, sorted by reference.
    pub(crate) all: Vec<(u64, Pairs)>,
    /// Resolves the label pairs of the series.
    pub(crate) dictionary: Dictionary,
    /// IDs of existing files that still hold chunks of these series.
    pub(crate) files: BTreeSet<u64>,
}

/// The data to write for one series.
pub(crate) struct SeriesJob {
    pub(crate) reference: u64,
    pub(crate) pairs: Pairs,
    /// Whether the series' labels are not yet in any series file.
    pub(crate) new: bool,
    pub(crate) groups: Vec<Group>,
}

/// A group of one series' chunks that have the same kind, window and cut.
pub(crate) struct Group {
    key: (Kind, i64, u64),
    /// Already sealed chunks to merge with the new ones, with their positions in the series.
    pub(crate) old: Vec<(u32, Chunk)>,
    /// Unsealed, in-memory chunks.
    pub(crate) new: Vec<Chunk>,
    /// Whether to merge all chunks of the group into one.
    pub(crate) merge: bool,
}

impl Job {
    /// Creates a job from the state of the partition directly after a `Seal` entry.
    pub(crate) fn take(state: &State, digest: PartialDigest) -> Self {
        let tenant = |(id, tenant): (&TenantId, &Tenant)| {
            let part = TenantJob {
                max_time: tenant.max_time,
                out_of_order: tenant.out_of_order,
                released_at: tenant.released_at,
                released_cuts: tenant.released_cuts.clone(),
                metadata: tenant.metadata.clone(),
                newest: Vec::new(),
                writers: WriterRuns::default(),
                activity: SealedActivity::default(),
                released: Vec::new(),
                pages: tenant.series.pages(),
                series: 0,
            };
            (id.clone(), part)
        };
        Self {
            term: state.term,
            index: state.applied,
            next_reference: state.next_reference,
            windows: state.windows.clone(),
            tenants: state.tenants.iter().map(tenant).collect(),
            slot: state.files.free(),
            low_space: false,
            digest: Some(digest),
        }
    }

    /// Returns the series in the given `SeriesMap` pages as they were at the `Seal` entry.
    pub(crate) fn slice(&self, state: &State, tenant: &TenantId, pages: &[u64]) -> Slice {
        let mut slice = Slice {
            series: Vec::new(),
            all: Vec::new(),
            dictionary: Dictionary::default(),
            files: BTreeSet::new(),
        };
        let Some(tenant) = state.tenants.get(tenant) else { return slice };
        slice.dictionary = tenant.index.dictionary().clone();
        let existed = |s: &&Series| s.reference < self.next_reference;
        for series in tenant.series.in_pages(pages).filter(existed) {
            let (reference, pairs) = (series.reference, Arc::clone(&series.pairs));
            slice.all.push((reference, Arc::clone(&pairs)));
            let groups = self.groups(series, &state.files, &mut slice.files);
            if !groups.is_empty() {
                let new = !series.labels_sealed;
                slice.series.push(SeriesJob { reference, pairs, new, groups });
            }
        }
        slice
    }

    /// Groups the chunks that the seal must write for a series by kind, window and cut. Adds to
    /// `keep` the IDs of the files that hold the series' other sealed chunks, which are not
    /// rewritten.
    fn groups(&self, series: &Series, files: &Files, keep: &mut BTreeSet<u64>) -> Vec<Group> {
        let mut groups: Vec<Group> = Vec::new();
        let cut = |window, index| self.windows.cut_at(window, index).map_or(u64::MAX, |c| c.index);
        let unsealed = series.unsealed().iter().filter(|c| c.last_index < self.index).cloned();
        for chunk in unsealed.chain(series.buffers_before(self.index)) {
            let key = (chunk.kind, chunk.window(), cut(chunk.window(), chunk.last_index));
            match groups.iter_mut().find(|g| g.key == key) {
                Some(group) => group.new.push(chunk),
                None => {
                    let new = vec![chunk];
                    groups.push(Group { key, old: Vec::new(), new, merge: false });
                }
            }
        }
        let mut old_rows: Vec<(usize, u32, &Row)> = Vec::new();
        for (at, row) in (0u32..).zip(series.sealed.iter()) {
            let Some(section) = files.section(row) else { continue };
            let key = (section.kind, section.window, cut(section.window, section.index));
            match groups.iter().position(|g| g.key == key) {
                Some(group) => old_rows.push((group, at, row)),
                None => keep.extend(files.file(row).map(|f| f.id)),
            }
        }
        for (i, group) in groups.iter_mut().enumerate() {
            let rows = old_rows.iter().filter(|(g, ..)| *g == i);
            let samples = rows.clone().map(|(_, _, row)| u64::from(row.count())).sum::<u64>()
                + group.new.iter().map(|c| u64::from(c.count)).sum::<u64>();
            group.merge = !self.low_space
                && group.key.0 != Kind::Exemplar
                && group.key.2 == u64::MAX
                && rows.clone().count() + group.new.len() >= MERGE_CHUNKS
                && samples <= MERGE_SAMPLES;
            for (_, at, row) in rows {
                if !group.merge {
                    keep.extend(files.file(row).map(|f| f.id));
                } else if let Some(chunk) = files.chunk(row) {
                    group.old.push((*at, chunk));
                }
            }
        }
        groups
    }
}
