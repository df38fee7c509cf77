//! Selects series from the head as column batches.
//!
//! A small group of series (a slice) is copied at a time, each under a short lock. Selecting a
//! million series therefore does not block writers. The head may drop shipped samples between two
//! slices, so a reader must use the highest `released_at` of all slices.
//!
//! A slice stays readable regardless of later appends and seals, even if they drop its samples
//! from the head.

mod batches;
mod read;
mod slice;

use std::sync::Arc;

use varve_block::SourceId;
use varve_model::{HashRange, Labels, Matcher, TenantId, TimeRange};
use varve_runtime::Interrupt;

pub use self::read::HeadRead;
use self::slice::{MAX_SLICE_SERIES, Slice, SliceRequest};
use crate::Result;
use crate::partition::task::Shared;
use crate::read::tenant_reader::TenantReader;

/// The approximate memory of a slice per series, in bytes.
const SLICE_BYTES_PER_SERIES: usize = 256;

/// The series that match a selector, before their samples are read.
pub struct Selection {
    shared: Arc<Shared>,
    tenant: TenantId,
    source: Option<SourceId>,
    references: Vec<u64>,
    known: Arc<[u64]>,
    newest_only: bool,
}

impl Selection {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        tenant: &TenantId,
        matchers: &[Matcher],
        hashes: HashRange,
        interrupt: &Interrupt,
    ) -> Result<Self> {
        let mut reader = TenantReader::new(&shared.state, tenant, interrupt);
        let source = reader.read(|_, tenant, _| Some(tenant.source))?;
        let references = source.map(|_| reader.select(matchers, hashes)).transpose()?;
        Ok(Self::of(shared, tenant, source.zip(references)))
    }

    /// Selects the series that have exactly one of the given label sets.
    pub(crate) fn of_labels(shared: &Arc<Shared>, tenant: &TenantId, series: &[Labels]) -> Self {
        let found = shared.state.read().tenants.get(tenant).map(|tenant| {
            (tenant.source, series.iter().filter_map(|labels| tenant.find(labels)).collect())
        });
        Self::of(shared, tenant, found)
    }

    fn of(shared: &Arc<Shared>, tenant: &TenantId, found: Option<(SourceId, Vec<u64>)>) -> Self {
        let (source, references) = found.unzip();
        Self {
            shared: Arc::clone(shared),
            tenant: tenant.clone(),
            source,
            references: references.unwrap_or_default(),
            known: Arc::default(),
            newest_only: false,
        }
    }

    /// Sets whether the caller needs only the newest sample of each series in the range. If so, the
    /// read may omit older samples.
    #[must_use]
    pub fn newest_only(self, newest_only: bool) -> Self {
        Self { newest_only, ..self }
    }

    /// Omits the labels of the series that the caller knows. `known` returns their sorted IDs. Such a
    /// selection must be read with [`HeadRead::next_batch`].
    #[must_use]
    pub fn without_known_labels(self, known: impl FnOnce(SourceId) -> Arc<[u64]>) -> Self {
        Self { known: self.source.map(known).unwrap_or_default(), ..self }
    }

    /// Returns the number of matching series, including series without samples in a given range.
    pub fn len(&self) -> usize {
        self.references.len()
    }

    /// Returns whether no series matches.
    pub fn is_empty(&self) -> bool {
        self.references.is_empty()
    }

    /// Returns the approximate memory that [`Selection::snapshots`] holds at a time, in bytes.
    pub fn read_memory(&self) -> u64 {
        let slice = self.len().min(MAX_SLICE_SERIES) * SLICE_BYTES_PER_SERIES;
        (size_of_val(&*self.references) + size_of_val(&*self.known) + slice) as u64
    }

    /// Takes a snapshot of the series that have samples in `range`, and omits samples that the
    /// caller reads from blocks.
    ///
    /// A sample is omitted if it is in a block that the tenant's catalog lists at `version`,
    /// including blocks created by compaction. This prevents reading shipped samples twice while
    /// the head still retains them.
    pub fn snapshot(self, range: TimeRange, version: u64) -> HeadRead {
        HeadRead::new(self.slices(range, version).flatten())
    }

    /// Like [`Selection::snapshot`], but takes the snapshot of one slice at a time, when the
    /// caller advances the iterator. Returns at least one read.
    pub fn snapshots(self, range: TimeRange, version: u64) -> impl Iterator<Item = HeadRead> {
        self.slices(range, version).map(HeadRead::new)
    }

    /// Returns at least one item, which is `None` if the head has never had the tenant.
    fn slices(self, range: TimeRange, version: u64) -> impl Iterator<Item = Option<Slice>> {
        let mut next = Some(0);
        std::iter::from_fn(move || {
            let mut left = &self.references[next.take()?..];
            let state = self.shared.state.read();
            let Some(tenant) = state.tenants.get(&self.tenant) else { return Some(None) };
            let in_blocks = state.windows.in_blocks(&self.tenant, version);
            let request = SliceRequest {
                range,
                in_blocks,
                known: &self.known,
                newest_only: self.newest_only,
            };
            let slice = Slice::capture(tenant, &state.files, &request, &mut left);
            next = (!left.is_empty()).then(|| self.len() - left.len());
            Some(Some(slice))
        })
    }
}
