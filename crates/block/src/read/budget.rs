//! The memory budget that the caches of several block readers share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A limit on cached bytes. Memory is reserved before it is allocated.
#[derive(Debug)]
pub(super) struct Budget {
    limit: usize,
    used: AtomicUsize,
}

/// The share of a [`Budget`] that one cache holds. It is returned when this value is dropped.
#[derive(Debug)]
pub(super) struct Account {
    budget: Arc<Budget>,
    bytes: AtomicUsize,
}

impl Budget {
    pub(super) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicUsize::new(0) })
    }

    pub(super) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(super) fn account(self: &Arc<Self>) -> Account {
        Account { budget: Arc::clone(self), bytes: AtomicUsize::new(0) }
    }
}

impl Account {
    /// Returns the number of bytes in this account.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Reserves memory for optional data. Returns `false` if the budget is exhausted. An eighth of
    /// the budget is left for the memory that reads require.
    pub(super) fn try_reserve(&self, bytes: usize) -> bool {
        self.try_reserve_within(bytes, self.budget.limit - self.budget.limit / 8)
    }

    /// Reserves memory that a read requires. Returns `false` if the whole budget is exhausted.
    pub(super) fn try_reserve_required(&self, bytes: usize) -> bool {
        self.try_reserve_within(bytes, self.budget.limit)
    }

    fn try_reserve_within(&self, bytes: usize, limit: usize) -> bool {
        let used = &self.budget.used;
        let add = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= limit);
        let is_reserved = used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok();
        self.bytes.fetch_add(if is_reserved { bytes } else { 0 }, Ordering::Relaxed);
        is_reserved
    }

    /// Records memory that a read cannot do without, even if it exceeds the budget.
    pub(super) fn charge(&self, bytes: usize) {
        self.budget.used.fetch_add(bytes, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns memory to the budget.
    pub(super) fn release(&self, bytes: usize) {
        self.budget.used.fetch_sub(bytes, Ordering::Relaxed);
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Reserves memory for as long as the returned account exists.
    pub(super) fn try_borrow(&self, bytes: usize) -> Option<Self> {
        Some(self.budget.account()).filter(|account| account.try_reserve(bytes))
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.release(self.bytes());
    }
}
