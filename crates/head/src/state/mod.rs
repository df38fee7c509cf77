//! The state machine of a partition: its state and the effect of each log entry.
//!
//! Applying an entry depends only on the state and the entry, so all replicas and replays reach the
//! same result. A single lock guards the state. It is held exclusively for one entry at a time and
//! never during a file read. No entry visits all series: see [`crate::state::windows`] and
//! [`crate::state::sweep`].

pub(crate) mod apply;
pub(crate) mod cut;
pub(crate) mod decoded_batches;
pub(crate) mod digest;
pub(crate) mod dropped_markers;
pub(crate) mod entry;
pub(crate) mod footprint;
pub(crate) mod sweep;
pub(crate) mod tenant;
pub(crate) mod windows;

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use varve_model::format::OLDEST;
use varve_model::{TenantId, WINDOW_MS};
use varve_runtime::failpoint;
use varve_runtime::memory::MemoryPool;
use varve_wal::{Entry, EntryKind};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use crate::chunk::Chunk;
use crate::chunk::sealed::Files;
use crate::seal::Placement;
use crate::series::prefetch::{self, GROUP_SERIES, SeriesGroup};
use crate::series::writer::ServerId;
use crate::state::apply::{PreloadedChunks, RefusedSamples};
use crate::state::decoded_batches::DecodedBatch;
use crate::state::digest::Digest;
use crate::state::dropped_markers::{DroppedMarker, TenantMarkers};
use crate::state::entry::{BatchesEntry, ConfigEntry, CutEntry, SealEntry, ShippedEntry};
use crate::state::footprint::HeadMemory;
use crate::state::sweep::Unswept;
use crate::state::tenant::Tenant;
use crate::state::windows::{CutState, NOT_IN_CATALOG, ShippedState, Windows};
use crate::{AppendOutcome, Cut, HeadError, Refusal, RefusalReason, Result};

/// The value of `next_reference` once an `End` entry has been applied and the partition accepts no
/// more batches.
pub(crate) const ENDED: u64 = u64::MAX;

/// The in-memory state of a partition.
#[derive(Debug)]
pub(crate) struct State {
    /// The labels of each entry of `series_groups`, by tenant. They are not replicated, and only
    /// [`crate::activity::released_groups`] reads them.
    pub(crate) groupings: BTreeMap<String, Vec<Vec<String>>>,
    /// Index of the last applied entry. `term` is that entry's term.
    pub(crate) applied: u64,
    pub(crate) term: u64,
    /// Log index of the last `Seal` entry whose files are durable.
    pub(crate) sealed: u64,
    /// The reference for the next new series of any tenant, or [`ENDED`] if batches are no longer
    /// accepted.
    pub(crate) next_reference: u64,
    pub(crate) windows: Windows,
    /// The ends of the windows whose released chunks the sweep is still dropping.
    pub(crate) releasing: Vec<i64>,
    pub(crate) tenants: BTreeMap<TenantId, Tenant>,
    /// The dropped stale markers by tenant. The leader changes them under the read lock of the state.
    pub(crate) dropped_markers: Mutex<HashMap<TenantId, TenantMarkers>>,
    /// The pool from which `dropped_markers` reserve their memory.
    pub(crate) marker_memory: MemoryPool,
    /// The memory of all tenants.
    pub(crate) memory: HeadMemory,
    /// The cluster format. It determines the footprints and the files of a seal, but not the effect of
    /// an entry.
    pub(crate) format: u32,
    /// Total number of series ever removed. Only a removal can invalidate a series reference, so
    /// references need no second check while this counter is unchanged.
    pub(crate) removals: u64,
    /// Digest used to compare replicas.
    pub(crate) digest: Digest,
    /// The files that store sealed chunks.
    pub(crate) files: Files,
    /// Size of the last seal's manifest in bytes.
    pub(crate) manifest_len: u64,
    /// Total size of the series files in bytes.
    pub(crate) series_len: u64,
    /// Size of the index file in bytes.
    pub(crate) index_len: u64,
}

/// A decoded log entry.
#[derive(Debug)]
pub(crate) enum Command {
    Batches(Vec<DecodedBatch>),
    Seal(SealEntry),
    Cut(CutEntry),
    Shipped(ShippedEntry),
    Config(ConfigEntry),
    Blank,
    End,
}

/// The result of applying an entry.
#[derive(Debug)]
pub(crate) enum ApplyResult {
    /// The outcome of each batch. Positions refer to the batch as the log entry stores it.
    Batches(Vec<AppendOutcome>),
    /// The result of writing a seal's files.
    Seal(Result<()>),
    /// The new cut, or `None` if the window had no uncut samples.
    Cut(Option<Cut>),
    /// The batches were not applied, because an earlier `End` entry stopped the partition from
    /// accepting batches.
    Ended,
    Done,
}

impl Command {
    pub(crate) fn decode(entry: &Entry) -> Result<Self> {
        let fail = |detail: String| HeadError::Entry { index: entry.index, detail };
        let payload = &entry.payload;
        let batch = |(server, bytes, markers): (Option<ServerId>, &[u8], &[u8])| -> Result<_> {
            let batch = WriteBatch::decode(bytes).map_err(|e| fail(e.to_string()))?;
            let markers = DroppedMarker::decode_all(markers).map_err(|e| fail(e.to_string()))?;
            Ok(DecodedBatch { batch, server, markers, removals: None })
        };
        Ok(match entry.kind {
            EntryKind::Batches => {
                let entry = BatchesEntry::decode(payload).map_err(|e| fail(e.to_string()))?;
                Self::Batches(entry.0.into_iter().map(batch).collect::<Result<_>>()?)
            }
            EntryKind::Seal => {
                Self::Seal(SealEntry::decode(payload).map_err(|e| fail(e.to_string()))?)
            }
            EntryKind::Cut => {
                Self::Cut(CutEntry::decode(payload).map_err(|e| fail(e.to_string()))?)
            }
            EntryKind::Shipped => {
                Self::Shipped(ShippedEntry::decode(payload).map_err(|e| fail(e.to_string()))?)
            }
            EntryKind::Config => {
                Self::Config(ConfigEntry::decode(payload).map_err(|e| fail(e.to_string()))?)
            }
            EntryKind::Blank => Self::Blank,
            EntryKind::End => Self::End,
        })
    }
}

impl Default for State {
    fn default() -> Self {
        Self {
            groupings: BTreeMap::new(),
            applied: 0,
            term: 0,
            sealed: 0,
            next_reference: 1,
            windows: Windows::default(),
            releasing: Vec::new(),
            tenants: BTreeMap::new(),
            dropped_markers: Mutex::default(),
            marker_memory: MemoryPool::new(u64::MAX),
            memory: HeadMemory::default(),
            format: OLDEST,
            removals: 0,
            digest: Digest::default(),
            files: Files::default(),
            manifest_len: 0,
            series_len: 0,
            index_len: 0,
        }
    }
}

impl State {
    /// Returns the newest sample timestamp of any tenant.
    pub(crate) fn max_time(&self) -> Option<i64> {
        self.tenants.values().map(|t| t.max_time).filter(|t| *t > i64::MIN).max()
    }

    /// Returns the sealed chunks that must be read to check `batch` for duplicate samples.
    pub(crate) fn sealed_for(&self, batch: &WriteBatch) -> Vec<(Chunk, varve_model::Labels)> {
        let mut out = Vec::new();
        let Some(tenant) = self.tenants.get(&batch.tenant) else { return out };
        // In the common case, all samples are newer than the sealed data, and no chunk is needed.
        let may_be_sealed = |s: &BatchSeries| {
            s.floats.iter().any(|s| s.time <= tenant.sealed_until)
                || s.histograms.iter().any(|s| s.time <= tenant.sealed_until)
        };
        for series in batch.series.iter().filter(|s| may_be_sealed(s)) {
            let reference = match &series.id {
                SeriesId::Known(reference) => *reference,
                SeriesId::New(labels) => tenant.find(labels).unwrap_or(0),
            };
            tenant.sealed_at(reference, series, &self.files, &mut out);
        }
        out
    }

    /// Applies one entry. After an error, no further entry may be applied.
    pub(crate) fn apply(
        &mut self,
        (term, index): (u64, u64),
        command: Command,
        loaded: &PreloadedChunks,
    ) -> Result<ApplyResult> {
        let applied = match command {
            Command::Batches(_) if self.next_reference == ENDED => ApplyResult::Ended,
            Command::Batches(batches) => {
                let mut outcomes = Vec::with_capacity(batches.len());
                for batch in batches {
                    let outcome = self.apply_batch(index, batch, loaded)?;
                    self.digest.batch(index, &outcome);
                    outcomes.push(outcome);
                }
                ApplyResult::Batches(outcomes)
            }
            Command::Seal(entry) => {
                self.apply_seal(index, &entry);
                ApplyResult::Done
            }
            Command::Cut(entry) => ApplyResult::Cut(self.apply_cut(term, index, &entry)),
            Command::Shipped(entry) => {
                self.apply_shipped(entry);
                ApplyResult::Done
            }
            Command::Config(entry) => {
                let tenant = self.tenants.entry(entry.tenant).or_default();
                tenant.out_of_order = entry.out_of_order_window.max(0);
                if entry.removes_metadata {
                    tenant.set_metadata(BTreeMap::new());
                    self.recount_memory();
                }
                self.next_reference = self.next_reference.max(entry.first_reference);
                ApplyResult::Done
            }
            Command::Blank => ApplyResult::Done,
            Command::End => {
                self.next_reference = ENDED;
                ApplyResult::Done
            }
        };
        (self.term, self.applied) = (term, index);
        Ok(applied)
    }

    fn apply_batch(
        &mut self,
        index: u64,
        DecodedBatch { mut batch, server, markers, removals }: DecodedBatch,
        loaded: &PreloadedChunks,
    ) -> Result<AppendOutcome> {
        let mut outcome = AppendOutcome::default();
        failpoint!("state.forgets-a-batch", |_| Ok(AppendOutcome::default()));
        self.sweep_batch(&batch);
        self.add_dropped_markers(&batch.tenant, markers);
        // Check the references again only if a series was removed since they were last checked.
        if removals != Some(self.removals) {
            outcome.unknown = self.unknown(&batch);
            if !outcome.unknown.is_empty() {
                return Ok(outcome);
            }
        }
        // Followers and replays always check the references, and must get the leader's result.
        debug_assert!(
            removals.is_none() || self.unknown(&batch).is_empty(),
            "W-2: only the leader accepts the references of entry {index}"
        );
        let tenant = self.tenants.entry(batch.tenant).or_default();
        let (before, memory_before) = (tenant.head_memory(self.format), tenant.memory);

        for (metric, metadata) in batch.metadata {
            tenant.add_metadata(&metric, metadata);
        }
        for position in 0..batch.series.len() {
            if position.is_multiple_of(GROUP_SERIES) {
                let known = batch.series[position..].iter().take(GROUP_SERIES);
                let group = known.filter_map(|series| match series.id {
                    SeriesId::Known(reference) => tenant.series.get(reference),
                    SeriesId::New(_) => None,
                });
                let group: SeriesGroup<'_> = group.collect();
                prefetch::headers(&group);
                prefetch::buffer_ends(&group);
            }
            let series = &mut batch.series[position];
            let reference = match &series.id {
                SeriesId::Known(reference) => *reference,
                SeriesId::New(labels) => {
                    let reference = tenant.find(labels).unwrap_or_else(|| {
                        let reference = self.next_reference;
                        self.next_reference = self.next_reference.saturating_add(1);
                        tenant.add(reference, labels);
                        reference
                    });
                    outcome.references.push(reference);
                    reference
                }
            };
            if position.is_multiple_of(GROUP_SERIES)
                && let Some(series) = tenant.series.get(reference)
            {
                tenant.written.record(series.hash_prefix);
            }
            let (windows, sealed) = (&mut self.windows, (&self.files, loaded));
            if tenant.try_apply_scrape(reference, series, (index, server), windows) {
                outcome.samples += 1;
                continue;
            }
            let applied = tenant.apply(reference, series, (index, server), windows, sealed)?;
            outcome.samples += applied.samples;
            outcome.histograms += applied.histograms;
            outcome.exemplars += applied.exemplars;
            let refusal = |refused| refusal(position as u32, refused, tenant.out_of_order);
            outcome.refusals.extend(applied.refused.iter().map(refusal));
        }
        tenant.unsealed = (tenant.unsealed + tenant.memory).saturating_sub(memory_before);
        self.memory.replace(before, tenant.head_memory(self.format));
        Ok(outcome)
    }

    /// Returns the positions of the series whose reference is unknown for the batch's tenant.
    pub(crate) fn unknown(&self, batch: &WriteBatch) -> Vec<u32> {
        let tenant = self.tenants.get(&batch.tenant);
        let known = |r: &u64| tenant.is_some_and(|t| t.series.contains(*r));
        (0u32..)
            .zip(&batch.series)
            .filter(|(_, s)| matches!(&s.id, SeriesId::Known(r) if !known(r)))
            .map(|(position, _)| position)
            .collect()
    }

    /// Releases the shipped cuts listed in the entry, closes every buffer and starts the sweep. The
    /// caller must create the seal's job before it applies another entry.
    fn apply_seal(&mut self, index: u64, entry: &SealEntry) {
        for (end, number) in &entry.release {
            let Some(cut) = self.windows.find_mut(*end, *number) else { continue };
            let Some(shipped) = cut.shipped.as_mut().filter(|_| !cut.released) else { continue };
            if shipped.versions.values().any(|version| *version == NOT_IN_CATALOG) {
                // The catalog was found to lack the cut after the seal had been prepared.
                break;
            }
            cut.released = true;
            self.releasing.push(*end);
            for (id, version) in std::mem::take(&mut shipped.versions) {
                if let Some(tenant) = self.tenants.get_mut(&id) {
                    tenant.record_release((*end, *number), version);
                }
            }
        }
        self.windows.last_seal = index;
        for tenant in self.tenants.values_mut() {
            tenant.unswept = Unswept::new(self.next_reference);
            tenant.sealing = tenant.unsealed;
        }
    }

    fn apply_cut(&mut self, term: u64, index: u64, entry: &CutEntry) -> Option<Cut> {
        let end = entry.window_end;
        let window = self.windows.by_end.get_mut(&end).filter(|w| w.uncut > 0)?;
        let number = entry.number.max(self.windows.last_number.saturating_add(1));
        self.windows.last_number = number;
        let at_ms = entry.at_ms;
        let cut = CutState { number, term, index, at_ms, shipped: None, released: false };
        let created = cut.cut(end);
        window.cuts.push(cut);
        window.uncut = 0;
        self.windows.last_cut = index;
        Some(created)
    }

    fn apply_shipped(&mut self, entry: ShippedEntry) {
        let ShippedEntry { window_end, number, at_ms, versions } = entry;
        let cut = self.windows.find_mut(window_end, number);
        if let Some(cut) = cut.filter(|c| !c.released) {
            cut.shipped = Some(ShippedState { at_ms, versions });
        }
    }

    /// Replaces the in-memory data that the seal at log index `index` has written with its file
    /// locations, which `placement` records.
    pub(crate) fn apply_placement(&mut self, index: u64, id: &TenantId, placement: &Placement) {
        let Some(tenant) = self.tenants.get_mut(id) else { return };
        for (position, placed) in placement.iter().enumerate() {
            if position.is_multiple_of(GROUP_SERIES) {
                let references = placement.references(position).take(GROUP_SERIES);
                let group: SeriesGroup<'_> =
                    references.filter_map(|r| tenant.series.get(r)).collect();
                prefetch::headers(&group);
                prefetch::records(&group);
            }
            let Some(series) = tenant.series.get_mut(placed.reference) else { continue };
            series.labels_sealed = true;
            tenant.sealed_until = tenant.sealed_until.max(series.newest);
            series.update(&mut tenant.memory, |series| {
                series.apply_placement(index, placed.merged, placed.rows);
            });
        }
    }
}

fn refusal(series: u32, refused: &RefusedSamples, out_of_order: i64) -> Refusal {
    let RefusedSamples { reason, time, count, max_time } = *refused;
    let detail = match reason {
        RefusalReason::OutOfOrder => format!(
            "timestamp {time} is outside out_of_order_window ({out_of_order} ms before the \
             tenant's newest timestamp, {max_time})"
        ),
        RefusalReason::Duplicate => format!("a different value already exists at timestamp {time}"),
        RefusalReason::SeriesLimit
        | RefusalReason::MetricSeriesLimit
        | RefusalReason::GroupSeriesLimit
        | RefusalReason::MemoryLimit => String::new(),
        RefusalReason::TooOld => format!("timestamp {time} is outside the supported range"),
        RefusalReason::ExemplarTooOld => format!(
            "exemplar timestamp {time} is {} ms or more before the tenant's newest timestamp, \
             {max_time}",
            out_of_order.max(WINDOW_MS)
        ),
    };
    Refusal { reason, series, timestamp: Some(time), count, detail, group: String::new() }
}
