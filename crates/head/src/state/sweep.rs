//! The *sweep* completes a `Seal` entry in the background, a few series at a time.
//!
//! Applying the entry visits no series. The sweep then visits each series that existed at the entry.
//! It drops released chunks, removes the series if it is empty, and records the values that the
//! manifest and the digest need.
//!
//! Later entries are applied during the sweep, and their effect must not depend on its progress
//! (invariant W-2). A batch therefore sweeps its own series first. Reads skip released chunks that
//! the sweep has not dropped yet.

use std::collections::BTreeMap;
use std::ops::Range;

use parking_lot::{RwLock, RwLockWriteGuard};
use varve_model::TenantId;
use varve_wire::batch::{SeriesId, WriteBatch};

use crate::activity;
use crate::activity::page::INACTIVE;
use crate::chunk::sealed::Files;
use crate::seal::Job;
use crate::series::map::PAGES_PER_LOCK;
use crate::series::writer::Writer;
use crate::state::tenant::Tenant;
use crate::state::windows::Windows;
use crate::state::{ENDED, State};

/// The series of one tenant that the sweep has not reached.
#[derive(Debug, Default)]
pub(crate) struct Unswept {
    references: Range<u64>,
    /// The series in `references` that a batch has swept.
    early: BTreeMap<u64, SweptSeries>,
}

/// The values that a series had at the `Seal` entry.
#[derive(Debug)]
struct SweptSeries {
    newest: i64,
    /// Whether the seal's chunks have the sample at `newest`.
    has_newest: bool,
    writer: Writer,
    is_active: bool,
}

impl Unswept {
    /// Starts a sweep of all series with a reference below `next_reference`.
    pub(crate) fn new(next_reference: u64) -> Self {
        Self { references: 0..next_reference, early: BTreeMap::new() }
    }

    fn contains(&self, reference: u64) -> bool {
        self.references.contains(&reference) && !self.early.contains_key(&reference)
    }
}

impl Job {
    /// Runs the sweep, unless it has already run. It must complete before the next `Seal` entry is
    /// applied.
    pub(crate) fn sweep(&mut self, state: &RwLock<State>) {
        let Some(mut digest) = self.digest.take() else { return };
        for (id, tenant) in &mut self.tenants {
            for pages in tenant.pages.chunks(PAGES_PER_LOCK) {
                for (reference, series) in step(state, |state| state.sweep_pages(id, pages)) {
                    digest.series(reference, series.newest);
                    tenant.series += 1;
                    tenant.writers.push(reference, series.writer);
                    if !series.is_active {
                        tenant.activity.inactive.push(reference);
                    }
                    if !series.has_newest {
                        tenant.newest.push((reference, series.newest));
                    }
                }
            }
            while step(state, |state| state.finish_sweep(id)) {}
            // No series returns to a head that has ended.
            let periods = if self.next_reference == ENDED { INACTIVE } else { 0 };
            activity::advance_released(state, id, periods);
            if let Some(Tenant { active, .. }) = state.read().tenants.get(id) {
                tenant.activity.released_active = active.released(true);
                tenant.activity.released_inactive = active.released(false);
                tenant.released = active.released_references();
            }
            tenant.activity.released_groups =
                activity::released_groups::collect(state, id, &tenant.activity.released_active);
        }
        let mut state = state.write();
        state.releasing.clear();
        state.digest.complete(&digest);
    }
}

/// Runs `work` under the write lock, and then passes the lock to any waiting thread.
pub(crate) fn step<T>(state: &RwLock<State>, work: impl FnOnce(&mut State) -> T) -> T {
    let mut state = state.write();
    let result = work(&mut state);
    RwLockWriteGuard::unlock_fair(state);
    result
}

impl State {
    /// Sweeps the series of a batch that the sweep has not reached. This must precede applying the
    /// batch.
    pub(crate) fn sweep_batch(&mut self, batch: &WriteBatch) {
        let Self { tenants, files, windows, releasing, removals, format, .. } = self;
        let tenant = tenants.get_mut(&batch.tenant);
        let Some(tenant) = tenant.filter(|t| !t.unswept.references.is_empty()) else { return };
        let released = (!releasing.is_empty()).then_some(&*windows);
        for series in &batch.series {
            let reference = match &series.id {
                SeriesId::Known(reference) => Some(*reference),
                SeriesId::New(labels) => tenant.find(labels),
            };
            if let Some(reference) = reference.filter(|r| tenant.unswept.contains(*r))
                && let Some(swept) = tenant.sweep(reference, files, released, (removals, *format))
            {
                tenant.unswept.early.insert(reference, swept);
            }
        }
    }

    /// Sweeps a tenant's next `SeriesMap` pages, and returns the series that remain.
    fn sweep_pages(&mut self, id: &TenantId, pages: &[u64]) -> Vec<(u64, SweptSeries)> {
        let Self { tenants, files, windows, releasing, removals, format, .. } = self;
        let Some(tenant) = tenants.get_mut(id) else { return Vec::new() };
        let released = (!releasing.is_empty()).then_some(&*windows);
        let references = tenant.series.in_pages(pages).map(|series| series.reference);
        let references: Vec<u64> =
            references.filter(|r| tenant.unswept.references.contains(r)).collect();
        let sweep = |reference: u64| {
            tenant.unswept.references.start = reference + 1;
            let early = tenant.unswept.early.remove(&reference);
            Some((
                reference,
                early.or_else(|| tenant.sweep(reference, files, released, (removals, *format)))?,
            ))
        };
        references.into_iter().filter_map(sweep).collect()
    }

    /// Ends a tenant's sweep, and purges a part of its index. Returns whether purging must continue.
    fn finish_sweep(&mut self, id: &TenantId) -> bool {
        let Some(Tenant { unswept, index, series, .. }) = self.tenants.get_mut(id) else {
            return false;
        };
        *unswept = Unswept::default();
        index.purge(|reference| series.contains(reference))
    }
}

impl Tenant {
    /// Sweeps one series. `released` is set if the seal releases any cuts. Returns `None` if the
    /// series no longer exists.
    fn sweep(
        &mut self,
        reference: u64,
        files: &Files,
        released: Option<&Windows>,
        (removals, format): (&mut u64, u32),
    ) -> Option<SweptSeries> {
        let series = self.series.get_mut(reference)?;
        if let Some(windows) = released {
            series.update(&mut self.memory, |series| series.release(files, windows));
        }
        if series.is_empty() {
            self.remove(reference, format);
            *removals += 1;
            return None;
        }
        let (newest, writer) = (series.newest, series.writer);
        // The open buffer ends with the newest sample, so the usual case reads no other memory.
        let has_newest = series.open.is_some()
            || series.sample_spans(files).map(|(_, max)| max).max().unwrap_or(i64::MIN) == newest;
        let is_active = self.series.is_active(reference);
        Some(SweptSeries { newest, has_newest, writer, is_active })
    }
}
