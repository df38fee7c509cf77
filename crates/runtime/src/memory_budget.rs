//! A memory budget for in-flight requests that is shared fairly between owners (tenants).
//!
//! Callers reserve memory before allocating it and release the reservation after freeing it. A
//! reservation that exceeds the budget fails immediately and can be retried later.
//!
//! An owner may hold at most three times as much memory as is still free. A single owner can
//! therefore use at most three quarters of the budget. This is the dynamic threshold scheme of
//! Choudhury and Hahne, IEEE/ACM Transactions on Networking 6(2), 1998.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// Maximum ratio of one owner's reserved memory to the free memory.
const ALPHA: u64 = 3;

/// A limit on the total number of bytes reserved at the same time.
#[derive(Debug)]
pub struct MemoryBudget {
    limit: u64,
    held: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    total: u64,
    per_owner: HashMap<Arc<str>, u64>,
}

/// Memory reserved for one request. It is released on drop.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<MemoryBudget>,
    owner: Arc<str>,
    bytes: u64,
}

/// The error returned when the budget has too little free memory for an owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OverBudget {
    /// Bytes reserved by all owners.
    pub held: u64,
    /// Bytes reserved by the requesting owner.
    pub by_owner: u64,
    /// Size of the budget in bytes.
    pub limit: u64,
}

impl MemoryBudget {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: u64) -> Arc<Self> {
        Arc::new(Self { limit, held: Mutex::default() })
    }

    /// Returns an empty reservation for `owner`.
    pub fn reservation(self: &Arc<Self>, owner: &str) -> Reservation {
        Reservation { budget: Arc::clone(self), owner: owner.into(), bytes: 0 }
    }

    /// Reserves `bytes` for `owner`.
    ///
    /// # Errors
    /// Fails under the same conditions as [`Reservation::grow`].
    pub fn reserve(self: &Arc<Self>, owner: &str, bytes: u64) -> Result<Reservation, OverBudget> {
        let mut reservation = self.reservation(owner);
        reservation.grow(bytes)?;
        Ok(reservation)
    }

    /// Returns the number of bytes reserved by all owners.
    pub fn held(&self) -> u64 {
        self.held.lock().total
    }
}

impl Reservation {
    /// Adds `bytes` to the reservation.
    ///
    /// This always succeeds if no other memory is reserved, so a request larger than the whole
    /// budget can still make progress.
    ///
    /// # Errors
    /// Fails if the budget or the owner's share of it is exhausted. The reservation is unchanged.
    pub fn grow(&mut self, bytes: u64) -> Result<(), OverBudget> {
        let limit = self.budget.limit;
        let mut held = self.budget.held.lock();
        let by_owner = held.per_owner.get(&self.owner).copied().unwrap_or(0);
        let (all, own) = (held.total.saturating_add(bytes), by_owner.saturating_add(bytes));
        let alone = held.total == self.bytes;
        let fits = limit.checked_sub(all).is_some_and(|free| own <= free.saturating_mul(ALPHA));
        if !(alone || fits) {
            return Err(OverBudget { held: held.total, by_owner, limit });
        }
        held.total = all;
        held.per_owner.insert(Arc::clone(&self.owner), own);
        drop(held);
        self.bytes = self.bytes.saturating_add(bytes);
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.bytes == 0 {
            return;
        }
        let mut held = self.budget.held.lock();
        held.total = held.total.saturating_sub(self.bytes);
        if let Some(own) = held.per_owner.get_mut(&self.owner) {
            *own = own.saturating_sub(self.bytes);
            if *own == 0 {
                held.per_owner.remove(&self.owner);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_are_limited_and_released_on_drop() {
        let budget = MemoryBudget::new(100);
        let large = budget.reserve("a", 1000).expect("the only reservation may exceed the limit");
        let refused = budget.reserve("b", 1).expect_err("the budget is exhausted");
        assert_eq!(refused, OverBudget { held: 1000, by_owner: 0, limit: 100 });
        drop(large);
        assert_eq!(budget.held(), 0);
        let mut grown = budget.reserve("a", 10).expect("fits");
        grown.grow(50).expect("the only reservation can grow");
        assert_eq!(budget.held(), 60);
        drop(grown);
        assert!(budget.held.lock().per_owner.is_empty());
    }

    #[test]
    fn greedy_owner_leaves_capacity_for_others() {
        let budget = MemoryBudget::new(1000);
        let fill = |owner: &str| {
            let mut all = Vec::new();
            while let Ok(reservation) = budget.reserve(owner, 10) {
                all.push(reservation);
            }
            all
        };
        let first = fill("first");
        assert_eq!(budget.held(), 750);
        let second = fill("second");
        assert_eq!(second.len(), 18, "the second owner gets three quarters of the remainder");
        let modest: Vec<_> =
            (0..4).map(|_| budget.reserve("calm", 10).expect("small reservations fit")).collect();
        assert!(budget.held() <= 1000);
        drop((first, second, modest));
        assert_eq!(budget.held(), 0);
    }
}
