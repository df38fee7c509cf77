//! The disk guard tracks disk usage and refuses appends when space is low.
//!
//! Freeing disk space temporarily requires additional space. The WAL is purged only after a seal is
//! written, and seals are deleted only after a block is built and shipped.
//!
//! In addition to enforcing the high watermark, the guard therefore keeps a *reserve*: enough free
//! space for a seal of all in-memory data plus the largest block. Appends are refused while the
//! free space is smaller than the reserve. A refused append wakes [`crate::disk_pressure`], which
//! uses the reserve to free space.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Ingester;
use crate::error::{IngesterError, Result};

/// Interval between disk usage checks.
pub(crate) const DISK_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Fraction of the disk usage limit at which the disk counts as under pressure and the ingester
/// starts to free space.
const PRESSURE_THRESHOLD: f64 = 0.9;
/// Divisor for the smallest amount of space worth reclaiming. Space is freed proactively only if at
/// least 1/32 of the disk can be reclaimed.
const MIN_RECLAIM_DIVISOR: u64 = 32;
/// Smallest number of bytes that is always worth reclaiming while appends are refused. If less can
/// be reclaimed, the disk is full of data that the ingester cannot free.
const MIN_RECLAIM_WHEN_REFUSING: u64 = 16 << 20;
/// Divisor for the share of the disk that holds WAL retained for unavailable replicas. The retained
/// WAL uses at most 1/8 of the disk.
const RETENTION_DIVISOR: u64 = 8;
/// Estimated growth of the disk reserve for each byte of an encoded append. The estimate allows for
/// the decoded batch using as much memory again as the encoded one.
const RESERVE_PER_APPEND_BYTE: u64 = 5;

/// The last measured disk usage, plus the appends admitted since.
pub(crate) struct DiskGuard {
    /// Fraction of the disk in use at which appends are refused. A value of 1 disables the reserve.
    watermark: f64,
    usage: Mutex<DiskUsage>,
    /// Bytes of appends that are not reflected in the last measurement.
    since: AtomicU64,
    /// Notified when an append is refused.
    refused: Notify,
}

/// One measurement of disk usage, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskUsage {
    /// Disk capacity, or 0 if unknown.
    pub total: u64,
    /// Free space.
    pub free: u64,
    /// Additional space that sealing and shipping need before they can free any space.
    pub reserve: u64,
    /// Space that sealing and shipping can reclaim: the size of the existing files plus the space
    /// reserved for their data.
    pub held: u64,
}

/// Used and reserved space, as fractions of the disk.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Level {
    used: f64,
    reserve: f64,
}

impl DiskGuard {
    pub(crate) fn new(watermark: f64) -> Self {
        let (usage, since, refused) = Default::default();
        Self { watermark, usage, since, refused }
    }

    /// Waits until an append is refused.
    pub(crate) async fn refused(&self) {
        self.refused.notified().await;
    }

    /// Returns the last measurement.
    fn last_usage(&self) -> DiskUsage {
        *self.usage.lock()
    }

    /// Stores a measurement, along with the bytes of the appends currently in flight.
    fn record(&self, usage: DiskUsage, in_flight: u64) {
        *self.usage.lock() = usage;
        self.since.store(in_flight, Ordering::Relaxed);
    }

    /// Estimates the current usage.
    fn level(&self) -> Level {
        let DiskUsage { total, free, reserve, .. } = self.last_usage();
        if total == 0 {
            return Level { used: 0.0, reserve: 0.0 };
        }
        let since = self.since.load(Ordering::Relaxed);
        let used = total.saturating_sub(free).saturating_add(since);
        let reserve = reserve.saturating_add(since.saturating_mul(RESERVE_PER_APPEND_BYTE));
        let share = |bytes: u64| bytes as f64 / total as f64;
        Level {
            used: share(used),
            reserve: if self.watermark < 1.0 { share(reserve) } else { 0.0 },
        }
    }

    /// Returns the disk usage as a fraction of the limit. Appends are refused when the result
    /// reaches 1.
    fn usage_ratio(&self, level: Level) -> f64 {
        (level.used / self.watermark).max(level.used + level.reserve)
    }

    /// Returns whether space is low and the ingester can reclaim a worthwhile amount.
    pub(crate) fn is_under_pressure(&self) -> bool {
        self.reclaim_target().is_some()
    }

    /// If the disk is under pressure, returns the minimum number of bytes worth reclaiming.
    pub(crate) fn reclaim_target(&self) -> Option<u64> {
        let DiskUsage { total, held, .. } = self.last_usage();
        let full = self.usage_ratio(self.level());
        let part = total / MIN_RECLAIM_DIVISOR;
        let target = if full >= 1.0 { part.min(MIN_RECLAIM_WHEN_REFUSING) } else { part };
        (full >= PRESSURE_THRESHOLD && held >= target).then_some(target)
    }

    /// Returns how much of the `configured` WAL retention the disk can afford, in bytes.
    fn allowed_retention(&self, configured: u64) -> u64 {
        match self.last_usage().total {
            _ if self.is_under_pressure() => 0,
            0 => configured,
            total => configured.min(total / RETENTION_DIVISOR),
        }
    }

    /// Returns whether appends are being refused.
    pub(crate) fn refuses(&self) -> bool {
        self.usage_ratio(self.level()) >= 1.0
    }

    /// Returns whether actual files, rather than the reserve, are filling the disk.
    pub(crate) fn is_full(&self) -> bool {
        self.level().used >= self.watermark * PRESSURE_THRESHOLD
    }

    /// Accounts for an append of `bytes`, or refuses it if space is insufficient.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<()> {
        self.check().inspect_err(|_| self.refused.notify_one())?;
        self.since.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Fails with `DiskFull` if there is no space for appends.
    fn check(&self) -> Result<()> {
        let level = self.level();
        if self.usage_ratio(level) < 1.0 {
            return Ok(());
        }
        let [used, reserve, limit] = [level.used, level.reserve, self.watermark].map(|s| s * 100.0);
        Err(IngesterError::DiskFull { used, reserve, limit })
    }
}

impl Ingester {
    /// Returns a human-readable reason if appends are refused for lack of disk space.
    pub fn disk_problem(&self) -> Option<String> {
        self.disk.check().err().map(|full| full.to_string())
    }

    /// Accounts for an append of `bytes`, or refuses it if disk space is insufficient.
    pub(crate) fn check_disk(&self, bytes: usize) -> Result<()> {
        self.disk.reserve(bytes).inspect_err(|_| self.metrics.refused_disk.inc())
    }

    /// Measures disk usage and updates the guard and the metrics.
    pub(crate) fn watch_disk_once(&self) {
        let in_flight = self.admission.held();
        self.metrics.append_bytes.set(i64::try_from(in_flight).unwrap_or(i64::MAX));
        let (mut reserve, mut held, mut block) = (0, 0, 0);
        let hosted = self.hosted();
        let groups = hosted.iter().filter(|hosted| hosted.group.is_some()).count().max(1) as u64;
        let retained = self.disk.allowed_retention(self.config.wal_retention_size.0) / groups;
        self.opener.raft.set_retained_bytes(retained);
        for hosted in hosted {
            let disk_use = hosted.partition.disk_use();
            reserve += disk_use.seal;
            held += disk_use.log + disk_use.sealed;
            block = disk_use.block.max(block);
        }
        reserve += block;
        held += reserve;
        // Reserve one more segment, so that seal and cut entries always fit in the WAL.
        reserve += self.config.wal_segment_size.0;
        match self.log.space() {
            Ok(space) if space.total > 0 => {
                let usage = DiskUsage { total: space.total, free: space.free, reserve, held };
                self.disk.record(usage, in_flight);
                self.metrics.disk_used.set(1.0 - space.free as f64 / space.total as f64);
                self.metrics.disk_reserve.set(reserve as f64 / space.total as f64);
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "failed to read disk usage"),
        }
    }

    /// Measures disk usage and checks for damaged replicas periodically. Never returns.
    pub(crate) async fn watch_disk(self) {
        loop {
            tokio::time::sleep(DISK_POLL_INTERVAL).await;
            self.watch_disk_once();
            self.metrics.disk_full.set(self.disk_problem().is_some().into());
            let failed = self.unopened.lock().values().filter(|u| u.failure.is_some()).count();
            let failed = failed + self.damaged_replicas().len() + self.seal_errors().len();
            self.metrics.failed_replicas.set(i64::try_from(failed).unwrap_or(i64::MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(total: u64, free: u64, reserve: u64) -> DiskUsage {
        DiskUsage { total, free, reserve, held: total / MIN_RECLAIM_DIVISOR }
    }

    #[test]
    fn appends_between_measurements_are_counted() {
        let disk = DiskGuard::new(0.9);
        disk.reserve(1 << 40).expect("a disk of unknown size admits appends");
        disk.record(usage(1000, 500, 100), 0);
        assert_eq!(disk.level(), Level { used: 0.5, reserve: 0.1 });
        disk.reserve(40).expect("the disk has space");
        assert_eq!(disk.level(), Level { used: 0.54, reserve: 0.3 });
        disk.record(usage(1000, 400, 100), 20);
        assert_eq!(disk.level(), Level { used: 0.62, reserve: 0.2 });
    }

    #[test]
    fn wal_retention_is_limited_by_disk_space() {
        let disk = DiskGuard::new(0.9);
        assert_eq!(disk.allowed_retention(5000), 5000, "a disk of unknown size");
        disk.record(usage(1000, 500, 0), 0);
        assert_eq!([disk.allowed_retention(100), disk.allowed_retention(5000)], [100, 125]);
        disk.record(usage(1000, 100, 0), 0);
        assert_eq!(disk.allowed_retention(100), 0);
    }

    #[test]
    fn watermark_and_reserve_refuse_appends() {
        // Columns: watermark, free and reserved bytes (of 1,000), under pressure, refused.
        for (watermark, free, reserve, pressure, refused) in [
            (0.9, 500, 0, false, false),
            (0.9, 180, 0, true, false),
            (0.9, 100, 0, true, true),
            (0.9, 500, 390, false, false),
            (0.9, 500, 410, true, false),
            (0.9, 500, 510, true, true),
            // A watermark of 1 disables the reserve.
            (1.0, 110, 900, false, false),
            (1.0, 0, 0, true, true),
        ] {
            let disk = DiskGuard::new(watermark);
            disk.record(usage(1000, free, reserve), 0);
            let actual = (disk.is_under_pressure(), disk.reserve(0).is_err());
            assert_eq!(actual, (pressure, refused), "{watermark} {free} {reserve}");
            disk.record(DiskUsage { held: 1, ..usage(1000, free, reserve) }, 0);
            let actual = (disk.is_under_pressure(), disk.reserve(0).is_err());
            assert_eq!(
                actual,
                (false, refused),
                "{watermark} {free} {reserve}: disk is full of other data"
            );
        }
    }

    #[test]
    fn reclaim_target_is_lower_while_appends_are_refused() {
        const GIB: u64 = 1 << 30;
        let disk = DiskGuard::new(0.9);
        for (free, held, target) in [
            // The first group of cases is at 90% of the disk usage limit, and the second is at the
            // limit.
            (3 * GIB, GIB / 2, None),
            (3 * GIB, GIB, Some(GIB * 20 / 32)),
            (2 * GIB, GIB / 2, Some(MIN_RECLAIM_WHEN_REFUSING)),
            (2 * GIB, GIB / 128, None),
        ] {
            disk.record(DiskUsage { total: 20 * GIB, free, reserve: 0, held }, 0);
            assert_eq!(disk.reclaim_target(), target, "{free} {held}");
        }
    }
}
