//! Per-tenant rate limiting with token buckets.
//!
//! A request larger than the burst size is accepted when the bucket is full, and makes the token
//! count negative. The average rate is therefore still enforced, and every request can eventually
//! succeed.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use varve_model::TenantId;

/// Number of buckets above which idle buckets are evicted.
const EVICTION_THRESHOLD: usize = 1024;

struct Bucket {
    tokens: f64,
    refilled_at: Instant,
}

/// The token buckets of all tenants.
#[derive(Default)]
pub(crate) struct RateLimiter {
    buckets: Mutex<HashMap<TenantId, Bucket>>,
}

impl RateLimiter {
    /// Takes `n` tokens if `reserve` further tokens remain, or returns how long to wait for them. A rate of 0
    /// means unlimited.
    pub(crate) fn take(
        &self,
        tenant: &TenantId,
        (rate, burst): (u64, u64),
        (n, reserve): (u64, u64),
        now: Instant,
    ) -> Result<(), Duration> {
        if rate == 0 || n == 0 {
            return Ok(());
        }
        let (rate, burst) = (rate as f64, burst as f64);
        let mut buckets = self.buckets.lock();
        if buckets.len() > EVICTION_THRESHOLD && !buckets.contains_key(tenant) {
            let idle = Duration::from_secs(3600);
            buckets.retain(|_, b| now.saturating_duration_since(b.refilled_at) < idle);
        }
        let full = || Bucket { tokens: burst, refilled_at: now };
        let bucket = buckets.entry(tenant.clone()).or_insert_with(full);
        let elapsed = now.saturating_duration_since(bucket.refilled_at).as_secs_f64();
        bucket.tokens = (bucket.tokens + elapsed * rate).min(burst);
        bucket.refilled_at = now;
        let needed = (n.saturating_add(reserve) as f64).min(burst);
        if bucket.tokens < needed {
            return Err(Duration::from_secs_f64((needed - bucket.tokens) / rate));
        }
        bucket.tokens -= n as f64;
        Ok(())
    }

    /// Removes the bucket of a tenant.
    pub(crate) fn remove(&self, tenant: &TenantId) {
        self.buckets.lock().remove(tenant);
    }

    /// Puts `n` tokens back into the tenant's bucket after a failed request, so that the retried
    /// samples are not counted twice.
    pub(crate) fn refund(&self, tenant: &TenantId, n: u64) {
        if let Some(bucket) = self.buckets.lock().get_mut(tenant) {
            bucket.tokens += n as f64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limiter_enforces_the_average_and_admits_oversized_requests() {
        let (rates, tenant, start) =
            (RateLimiter::default(), TenantId::anonymous(), Instant::now());
        let take = |n, at| rates.take(&tenant, (10, 20), (n, 0), start + Duration::from_secs(at));
        assert_eq!(take(20, 0), Ok(()));
        assert_eq!(take(10, 0), Err(Duration::from_secs(1)));
        assert_eq!(take(10, 1), Ok(()));
        // A request larger than the burst is accepted when the bucket is full, and makes the token
        // count negative.
        assert_eq!(take(50, 3), Ok(()));
        assert_eq!(take(10, 3), Err(Duration::from_secs(4)));
        rates.refund(&tenant, 40);
        assert_eq!(take(10, 3), Ok(()));
        assert_eq!(rates.take(&tenant, (0, 0), (u64::MAX, 0), start), Ok(()));
        let take_spare = |n| rates.take(&tenant, (10, 20), (n, 10), start + Duration::from_secs(9));
        assert_eq!(
            [take_spare(10), take_spare(10), take(10, 9)].map(|at| at.is_ok()),
            [true, false, true]
        );
    }
}
