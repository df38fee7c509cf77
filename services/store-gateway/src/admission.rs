//! Limits the estimated memory of the blocks that a process reads at a time.
//!
//! Tenants share the memory fairly, and so do the requests of a tenant. One request gets at most half.
//!
//! A request may always read one block, and waits only for its own blocks. A slow client therefore
//! cannot block another request, and requests cannot deadlock.

use varve_block::BlockEntry;
use varve_model::{METRIC_NAME, Matcher, TenantId};
use varve_runtime::memory::{Lease, MemoryPool};

/// The minimum estimate for a block, in bytes.
const MIN_BLOCK_BYTES: u64 = 256 << 10;
/// The estimate for one decoded series apart from its samples, in bytes. The size of a file is a
/// poor estimate, because labels can compress a hundredfold.
const SERIES_BYTES: u64 = 256;
/// The maximum estimate for a block whose matching series are adjacent: two batches of samples.
pub(crate) const MAX_BLOCK_BYTES: u64 = 8 << 20;
/// The maximum estimate for a block whose matching series may be scattered over many pages.
const MAX_SCATTERED_BLOCK_BYTES: u64 = 32 << 20;
/// The estimate for the decoded part of a metadata scan: a dictionary page and one batch of entries.
const METADATA_SCAN_BYTES: u64 = 2 << 20;

/// The share of one request in the bytes in flight. Clones use the same share.
#[derive(Clone)]
pub(crate) struct RequestShare(MemoryPool);

impl RequestShare {
    /// Returns the share of a new request in `all`, the bytes in flight of the process.
    pub(crate) fn new(all: &MemoryPool, tenant: &TenantId) -> Self {
        Self(all.tenant(tenant.as_str()).request(all.limit() / 2))
    }

    /// Returns an empty lease on the whole share.
    pub(crate) fn into_lease(self) -> Lease {
        self.0.lease()
    }

    /// Reserves `bytes` for a block. Returns `None` only if another block of the request is in flight.
    pub(crate) fn try_admit(&self, bytes: u64) -> Option<Lease> {
        let lease = self.0.lease();
        match self.0.used() {
            0 => lease.force(bytes),
            _ => lease.grow(bytes).ok()?,
        }
        Some(lease)
    }
}

/// Returns the maximum estimate for a block from which a select reads samples. Series are sorted by
/// metric name, so they are adjacent if the matchers list the names.
pub(crate) fn max_select_bytes(matchers: &[Matcher]) -> u64 {
    match matchers.iter().any(|m| m.name() == METRIC_NAME && m.set_matches().is_some()) {
        true => MAX_BLOCK_BYTES,
        false => MAX_SCATTERED_BLOCK_BYTES,
    }
}

/// Estimates the memory that a read of a block needs, up to `max` bytes.
pub(crate) fn estimate(block: &BlockEntry, max: u64) -> u64 {
    let sizes = block.select_files().map(|(_, file)| file.size);
    sizes
        .fold(block.series.saturating_mul(SERIES_BYTES), u64::saturating_add)
        .clamp(MIN_BLOCK_BYTES, max)
}

/// Estimates the memory for scanning a block's metric metadata. There is no maximum, because the
/// file is usually one row group, which is fetched at once.
pub(crate) fn estimate_metadata(block: &BlockEntry) -> u64 {
    let file_bytes = block.metadata_fingerprint().map_or(0, |(size, _)| size);
    file_bytes.saturating_add(METADATA_SCAN_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a block with `series` series and one file of `size` bytes.
    fn block(series: u64, file: &str, size: u64) -> BlockEntry {
        let json = format!(
            r#"{{"id":"01ARZ3NDEKTSV4RRFFQ69G5FAV","range":{{"start":0,"end":7200000}},
            "min_time":1,"max_time":2,"min_hash":0,"max_hash":9,"level":0,"resolution":0,
            "term":0,"index":0,"partition":0,"cut":0,"created_ms":0,"series":{series},
            "version":4,"born":0,"samples":{series},"min_name":"","max_name":"",
            "files":{{"{file}":{{"size":{size},"footer_len":0,"footer_crc32c":0}}}}}}"#
        );
        serde_json::from_str(&json).unwrap()
    }

    #[test]
    fn small_block_with_many_series_is_estimated_by_its_series() {
        let bytes = estimate(&block(20_000, "series.parquet", 90_000), MAX_BLOCK_BYTES);
        assert!((4 << 20..MAX_BLOCK_BYTES).contains(&bytes), "{bytes}");
    }

    #[test]
    fn metadata_scans_are_admitted_by_the_size_of_their_files() {
        for (file_bytes, expected) in [(30 << 20, 8), (200 << 20, 1)] {
            let bytes = estimate_metadata(&block(1, "metadata.parquet", file_bytes));
            let share = RequestShare::new(&MemoryPool::new(512 << 20), &TenantId::anonymous());
            let admitted: Vec<_> = std::iter::from_fn(|| share.try_admit(bytes)).collect();
            assert_eq!(admitted.len(), expected);
        }
    }

    #[test]
    fn stalled_requests_leave_capacity_for_other_requests_and_tenants() {
        let all = MemoryPool::new(900);
        let take_all = |tenant: &str| {
            let share = RequestShare::new(&all, &TenantId::new(tenant).unwrap());
            std::iter::from_fn(|| share.try_admit(10)).collect::<Vec<_>>()
        };
        let held = ["a", "a", "a", "b", "c"].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [45, 29, 4, 9, 2]);
        drop(held);
        assert_eq!(all.used(), 0);

        let share = RequestShare::new(&all, &TenantId::new("a").unwrap());
        let oversized = share.try_admit(5000);
        assert!(oversized.is_some() && share.try_admit(1).is_none());
        assert_eq!(take_all("b").len(), 1);
    }
}
