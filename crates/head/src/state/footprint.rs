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
use varve_model::format::COMPACT_SERIES;
use varve_runtime::memory::Lease;

use crate::HeadConfig;
use crate::state::State;
use crate::state::tenant::Tenant;

/// Bytes per label pair that the index keeps for reuse after the pair is removed.
pub(crate) const PAIR_SLOT_BYTES: u64 = 80;
/// Further bytes per distinct label pair, apart from its text.
const PAIR_BYTES: u64 = 200;
/// Bytes per distinct label name or metadata entry, apart from its text.
const ENTRY_BYTES: u64 = 500;
/// Copies of each distinct text: one in the head, and the others in the block writer.
const TEXT_COPIES: u64 = 6;
/// Bytes for the record of a released or moved series without its labels.
pub(crate) const RECORD_BYTES: u32 = 96;
/// Bytes for the record of a released series and for each of its labels, without the pairs. Both are
/// below the [`SeriesCosts`], because nothing grants memory to a release.
const RELEASED_BYTES: (u64, u64) = (110, 4);
/// Approximate ratio of the footprint of a pair to its memory without an index and a block writer.
const FOOTPRINT_PER_PAIR: u64 = 3;

/// The footprint of series without their distinct names and pairs, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SeriesCosts {
    /// The bytes of a series for its state, its lookup entry and the rows of four sealed chunks.
    series: u64,
    /// The bytes of a label for the pair ID and the postings entry.
    label: u64,
    /// The further bytes of a series that an HA pair writes, for the leader's summary.
    pub(crate) ha_summary: u64,
}

impl SeriesCosts {
    /// Returns the costs in a cluster format. Until the format rises, the costs of release 0.2.0
    /// apply, because that release must be able to replay the series.
    pub(crate) fn in_format(format: u32) -> Self {
        match format >= COMPACT_SERIES {
            true => Self { series: 160, label: 5, ha_summary: 88 },
            false => Self { series: 400, label: 12, ha_summary: 0 },
        }
    }

    /// Returns the footprint of `series` series that have `labels` labels in total.
    pub(crate) fn of(self, series: u64, labels: u64) -> u64 {
        self.series * series + self.label * labels
    }
}

/// Returns the memory of a released series with `labels` labels, whose distinct pairs have the
/// footprint `of_pairs`.
pub(crate) fn of_released(of_pairs: u64, labels: usize) -> u64 {
    RELEASED_BYTES.0 + RELEASED_BYTES.1 * labels as u64 + of_pairs / FOOTPRINT_PER_PAIR
}

/// Returns the footprint of a distinct label pair whose value has `len` bytes, without its slot.
pub(crate) fn of_pair(len: usize) -> u64 {
    PAIR_BYTES + TEXT_COPIES * len as u64
}

/// Returns the footprint of a distinct label name of `len` bytes.
pub(crate) fn of_name(len: usize) -> u64 {
    ENTRY_BYTES + TEXT_COPIES * len as u64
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
    /// Returns the footprint of the series that have samples in the head.
    pub(crate) fn series_footprint(&self, costs: SeriesCosts) -> u64 {
        self.index.footprint(costs) + costs.ha_summary * self.ha_series
    }

    pub(crate) fn head_memory(&self, format: u32) -> HeadMemory {
        let series = self.series_footprint(SeriesCosts::in_format(format))
            + self.active.footprint()
            + self.metadata_footprint;
        HeadMemory { series, unsealed: self.unsealed as u64 }
    }
}

impl State {
    /// Sums up the memory of all tenants. Only batches update the total incrementally.
    pub(crate) fn recount_memory(&mut self) {
        self.memory = HeadMemory::default();
        for tenant in self.tenants.values() {
            self.memory.replace(HeadMemory::default(), tenant.head_memory(self.format));
        }
    }

    /// Records the cluster format.
    pub(crate) fn follow_format(&mut self, format: u32) {
        if std::mem::replace(&mut self.format, format) != format {
            self.recount_memory();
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
