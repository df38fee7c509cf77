//! The memory that a head charges to the pools of the process.
//!
//! The *footprint* of a series is the memory that it needs at the peak of its life: in the head,
//! during a replay, and while its block is built. Open samples are counted separately, because a
//! seal frees them. `benches/results/noisy-tenant.md` compares these estimates with measurements.
//!
//! The block writer has smaller constants for labels (`block/src/write/vocabulary.rs`). They cover
//! only the writer, which also runs in compactors. The constants here cover the writer and the
//! head's index, which exist at the same time.

use varve_model::Metadata;
use varve_runtime::memory::Lease;

use crate::HeadConfig;
use crate::state::State;
use crate::state::tenant::Tenant;

/// Bytes per series for its state, its lookup entry and the locations of its sealed chunks.
const SERIES_BYTES: u64 = 400;
/// Bytes per label of a series for the pair ID and the postings entry.
const LABEL_BYTES: u64 = 12;
/// Bytes per label pair that the index keeps for reuse after the pair is removed.
pub(crate) const PAIR_SLOT_BYTES: u64 = 80;
/// Further bytes per distinct label pair, apart from its text.
const PAIR_BYTES: u64 = 200;
/// Bytes per distinct label name or metadata entry, apart from its text.
const ENTRY_BYTES: u64 = 500;
/// Copies of each distinct text: one in the head, and the others in the block writer.
const TEXT_COPIES: u64 = 6;
/// Bytes for the record of a moved series without its labels.
pub(crate) const RECORD_BYTES: u32 = 96;
/// Approximate ratio of the footprint of a series to the memory of its labels alone.
const FOOTPRINT_PER_LABELS: u64 = 3;

/// Returns the footprint of a series with `labels` labels, without its distinct names and pairs.
pub(crate) fn of_series(labels: usize) -> u64 {
    SERIES_BYTES + LABEL_BYTES * labels as u64
}

/// Returns the memory for the labels of a released series that had the given footprint.
pub(crate) fn of_released(footprint: u64) -> u64 {
    footprint / FOOTPRINT_PER_LABELS
}

/// Returns the footprint of a distinct label pair, without its slot.
pub(crate) fn of_pair(value: &str) -> u64 {
    PAIR_BYTES + TEXT_COPIES * value.len() as u64
}

/// Returns the footprint of a distinct label name.
pub(crate) fn of_name(name: &str) -> u64 {
    ENTRY_BYTES + TEXT_COPIES * name.len() as u64
}

/// Returns the footprint of one metadata entry of a metric family.
pub(crate) fn of_metadata(metric: &str, metadata: &Metadata) -> u64 {
    ENTRY_BYTES + TEXT_COPIES * (metric.len() + metadata.help.len() + metadata.unit.len()) as u64
}

/// The memory of a tenant or of a whole head, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HeadMemory {
    /// The footprint of the series, including active released series, and of the metadata.
    pub(crate) series: u64,
    /// The memory that appends have added since the entry of the last durable seal.
    pub(crate) unsealed: u64,
}

impl HeadMemory {
    /// Replaces a tenant's former part of this total with its new part.
    pub(crate) fn replace(&mut self, before: Self, after: Self) {
        self.series = (self.series + after.series).saturating_sub(before.series);
        self.unsealed = (self.unsealed + after.unsealed).saturating_sub(before.unsealed);
    }
}

impl Tenant {
    pub(crate) fn head_memory(&self) -> HeadMemory {
        let series =
            self.index.footprint() + self.active.released_footprint + self.metadata_footprint;
        HeadMemory { series, unsealed: self.unsealed as u64 }
    }
}

impl State {
    /// Sums up the memory of all tenants. Only batches update the total incrementally.
    pub(crate) fn recount_memory(&mut self) {
        self.memory = HeadMemory::default();
        for tenant in self.tenants.values() {
            self.memory.replace(HeadMemory::default(), tenant.head_memory());
        }
    }
}

/// The leases of one head. They follow the head's state, because applying an entry cannot fail for
/// lack of memory (invariant W-2).
pub(crate) struct HeadLeases {
    pub(crate) series: Lease,
    pub(crate) unsealed: Lease,
}

impl HeadLeases {
    pub(crate) fn new(config: &HeadConfig, state: &State) -> Self {
        let leases =
            Self { series: config.series_memory.lease(), unsealed: config.open_samples.lease() };
        leases.follow(state);
        leases
    }

    /// Sets the leases to the memory of `state`, which must be locked for writing.
    pub(crate) fn follow(&self, state: &State) {
        self.series.set(state.memory.series);
        self.unsealed.set(state.memory.unsealed);
    }
}
