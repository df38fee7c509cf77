//! Sealing a partition: proposing it, and the work that follows.
//!
//! The work (files, manifest, purge of the log) begins when a `Seal` entry is
//! applied, whoever proposed it, and comes to its end by itself. One seal is
//! written at a time; the next such entry waits for it in the log. So where a
//! disk is slower than the leader's, memory holds what two seals write at most.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLockWriteGuard;
use tokio::sync::OwnedMutexGuard;
use varve_runtime::failpoint;
use varve_wal::EntryKind;

use crate::Result;
use crate::entry::SealEntry;
use crate::partition::{Inner, blocking, millis};
use crate::seal::{Job, Sealer};
use crate::state::{Applied, State};

impl Inner {
    /// Proposes a seal, and returns when its work is done. What has shipped leaves
    /// after `hold`; `short` says that room is.
    pub(crate) async fn seal(&self, hold: Duration, short: bool) -> Result<()> {
        let _one = self.sealing.lock().await;
        // A start or another proposer may have begun one.
        let mut sealer = self.sealer().await;
        sealer.short = short;
        let now = self.clock.now_ms();
        let hold = millis(hold);
        let (release, applied, sealed) = {
            let state = self.shared.state.read();
            (state.windows.releasable(now, hold), state.applied, state.sealed)
        };
        if release.is_empty() && applied == sealed {
            // Readers may have let go of files, and a purge may have failed.
            blocking(self.shared.partition, move || sealer.sweep()).await?;
            if self.log.held_bytes() > 0 {
                self.log.purge(sealed).await?;
            }
            return Ok(());
        }
        drop(sealer);
        let entry = SealEntry { at_ms: now, release };
        match self.propose(EntryKind::Seal, entry.encode()).await? {
            Applied::Seal(sealed) => sealed,
            _ => Err(self.shared.stopped()),
        }
    }

    /// Waits until no seal is being written; none is as long as this is held.
    pub(crate) async fn sealer(&self) -> OwnedMutexGuard<Sealer> {
        Arc::clone(&self.sealer).lock_owned().await
    }

    /// What the `Seal` entry that was applied last has to write.
    pub(crate) fn job(&self) -> Job {
        let mut state = self.shared.state.write();
        let State { windows, files, .. } = &mut *state;
        let in_files = |end| files.all().any(|file| file.holds(end));
        windows.prune(self.clock.now_ms(), millis(self.config.late_cut_interval), in_files);
        state.digest.sealed_at(self.clock.monotonic());
        Job::take(&RwLockWriteGuard::downgrade(state))
    }

    /// Begins the work of a seal.
    pub(crate) fn begin_seal(self: &Arc<Self>, sealer: OwnedMutexGuard<Sealer>, job: Job) {
        let inner = Arc::clone(self);
        tokio::spawn(async move {
            let index = job.index;
            let sealed = inner.write_seal(sealer, job).await;
            let (partition, waiters) = (inner.shared.partition, &inner.shared.waiters);
            if let Err(error) = &sealed {
                inner.shared.metrics.seal_failures.inc();
                // Else its proposer is told.
                if !waiters.awaits(index) {
                    tracing::warn!(partition, index, %error, "seal, the next one covers it");
                }
            }
            waiters.complete(index, Applied::Seal(sealed));
        });
    }

    async fn write_seal(&self, mut sealer: OwnedMutexGuard<Sealer>, job: Job) -> Result<()> {
        let started = self.clock.monotonic();
        let (index, shared) = (job.index, Arc::clone(&self.shared));
        let write = move || sealer.write(job, &shared.state).map(|bytes| (bytes, sealer));
        let (bytes, sealer) = blocking(self.shared.partition, write).await??;
        failpoint!("seal.before-purge", |_| Err(sealer.stopped("failpoint seal.before-purge")));
        self.log.purge(index).await?;
        drop(sealer);
        let metrics = &self.shared.metrics;
        metrics.seals.inc();
        metrics.sealed_bytes.inc_by(bytes);
        let took = self.clock.monotonic().saturating_duration_since(started);
        metrics.seal_seconds.observe(took.as_secs_f64());
        self.shared.state.read().stats().export(self.shared.partition, metrics);
        Ok(())
    }
}
