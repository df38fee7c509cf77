//! The state of a partition at a `Seal` entry, from which the seal is written.
//!
//! The job does not need to copy all series up front, because the data to seal cannot change while
//! the job runs. The `Seal` entry has closed all sample buffers, and later entries only add buffers
//! and chunks with higher log indexes. After the job's sweep, only the next `Seal` entry could
//! remove chunks, and it waits for this seal to finish.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::{Metadata, TenantId};

use crate::seal::activity::SealedActivity;
use crate::series::writer::WriterRuns;
use crate::state::State;
use crate::state::digest::PartialDigest;
use crate::state::dropped_markers::DroppedMarker;
use crate::state::tenant::Tenant;
use crate::state::windows::Windows;

/// The input of one seal: the partition's state at the `Seal` entry, which the manifest will
/// record.
#[derive(Debug, Default)]
pub(crate) struct Job {
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) next_reference: u64,
    pub(crate) windows: Windows,
    pub(crate) tenants: BTreeMap<TenantId, TenantJob>,
    pub(crate) dropped_markers: BTreeMap<TenantId, Vec<DroppedMarker>>,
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
            dropped_markers: state.markers_to_seal(),
            slot: state.files.free(),
            low_space: false,
            digest: Some(digest),
        }
    }
}
