//! The commit protocol, which adds a new version to a tenant's catalog.
//!
//! Each version is defined by one object in the bucket, its *manifest*. The manifest references
//! *leaves*, which are objects that list the blocks of one two-hour window. A commit has five
//! steps:
//!
//! 1. Apply the changes to the newest known version, v, and upload the leaves that changed. If
//!    other processes are competing to commit, store the entries of added blocks directly in the
//!    new manifest instead, which saves a request.
//! 2. Create the manifest of version v+1 with a write that fails if the object already exists. If
//!    several processes try this at once, exactly one succeeds and the others retry.
//! 3. Read the *floor*, which is the highest version that has been garbage collected. If the floor
//!    is v+1 or higher, step 2 may have succeeded only because the original manifest of v+1 had
//!    been deleted. Discard the new manifest and retry the commit.
//! 4. Write the objects that are needed to rebuild a lost catalog: a record for each sample
//!    deletion that started or finished, and a small *mark* object for each block that was added or
//!    removed. Adding a block that an ingester shipped needs no mark.
//! 5. Update the *hint*, a small object that holds a recent version number. Readers start their
//!    search for the newest version there.
//!
//! The commit is reported as successful only after step 4.
//!
//! A process may stall for any length of time during a commit. The blocks that the commit adds can
//! then become eligible for garbage collection, because no version references them yet. Before
//! deleting them, garbage collection creates a newer version, so that the stalled commit fails in
//! step 2.
//!
//! See invariants C-1 (step 2), C-3 (step 3) and C-6 (stalled commits) in
//! `docs/formats/catalog.md`. `contention.rs` implements the backoff between retries.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tokio::time::Instant;
use varve_block::BlockEntry;
use varve_model::{TenantId, window_end};
use varve_runtime::failpoint;

use super::apply::{ApplyOutcome, Destination, Draft, PreparedManifest};
use super::block_marks::{self, Mark, MarkKind};
use super::contention::Contention;
use super::deletions::DeletionEvent;
use super::error::Result;
use super::floor::Floor;
use super::queue::Pending;
use super::snapshot::Snapshot;
use super::tenant::{Inner, Tenant};
use super::{Cause, Change, CommitOutcome, deletions};
use crate::bucket::PutOutcome;
use crate::paths;

/// Number of catalog versions between updates of the hint (the object that points readers to a
/// recent version) when commits are conflicting.
const CONTENDED_HINT_INTERVAL: u64 = 8;

/// The outcome of an attempt to create a manifest.
enum Attempt {
    /// The commit succeeded. Holds the new version, and the garbage collection progress that was
    /// read after the version was created.
    Committed(Arc<Snapshot>, Floor),
    /// Another committer created that version first.
    Conflict,
    /// The manifest was created, but garbage collection has already passed its version number, so
    /// readers ignore the manifest.
    BelowFloor,
}

impl Inner {
    /// Commits a batch of queued changes and sends the result of each change to its caller.
    pub(crate) async fn commit_batch(
        &self,
        tenant: &TenantId,
        state: &Tenant,
        mut batch: Vec<Pending>,
    ) {
        let results = match self.commit_changes(tenant, state, &mut batch).await {
            Ok(results) => results,
            Err(error) => {
                // After a failed commit, the cached version may be out of date.
                state.cache.lock().invalidate();
                batch.iter().map(|_| Err(error.clone())).collect()
            }
        };
        for (pending, result) in batch.into_iter().zip(results) {
            // The caller may have been canceled.
            let _ = pending.reply.send(result);
        }
    }

    /// Commits a batch as one version and returns the result of each change. Changes that are
    /// queued between attempts join the batch.
    async fn commit_changes(
        &self,
        tenant: &TenantId,
        state: &Tenant,
        batch: &mut Vec<Pending>,
    ) -> Result<Vec<Result<CommitOutcome>>> {
        let mut contention = Contention::new(self.clock.now_ms());
        // A commit on top of a version that the bucket has lost would hide the loss.
        self.verify_cache(tenant, state).await?;
        let cached = state.cache.lock().newest.clone();
        let (mut base, mut strict) = match cached {
            Some((newest, _)) => (newest, false),
            None => (self.refresh(tenant, state, true).await?, true),
        };
        loop {
            state.queue.lock().fill_batch(batch);
            let attempt = Instant::now();
            let (draft, applied) = self.apply_all(&base, batch).await;
            let is_now = |a: &Result<ApplyOutcome>| matches!(a, Ok(ApplyOutcome::Applied));
            if !strict && !applied.iter().all(is_now) {
                // A change was rejected or skipped, but `base` came from the cache. Check the
                // change again against the newest version in the bucket.
                base = self.refresh(tenant, state, true).await?;
                strict = true;
                continue;
            }
            if !applied.iter().any(is_now) {
                let mut results = commit_results(applied, base.version());
                self.mark_all(tenant, batch, Vec::new(), &mut results).await;
                return Ok(results);
            }
            let destination = self.choose_destination(state, &contention);
            let written = match self.write_draft(draft, destination, self.token()).await {
                // The cached version and its leaves may have been garbage collected.
                Err(error) if error.is_version_gone() && !strict => {
                    state.cache.lock().invalidate();
                    base = self.refresh(tenant, state, true).await?;
                    strict = true;
                    continue;
                }
                written => written?,
            };
            let requests = written.requests + 1;
            let notes = deletions::notes(base.manifest(), &written.manifest);
            match self.write_manifest(tenant, state, &written, base).await? {
                Attempt::Committed(snapshot, floor) => {
                    state.contended.store(!contention.is_uncontended(), Relaxed);
                    let version = snapshot.version();
                    let mut results = commit_results(applied, version);
                    self.mark_all(tenant, batch, notes, &mut results).await;
                    if contention.is_uncontended()
                        || version.is_multiple_of(CONTENDED_HINT_INTERVAL)
                    {
                        self.write_hint(tenant, version, floor).await;
                    }
                    return Ok(results);
                }
                Attempt::Conflict => {
                    self.bucket.metrics().commit_conflicts.inc();
                    contention.record_conflict(attempt.elapsed() / requests);
                    base = self.back_off(tenant, state, batch, &mut contention).await?;
                    strict = false;
                }
                Attempt::BelowFloor => {
                    self.bucket.metrics().void_commits.inc();
                    state.cache.lock().invalidate();
                    base = self.refresh(tenant, state, true).await?;
                    strict = true;
                    self.complete_already_committed(tenant, &base, batch).await?;
                }
            }
        }
    }

    /// Chooses where to store the entries of added blocks. If this commit or this process's
    /// previous commit had a conflict, they go directly into the manifest. Otherwise they go into
    /// leaves (separate objects, one per window).
    fn choose_destination(&self, state: &Tenant, contention: &Contention) -> Destination {
        if contention.is_uncontended() && !state.contended.load(Relaxed) {
            Destination::Leaves
        } else {
            Destination::Manifest
        }
    }

    /// Finds the changes in `batch` that were already committed, replies to their callers and
    /// removes them from the batch.
    ///
    /// This method is called when a commit finds that its version number has already been garbage
    /// collected. The commit may have succeeded nevertheless: its version may have been valid at
    /// first, and been collected while this process was stalled. Retrying such a change could bring
    /// back blocks that have since been removed, which invariant C-2 forbids. Changes that ship
    /// blocks need no check, because the catalog recognizes a repeated shipment by its `CutKey`.
    async fn complete_already_committed(
        &self,
        tenant: &TenantId,
        newest: &Snapshot,
        batch: &mut Vec<Pending>,
    ) -> Result<()> {
        let mut left = Vec::with_capacity(batch.len());
        for pending in batch.drain(..) {
            let result = match pending.change.cause {
                Cause::Ship(_) => None,
                _ => self.find_earlier_commit(tenant, newest, &pending.change).await.transpose(),
            };
            match result {
                None => left.push(pending),
                // The caller may have been canceled.
                Some(result) => drop(pending.reply.send(result)),
            }
        }
        *batch = left;
        Ok(())
    }

    async fn find_earlier_commit(
        &self,
        tenant: &TenantId,
        newest: &Snapshot,
        change: &Change,
    ) -> Result<Option<CommitOutcome>> {
        if let Some(requested) = &change.delete {
            let listed = self.deletion(tenant, requested.id).await?;
            return Ok(
                listed.map(|d| CommitOutcome::AlreadyApplied { version: d.deletion.version })
            );
        }
        for entry in &change.add {
            // No other change adds this block, so finding it proves that the change was committed.
            // One block is enough, because the change's other blocks may have been replaced since.
            let window = newest.window(window_end(entry.range.end)).await?;
            if window.blocks.iter().any(|listed| listed.id == entry.id) {
                return Ok(Some(CommitOutcome::AlreadyApplied { version: newest.version() }));
            }
            let listing = self.bucket.list_dir(&paths::block(tenant, entry.id)).await?;
            let marks = listing.objects.iter().filter_map(|o| Mark::parse(o.path.file_name()));
            let removed = marks.filter(|m| m.kind == MarkKind::Removed).map(|m| m.version).max();
            if let Some(version) = removed {
                return Ok(Some(CommitOutcome::AlreadyApplied { version }));
            }
            self.check_complete(tenant, entry).await?;
        }
        Ok(None)
    }

    /// Applies a batch to `base` in memory. Returns the draft and the outcome of each change.
    pub(crate) async fn apply_all(
        &self,
        base: &Arc<Snapshot>,
        batch: &[Pending],
    ) -> (Draft, Vec<Result<ApplyOutcome>>) {
        let mut draft = Draft::new(base.clone());
        let mut applied = Vec::with_capacity(batch.len());
        for pending in batch {
            applied.push(self.apply(&mut draft, &pending.change).await);
        }
        (draft, applied)
    }

    /// Writes the objects that a catalog rebuild needs: the deletion records, and the marks that
    /// record which blocks each committed change added or removed. If a write fails, the result of
    /// the affected change becomes an error, so that its caller retries.
    async fn mark_all(
        &self,
        tenant: &TenantId,
        batch: &[Pending],
        notes: Vec<DeletionEvent>,
        results: &mut [Result<CommitOutcome>],
    ) {
        let noted = self.put_notes(tenant, notes).await;
        let is_first = results.iter().flatten().any(|committed| committed.version() == 1);
        let marker_result = if is_first { self.put_catalog_marker(tenant).await } else { Ok(()) };
        for (Pending { change, .. }, result) in batch.iter().zip(results) {
            let Ok(committed) = result else { continue };
            let marks = block_marks::for_change(change, committed.version());
            let mut marked = self.mark(tenant, marks).await.and(marker_result.clone());
            if change.delete.is_some() || change.clean.is_some() {
                marked = marked.and(noted.clone());
            }
            if let Err(error) = marked {
                *result = Err(error);
            }
        }
    }

    async fn apply(&self, draft: &mut Draft, change: &Change) -> Result<ApplyOutcome> {
        let admit =
            |entry: &BlockEntry| self.check_age(entry.id, self.config.orphan_min_age.as_ms() / 2);
        draft.apply(change, admit).await
    }

    async fn write_manifest(
        &self,
        tenant: &TenantId,
        state: &Tenant,
        written: &PreparedManifest,
        base: Arc<Snapshot>,
    ) -> Result<Attempt> {
        let version = base.version() + 1;
        debug_assert_eq!(written.manifest.version, version, "C-1: the manifest has another base");
        let path = paths::manifest(tenant, version);
        let bytes = written.manifest.encode()?;
        failpoint!("catalog.before-manifest", |_| Err(super::CatalogError::Failpoint(
            "before-manifest"
        )));
        let started_ms = self.clock.now_ms();
        if self.bucket.put_if_absent(&path, bytes).await? == PutOutcome::Exists {
            return Ok(Attempt::Conflict);
        }
        failpoint!("catalog.after-manifest", |_| Err(super::CatalogError::Failpoint(
            "after-manifest"
        )));
        let floor = self.read_floor(tenant, state).await?;
        failpoint!("catalog.after-floor-check", |_| Err(super::CatalogError::Failpoint(
            "after-floor-check"
        )));
        if floor.version >= version {
            // This version number was already garbage collected. Delete the new manifest so that it
            // is not mistaken for a valid version. If that fails, garbage collection deletes it
            // later.
            if let Err(error) = self.bucket.delete(&path).await {
                tracing::warn!(%error, %tenant, version, "failed to delete the manifest of a stale commit");
            }
            return Ok(Attempt::BelowFloor);
        }
        let snapshot = self.snapshot(tenant, written.manifest.clone());
        state.cache.lock().remember(snapshot.clone(), started_ms);
        self.leaves.files.get().iter().for_each(|files| files.prune(&snapshot));
        Ok(Attempt::Committed(snapshot, floor))
    }
}

fn commit_results(applied: Vec<Result<ApplyOutcome>>, version: u64) -> Vec<Result<CommitOutcome>> {
    let result = |applied: Result<ApplyOutcome>| {
        Ok(match applied? {
            ApplyOutcome::Applied => CommitOutcome::Applied { version },
            ApplyOutcome::AlreadyApplied => CommitOutcome::AlreadyApplied { version },
        })
    };
    applied.into_iter().map(result).collect()
}
