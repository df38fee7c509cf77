//! Reads a tenant in time slices, so that a long read delays writers only briefly and can be stopped.
//!
//! A short read acquires the state lock once. A long read releases the lock after each slice, so
//! the tenant may change between any two calls.

use parking_lot::{RwLock, RwLockReadGuard};
use varve_model::{Matcher, TenantId};
use varve_runtime::{Interrupt, TimeSlice};

use crate::Result;
use crate::state::State;
use crate::state::tenant::Tenant;

/// Number of series, label values or metric families that one call of [`TenantReader::read`] should
/// visit. Tests use a smaller value.
pub(crate) const ITEMS_PER_READ: usize = if cfg!(test) { 2 } else { 256 };
/// The [cost](TimeSlice) of a visit of [`ITEMS_PER_READ`] items.
const COST_PER_READ: usize = 64 * ITEMS_PER_READ;

/// A reader of one tenant. It may hold the state lock, so its thread must not acquire that lock in
/// another way.
pub(crate) struct TenantReader<'a> {
    state: &'a RwLock<State>,
    pub(super) id: &'a TenantId,
    interrupt: &'a Interrupt,
    guard: Option<RwLockReadGuard<'a, State>>,
    slice: TimeSlice,
    /// A function that runs between two slices. In tests, each call ends a slice.
    #[cfg(test)]
    pub(crate) on_pause: Option<Box<dyn FnMut() + 'a>>,
}

impl<'a> TenantReader<'a> {
    pub(crate) fn new(
        state: &'a RwLock<State>,
        id: &'a TenantId,
        interrupt: &'a Interrupt,
    ) -> Self {
        Self {
            state,
            id,
            interrupt,
            guard: None,
            slice: TimeSlice::default(),
            #[cfg(test)]
            on_pause: None,
        }
    }

    /// Runs `work` under the lock. Returns the default if the tenant does not exist.
    ///
    /// If `work` visits more than [`ITEMS_PER_READ`] items, it must report their cost to the slice.
    pub(crate) fn read<T: Default>(
        &mut self,
        work: impl FnOnce(&State, &Tenant, &mut TimeSlice) -> T,
    ) -> Result<T> {
        self.spend(COST_PER_READ)?;
        if self.guard.is_none() {
            self.interrupt.check()?;
        }
        let state: &State = self.guard.get_or_insert_with(|| self.state.read());
        let tenant = state.tenants.get(self.id);
        Ok(tenant.map(|tenant| work(state, tenant, &mut self.slice)).unwrap_or_default())
    }

    /// Returns whether all matchers match. `value_of` returns the value of a label.
    pub(crate) fn matches<'v>(
        &mut self,
        matchers: &'v [Matcher],
        value_of: impl Fn(&str) -> &'v str,
    ) -> Result<bool> {
        self.spend(0)?;
        Matcher::try_all(matchers, value_of, |cost| self.spend(cost))
    }

    /// Releases the lock before the caller processes `items` that it has copied, unless they are few.
    pub(crate) fn unlock_for(&mut self, items: usize) {
        if items > 16 * ITEMS_PER_READ {
            self.unlock();
        }
    }

    /// Releases the lock until the next read.
    pub(crate) fn unlock(&mut self) {
        // A waiting writer precedes the next acquisition.
        self.guard = None;
    }

    #[inline]
    fn spend(&mut self, cost: usize) -> Result<()> {
        self.slice.spend(cost);
        if cfg!(test) || self.slice.is_over() { self.pause() } else { Ok(()) }
    }

    #[cold]
    fn pause(&mut self) -> Result<()> {
        self.unlock();
        #[cfg(test)]
        self.on_pause.iter_mut().for_each(|on_pause| on_pause());
        varve_runtime::cpu::checkpoint();
        self.slice = TimeSlice::default();
        Ok(self.interrupt.check()?)
    }
}
