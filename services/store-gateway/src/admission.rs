//! Limits the estimated memory of the blocks that a process reads at a time.
//!
//! A request may start another block while its own bytes plus its tenant's bytes are less than twice
//! the free part of the limit. One request therefore gets at most half of the limit, and one tenant
//! two thirds. Busy tenants converge to similar shares, and the requests of a tenant to equal shares.
//! This is a variant of the dynamic thresholds of Choudhury and Hahne (1998).
//!
//! A request may always read one block, and waits only for its own blocks. A slow client therefore
//! cannot block another request, and requests cannot deadlock.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use prometheus::IntGauge;
use varve_block::BlockEntry;
use varve_model::{METRIC_NAME, Matcher, TenantId};

/// The minimum estimate for a block, in bytes.
const MIN_BLOCK_BYTES: u64 = 256 << 10;
/// The estimate for one decoded series apart from its samples, in bytes. The size of a file is a
/// poor estimate, because labels can compress a hundredfold.
const SERIES_BYTES: u64 = 256;
/// The maximum estimate for a block whose matching series are adjacent: two batches of samples.
pub(crate) const MAX_BLOCK_BYTES: u64 = 8 << 20;
/// The maximum estimate for a block whose matching series may be scattered over many pages.
const MAX_SCATTERED_BLOCK_BYTES: u64 = 32 << 20;

/// The bytes in flight of all requests.
pub(crate) struct Admission {
    limit: u64,
    /// The bytes of each tenant that has any.
    tenants: Mutex<HashMap<TenantId, u64>>,
    /// The sum over `tenants`. It changes only while that map is locked.
    total: IntGauge,
}

/// The share of one request in the bytes in flight.
pub(crate) struct RequestShare {
    admission: Arc<Admission>,
    tenant: TenantId,
    bytes: AtomicU64,
}

/// The bytes of one block. They are returned when this value is dropped.
pub(crate) struct BlockPermit {
    share: Arc<RequestShare>,
    bytes: u64,
}

impl Admission {
    pub(crate) fn new(limit: u64, total: IntGauge) -> Arc<Self> {
        Arc::new(Self { limit, tenants: Mutex::default(), total })
    }

    /// Returns the share of a new request.
    pub(crate) fn request(self: &Arc<Self>, tenant: TenantId) -> Arc<RequestShare> {
        Arc::new(RequestShare { admission: Arc::clone(self), tenant, bytes: AtomicU64::new(0) })
    }

    fn tenants(&self) -> MutexGuard<'_, HashMap<TenantId, u64>> {
        self.tenants.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RequestShare {
    /// Reserves `bytes` for a block. Returns `None` only if another block of the request is in flight.
    pub(crate) fn try_admit(self: &Arc<Self>, bytes: u64) -> Option<BlockPermit> {
        let admission = &self.admission;
        let mut tenants = admission.tenants();
        let (of_tenant, own) =
            (tenants.entry(self.tenant.clone()).or_default(), self.bytes.load(Ordering::Relaxed));
        let free = admission.limit.saturating_sub(admission.total.get().unsigned_abs() + bytes);
        if own > 0 && (own + *of_tenant) / 2 >= free {
            return None;
        }
        *of_tenant += bytes;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        admission.total.add(bytes as i64);
        Some(BlockPermit { share: Arc::clone(self), bytes })
    }
}

impl Drop for BlockPermit {
    fn drop(&mut self) {
        let RequestShare { admission, tenant, bytes } = &*self.share;
        let mut tenants = admission.tenants();
        match tenants.get_mut(tenant) {
            Some(of_tenant) if *of_tenant > self.bytes => *of_tenant -= self.bytes,
            _ => drop(tenants.remove(tenant)),
        }
        bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        admission.total.sub(self.bytes as i64);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_block_with_many_series_is_estimated_by_its_series() {
        let json = r#"{"id":"01ARZ3NDEKTSV4RRFFQ69G5FAV","range":{"start":0,"end":7200000},
            "min_time":1,"max_time":2,"min_hash":0,"max_hash":9,"level":0,"resolution":0,
            "term":0,"index":0,"partition":0,"cut":0,"created_ms":0,"series":20000,
            "version":4,"born":0,"samples":20000,"min_name":"","max_name":"",
            "files":{"series.parquet":{"size":90000,"footer_len":0,"footer_crc32c":0}}}"#;
        let bytes = estimate(&serde_json::from_str(json).unwrap(), MAX_BLOCK_BYTES);
        assert!((4 << 20..MAX_BLOCK_BYTES).contains(&bytes), "{bytes}");
    }

    #[test]
    fn stalled_requests_leave_capacity_for_other_requests_and_tenants() {
        let admission = Admission::new(900, IntGauge::new("bytes", "Bytes.").unwrap());
        let take_all = |tenant: &str| {
            let share = admission.request(TenantId::new(tenant).unwrap());
            std::iter::from_fn(|| share.try_admit(10)).collect::<Vec<_>>()
        };
        let held = ["a", "a", "a", "b", "c"].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [45, 11, 3, 15, 8]);
        assert_eq!(admission.total.get(), 820);
        drop(held);
        assert_eq!((admission.total.get(), admission.tenants().len()), (0, 0));

        let share = admission.request(TenantId::new("a").unwrap());
        let oversized = share.try_admit(5000);
        assert!(oversized.is_some() && share.try_admit(1).is_none());
        assert_eq!(take_all("b").len(), 1);
    }
}
