//! The requests of the periodic health probe.
//!
//! Providers charge over ten times more for a write or a listing than for a read. Each process
//! therefore reads one shared object, and every write stores a new random value in that object. A
//! process writes only if the value has stopped changing. While writes succeed, one process writes
//! for the whole cluster. When they fail, all processes try.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use varve_runtime::random_bytes;

use crate::health::PROBE_INTERVAL;
use crate::{Bucket, Result, paths};

/// Interval between probes that test all permissions of this process's own credentials.
const FULL_PROBE_INTERVAL: Duration = Duration::from_secs(30 * 60);
/// Number of consecutive probes that must find an unchanged value before this process writes.
const MAX_UNCHANGED_PROBES: u32 = 2;
/// Maximum size of the shared object.
const MAX_BYTES: u64 = 1024;

/// The state of one process's probes.
#[derive(Default)]
pub(crate) struct Probe {
    last_full_probe: Option<Instant>,
    /// The value that this process has last read or written.
    value: Option<Bytes>,
    unchanged_probes: u32,
}

impl Probe {
    /// Runs one probe, whose requests update the health of `bucket`. Writes only if `writes` is set.
    pub(crate) async fn run(&mut self, bucket: &Bucket, writes: bool) {
        let path = paths::written();
        let is_full = bucket.problem().is_some()
            || self.last_full_probe.is_none_or(|at| at.elapsed() >= FULL_PROBE_INTERVAL);
        let value = if is_full { None } else { bucket.get(&path, MAX_BYTES).await.ok() };
        // Only a listing distinguishes a missing bucket from a missing object.
        if value.is_none() {
            let _ = bucket.list_dir_within(&paths::probe(), bucket.0.config.timeout(0)).await;
            self.last_full_probe = Some(Instant::now());
        }
        let is_unchanged = value.is_some() && value == self.value;
        self.unchanged_probes = if is_unchanged { self.unchanged_probes + 1 } else { 0 };
        self.value = value;
        if writes && (self.value.is_none() || self.unchanged_probes >= MAX_UNCHANGED_PROBES) {
            let value = Bytes::from(format!("{:016x}", u64::from_le_bytes(random_bytes())));
            let _ = bucket.put(&path, value.clone()).await;
            (self.value, self.unchanged_probes) = (Some(value), 0);
        }
    }
}

impl Bucket {
    /// Returns whether an ingester or a compactor has probed the bucket within the time that their
    /// probes can leave it unchanged. `now_ms` is the current time in milliseconds since the epoch.
    pub async fn was_probed_recently(&self, now_ms: i64) -> Result<bool> {
        Ok(self.probed_ms().await?.is_some_and(|probed_ms| is_recent(probed_ms, now_ms)))
    }

    /// Returns whether an ingester or a compactor is using the bucket. Contacts no process, and waits
    /// for about one probe interval unless the last probe is old.
    pub async fn is_in_use(&self) -> Result<bool> {
        let is_idle = match (self.probed_ms().await?, self.now_ms().await?) {
            (Some(probed_ms), Some(now_ms)) => !is_recent(probed_ms, now_ms),
            _ => false,
        };
        // The next probe of a running process writes the object again.
        self.delete_unchecked(&paths::written()).await?;
        let deadline = Instant::now() + PROBE_INTERVAL + PROBE_INTERVAL / 6;
        while !is_idle && Instant::now() < deadline && self.probed_ms().await?.is_none() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(self.probed_ms().await?.is_some())
    }

    /// Returns the time of the last write of a probe, according to the store's clock.
    pub async fn probed_ms(&self) -> Result<Option<i64>> {
        match self.head(&paths::written()).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(found?.modified_ms)),
        }
    }
}

/// Returns whether a running process may have left the shared object unchanged since `probed_ms`.
fn is_recent(probed_ms: i64, now_ms: i64) -> bool {
    let limit = PROBE_INTERVAL * 2 * (MAX_UNCHANGED_PROBES + 1);
    i128::from(now_ms.saturating_sub(probed_ms)) < limit.as_millis().cast_signed()
}

#[cfg(test)]
mod tests {
    use prometheus::Registry;

    use super::*;
    use crate::BucketConfig;

    /// Runs ten rounds of probes, and returns the number of writes.
    async fn count_writes(bucket: &Bucket, probes: &mut [Probe]) -> usize {
        let (path, mut writes) = (paths::written(), 0);
        for _ in 0..10 {
            for probe in &mut *probes {
                let before = bucket.get(&path, MAX_BYTES).await.ok();
                probe.run(bucket, true).await;
                writes += usize::from(bucket.get(&path, MAX_BYTES).await.ok() != before);
            }
        }
        writes
    }

    #[tokio::test]
    async fn processes_share_one_write_per_two_probes() {
        let config = BucketConfig::default();
        let bucket = Bucket::open("memory://probe", &config, &Registry::new()).unwrap();
        let mut probes: [Probe; 3] = Default::default();
        assert_eq!(count_writes(&bucket, &mut probes).await, 3 + 4, "each writes at startup");
        assert_eq!(count_writes(&bucket, &mut probes).await, 5);
        assert!(count_writes(&bucket, &mut probes[..2]).await >= 4, "another process takes over");
    }
}
