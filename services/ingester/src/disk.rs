//! The disk guard: how full the disk is, and whether an append may go on.
//!
//! Nothing that is on the disk can leave it without taking more of it first:
//! the log is purged when a seal is written, seals go when a block is built
//! and shipped. So beside the high-water mark there is a reserve: what a seal
//! of all that is in memory and the largest block would take. Appends are
//! refused while that is not free; [`crate::relief`] uses it, and is woken by
//! senders that are refused.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Ingester;
use crate::error::{IngesterError, Result};

/// How often the disk is looked at.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);
/// From this part of what it may take on, the disk is short of room.
const SHORT: f64 = 0.9;
/// Room is made before it is needed where that gives back this part of the
/// disk;
const WORTH: u64 = 32;
/// when appends are refused, also where it gives back so many bytes. With less
/// the disk is full of something else.
const WORTH_REFUSED: u64 = 16 << 20;
/// Logs take at most this part of the disk for replicas that are away.
const RETAINED: u64 = 8;
/// For each byte of an append: what it adds to the reserve, as far as can be
/// told before it is decoded (it may be as much again in memory).
const RESERVED: u64 = 5;

/// What was last seen of the disk, and what came since.
pub(crate) struct DiskGuard {
    /// Share in use from which nothing is taken. With 1 nothing is reserved.
    mark: f64,
    seen: Mutex<DiskUsage>,
    /// Bytes of appends that were not on the disk then.
    since: AtomicU64,
    /// Told when an append is refused.
    refused: Notify,
}

/// One look at the disk, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskUsage {
    /// The whole disk; 0 when it is not known.
    pub total: u64,
    /// What may still be used.
    pub free: u64,
    /// What sealing and shipping will take before they give room back.
    pub reserve: u64,
    /// What sealing and shipping can give back: files, and what is reserved
    /// for what they hold.
    pub held: u64,
}

/// Shares of the disk.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Level {
    used: f64,
    reserve: f64,
}

impl DiskGuard {
    pub(crate) fn new(mark: f64) -> Self {
        let (seen, since, refused) = Default::default();
        Self { mark, seen, since, refused }
    }

    /// Waits until an append is refused.
    pub(crate) async fn refused(&self) {
        self.refused.notified().await;
    }

    /// What was last seen.
    fn seen(&self) -> DiskUsage {
        *self.seen.lock()
    }

    /// Notes a look at the disk; so many bytes of appends are under way.
    fn see(&self, seen: DiskUsage, under_way: u64) {
        *self.seen.lock() = seen;
        self.since.store(under_way, Ordering::Relaxed);
    }

    /// The shares by now, as far as can be told.
    fn level(&self) -> Level {
        let DiskUsage { total, free, reserve, .. } = self.seen();
        if total == 0 {
            return Level { used: 0.0, reserve: 0.0 };
        }
        let since = self.since.load(Ordering::Relaxed);
        let used = total.saturating_sub(free).saturating_add(since);
        let reserve = reserve.saturating_add(since.saturating_mul(RESERVED));
        let share = |bytes: u64| bytes as f64 / total as f64;
        Level { used: share(used), reserve: if self.mark < 1.0 { share(reserve) } else { 0.0 } }
    }

    /// What is taken of what may be, 1 for all of it.
    fn fullness(&self, level: Level) -> f64 {
        (level.used / self.mark).max(level.used + level.reserve)
    }

    /// Whether room should be made, and what lies here can make some.
    pub(crate) fn is_short(&self) -> bool {
        self.short().is_some()
    }

    /// The same; if so, how many bytes make it worth the work.
    pub(crate) fn short(&self) -> Option<u64> {
        let DiskUsage { total, held, .. } = self.seen();
        let full = self.fullness(self.level());
        let part = total / WORTH;
        let worth = if full >= 1.0 { part.min(WORTH_REFUSED) } else { part };
        (full >= SHORT && held >= worth).then_some(worth)
    }

    /// How many of the bytes that are wanted logs may keep for replicas that are away.
    fn retains(&self, wanted: u64) -> u64 {
        match self.seen().total {
            _ if self.is_short() => 0,
            0 => wanted,
            total => wanted.min(total / RETAINED),
        }
    }

    /// Whether appends are refused.
    pub(crate) fn refuses(&self) -> bool {
        self.fullness(self.level()) >= 1.0
    }

    /// Whether it is files that take the room, and not what is reserved.
    pub(crate) fn is_full(&self) -> bool {
        self.level().used >= self.mark * SHORT
    }

    /// Takes in an append of so many bytes, if there is room.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<()> {
        self.check().inspect_err(|_| self.refused.notify_one())?;
        self.since.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Whether there is room for appends.
    fn check(&self) -> Result<()> {
        let level = self.level();
        if self.fullness(level) < 1.0 {
            return Ok(());
        }
        let [used, reserve, limit] = [level.used, level.reserve, self.mark].map(|s| s * 100.0);
        Err(IngesterError::DiskFull { used, reserve, limit })
    }
}

impl Ingester {
    /// Why the disk takes no appends, for people; `None` while it does.
    pub fn disk_trouble(&self) -> Option<String> {
        self.disk.check().err().map(|full| full.to_string())
    }

    /// Takes in an append of so many bytes, if the disk has room.
    pub(crate) fn check_disk(&self, bytes: usize) -> Result<()> {
        self.disk.reserve(bytes).inspect_err(|_| self.metrics.refused_disk.inc())
    }

    /// Looks at the disk once.
    pub(crate) fn watch_disk_once(&self) {
        let under_way = self.admission.held();
        self.metrics.append_bytes.set(i64::try_from(under_way).unwrap_or(i64::MAX));
        let (mut reserve, mut held, mut block) = (0, 0, 0);
        let hosted = self.hosted();
        let groups = hosted.iter().filter(|hosted| hosted.group.is_some()).count().max(1) as u64;
        let retained = self.disk.retains(self.config.retained_log.0) / groups;
        self.opener.retained.store(retained, Ordering::Relaxed);
        for hosted in hosted {
            let taken = hosted.partition.disk_use();
            reserve += taken.seal;
            held += taken.log + taken.sealed;
            block = taken.block.max(block);
        }
        reserve += block;
        held += reserve;
        // A segment, so that seals and cuts find room in the log.
        reserve += self.config.log_segment.0;
        match self.log.space() {
            Ok(space) if space.total > 0 => {
                let seen = DiskUsage { total: space.total, free: space.free, reserve, held };
                self.disk.see(seen, under_way);
                self.metrics.disk_used.set(1.0 - space.free as f64 / space.total as f64);
                self.metrics.disk_reserve.set(reserve as f64 / space.total as f64);
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "cannot tell how full the disk is"),
        }
    }

    /// Looks at the disk until the process ends.
    pub(crate) async fn watch_disk(self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.watch_disk_once();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(total: u64, free: u64, reserve: u64) -> DiskUsage {
        DiskUsage { total, free, reserve, held: total / WORTH }
    }

    #[test]
    fn what_comes_between_two_looks_counts() {
        let disk = DiskGuard::new(0.9);
        disk.reserve(1 << 40).expect("a disk of unknown size");
        disk.see(seen(1000, 500, 100), 0);
        assert_eq!(disk.level(), Level { used: 0.5, reserve: 0.1 });
        disk.reserve(40).expect("there is room");
        assert_eq!(disk.level(), Level { used: 0.54, reserve: 0.3 });
        disk.see(seen(1000, 400, 100), 20);
        assert_eq!(disk.level(), Level { used: 0.62, reserve: 0.2 });
    }

    #[test]
    fn what_is_retained_does_not_fill_the_disk() {
        let disk = DiskGuard::new(0.9);
        assert_eq!(disk.retains(5000), 5000, "a disk of unknown size");
        disk.see(seen(1000, 500, 0), 0);
        assert_eq!([disk.retains(100), disk.retains(5000)], [100, 125]);
        disk.see(seen(1000, 100, 0), 0);
        assert_eq!(disk.retains(100), 0);
    }

    #[test]
    fn the_mark_and_the_reserve_refuse() {
        // Mark, free and reserve of 1,000 bytes: short, refused.
        for (mark, free, reserve, short, refused) in [
            (0.9, 500, 0, false, false),
            (0.9, 180, 0, true, false),
            (0.9, 100, 0, true, true),
            (0.9, 500, 390, false, false),
            (0.9, 500, 410, true, false),
            (0.9, 500, 510, true, true),
            // Nothing is reserved.
            (1.0, 110, 900, false, false),
            (1.0, 0, 0, true, true),
        ] {
            let disk = DiskGuard::new(mark);
            disk.see(seen(1000, free, reserve), 0);
            let found = (disk.is_short(), disk.reserve(0).is_err());
            assert_eq!(found, (short, refused), "{mark} {free} {reserve}");
            disk.see(DiskUsage { held: 1, ..seen(1000, free, reserve) }, 0);
            let found = (disk.is_short(), disk.reserve(0).is_err());
            assert_eq!(found, (false, refused), "{mark} {free} {reserve}: others' bytes");
        }
    }

    #[test]
    fn what_refuses_is_worth_less_work_than_what_may() {
        const GIB: u64 = 1 << 30;
        let disk = DiskGuard::new(0.9);
        for (free, held, worth) in [
            // Nine tenths of what may be taken, then all of it.
            (3 * GIB, GIB / 2, None),
            (3 * GIB, GIB, Some(GIB * 20 / 32)),
            (2 * GIB, GIB / 2, Some(WORTH_REFUSED)),
            (2 * GIB, GIB / 128, None),
        ] {
            disk.see(DiskUsage { total: 20 * GIB, free, reserve: 0, held }, 0);
            assert_eq!(disk.short(), worth, "{free} {held}");
        }
    }
}
