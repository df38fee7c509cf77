//! Proposes seals and writes them in the background.
//!
//! When a replica applies a `Seal` entry, it starts a background task that runs the sweep
//! ([`crate::state::sweep`]), writes the files and the manifest, and then purges the log.
//!
//! Only one seal is written at a time, and the next `Seal` entry is not applied until that seal is
//! complete. A replica with a slower disk than the leader therefore holds the data of at most two
//! seals in memory.

use std::io::ErrorKind;
use std::sync::Arc;

use parking_lot::RwLockWriteGuard;
use tokio::sync::OwnedMutexGuard;
use varve_runtime::failpoint;
use varve_wal::EntryKind;

use crate::partition::{Inner, blocking, millis};
use crate::seal::{Job, Sealer};
use crate::state::entry::SealEntry;
use crate::state::{ApplyResult, State};
use crate::{Cut, HeadError, Result};

/// The reason why a seal could not write its files.
pub(crate) enum SealFailure {
    /// The partition's directory or an earlier sealed file is missing or corrupt.
    Damage(String),
    /// Another I/O error occurred.
    Other(String),
}

impl SealFailure {
    /// Returns `None` for errors that are reported elsewhere: a full disk, and errors of the log.
    fn new(error: &HeadError) -> Option<Self> {
        let kind = match error {
            HeadError::Corrupt { .. } => Self::Damage,
            HeadError::Io { source, .. } if source.kind() == ErrorKind::NotFound => Self::Damage,
            HeadError::Io { source, .. } if !varve_disk::is_full(source) => Self::Other,
            _ => return None,
        };
        Some(kind(error.to_string()))
    }
}

impl Inner {
    /// Proposes a seal and waits until it is written. The seal drops the shipped cuts in `release`.
    /// If `low_space` is set, the seal writes as little as possible.
    pub(crate) async fn seal(&self, release: &[Cut], low_space: bool) -> Result<()> {
        let _one = self.sealing.lock().await;
        // Wait for any seal in progress. Opening the partition or another replica may have started
        // one.
        let mut sealer = self.sealer().await;
        sealer.low_space = low_space;
        let now = self.clock.now_ms();
        let (release, applied, sealed) = {
            let state = self.shared.state.read();
            (state.windows.releasable(release), state.applied, state.sealed)
        };
        if release.is_empty() && applied == sealed {
            // There is nothing to seal, but readers may have closed obsolete files, and an earlier
            // purge may have failed. Retry both cleanups.
            blocking(self.shared.partition, move || sealer.remove_retired()).await?;
            if self.log.held_bytes() > 0 {
                self.purge_log(sealed).await?;
            }
            return Ok(());
        }
        drop(sealer);
        let entry = SealEntry { at_ms: now, release };
        match self.propose(EntryKind::Seal, entry.encode()).await? {
            ApplyResult::Seal(sealed) => sealed,
            _ => Err(self.shared.stopped()),
        }
    }

    /// Waits until no seal is being written. No seal can start while the guard is held.
    pub(crate) async fn sealer(&self) -> OwnedMutexGuard<Sealer> {
        Arc::clone(&self.sealer).lock_owned().await
    }

    /// Creates the job for the `Seal` entry that was just applied.
    pub(crate) fn job(&self) -> Job {
        let mut state = self.shared.state.write();
        let State { windows, files, releasing, digest, applied, .. } = &mut *state;
        let has_chunks = |end| releasing.contains(&end) || files.all().any(|file| file.holds(end));
        windows.prune(self.clock.now_ms(), millis(self.config.late_cut_interval), has_chunks);
        let digest = digest.seal(*applied, self.clock.monotonic());
        Job::take(&RwLockWriteGuard::downgrade(state), digest)
    }

    /// Starts writing a seal in a background task.
    pub(crate) fn begin_seal(self: &Arc<Self>, sealer: OwnedMutexGuard<Sealer>, job: Job) {
        let inner = Arc::clone(self);
        varve_runtime::spawn(async move {
            let index = job.index;
            let sealed = inner.write_seal(sealer, job).await;
            inner.admission.ha_dedup.prune_released(&inner.shared.state);
            inner.shared.recount_memory();
            let (partition, waiters) = (inner.shared.partition, &inner.shared.waiters);
            *inner.shared.seal_failure.lock() = sealed.as_ref().err().and_then(SealFailure::new);
            if let Err(error) = &sealed {
                inner.shared.metrics.seal_failures.inc();
                // Log the error only if no local proposer is waiting to receive it.
                if !waiters.awaits(index) {
                    tracing::warn!(partition, index, %error, "failed to seal partition; the next seal will include its data");
                }
            }
            waiters.complete(index, ApplyResult::Seal(sealed));
        });
    }

    /// Purges the log up to `index`, which a durable seal must contain.
    async fn purge_log(&self, index: u64) -> Result<()> {
        debug_assert!(
            index <= self.shared.state.read().sealed,
            "W-3: entry {index} is purged before it is sealed"
        );
        Ok(self.log.purge(index).await?)
    }

    async fn write_seal(&self, mut sealer: OwnedMutexGuard<Sealer>, job: Job) -> Result<()> {
        let series = self.shared.state.read().tenants.values().map(|t| t.series.len() as u64).sum();
        let permit = self.config.seals.acquire(series).await;
        let started = self.clock.monotonic();
        let (index, shared) = (job.index, Arc::clone(&self.shared));
        let write = move || sealer.write(job, &shared.state).map(|bytes| (bytes, sealer));
        let (bytes, sealer) = blocking(self.shared.partition, write).await??;
        drop(permit);
        failpoint!("seal.before-purge", |_| Err(sealer.stopped("failpoint seal.before-purge")));
        self.purge_log(index).await?;
        drop(sealer);
        let metrics = &self.shared.metrics;
        metrics.seals.inc();
        metrics.sealed_bytes.inc_by(bytes);
        let elapsed = self.clock.monotonic().saturating_duration_since(started);
        metrics.seal_seconds.observe(elapsed.as_secs_f64());
        self.shared.state.read().stats().export(self.shared.partition, metrics);
        Ok(())
    }
}
