//! The methods of [`Partition`] that report its memory usage. See [`crate::state::footprint`].

use varve_model::{HashRange, TenantId};

use crate::Partition;
use crate::state::footprint::SeriesCosts;

/// The part of [`Partition::series_memory`] for the series that a split has moved away, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MovedAwayMemory {
    /// The series that still have samples in the head. Shipping and releasing them frees this memory.
    pub series: u64,
    /// The records of released series, which expire within 20 minutes.
    pub released: u64,
}

impl Partition {
    /// Returns the growth in memory usage since the last seal, in bytes. This approximates the
    /// memory that the next seal frees and the data that a restart replays.
    pub fn unsealed_bytes(&self) -> u64 {
        self.inner.shared.leases.unsealed.bytes()
    }

    /// Returns whether a tenant has at least as much unsealed data as the average tenant that has any.
    pub fn has_much_unsealed(&self, tenant: &str) -> bool {
        let state = self.inner.shared.state.read();
        let (mut own, mut writers) = (0, 0);
        for (id, one) in state.tenants.iter().filter(|(_, one)| one.unsealed > 0) {
            own += if id.as_str() == tenant { one.unsealed as u64 } else { 0 };
            writers += 1;
        }
        own > 0 && own * writers >= state.memory.unsealed
    }

    /// Returns the memory that the head has charged to [`crate::HeadConfig::series_memory`], in
    /// bytes. It is the estimated peak memory of the series and metadata, which includes building
    /// their block.
    pub fn series_memory(&self) -> u64 {
        self.inner.shared.leases.series.bytes()
    }

    /// Estimates the memory of the series that a split has moved away. These series are outside the range
    /// that `assigned` returns for their tenant, and outside the range of the recent writes.
    pub fn moved_away_memory(&self, assigned: impl Fn(&TenantId) -> HashRange) -> MovedAwayMemory {
        let (state, mut moved) = (self.inner.shared.state.read(), MovedAwayMemory::default());
        let costs = SeriesCosts::in_format(state.format);
        for (id, tenant) in &state.tenants {
            let written = tenant.written.get();
            if written == HashRange::ALL {
                continue;
            }
            let assigned = assigned(id);
            let range = HashRange::covering(
                written.first().min(assigned.first()),
                written.last().max(assigned.last()),
            );
            moved.series += tenant.hash_counts.part_outside(range, tenant.series_footprint(costs));
            moved.released += tenant.active.footprint_outside(range);
        }
        moved
    }

    /// Returns one tenant's part of [`Partition::series_memory`].
    pub fn series_memory_of(&self, tenant: &TenantId) -> u64 {
        let state = self.inner.shared.state.read();
        state.tenants.get(tenant).map_or(0, |t| t.head_memory(state.format).series)
    }

    /// Returns the part of [`Partition::series_memory`] that the metadata of one tenant uses, and
    /// the part that the metadata of all tenants uses.
    pub fn metadata_memory(&self, tenant: &TenantId) -> (u64, u64) {
        let tenants = &self.inner.shared.state.read().tenants;
        let own = tenants.get(tenant).map_or(0, |one| one.metadata_footprint);
        (own, tenants.values().map(|one| one.metadata_footprint).sum())
    }
}
