//! Divides jobs among the live compactors, without communication between them.
//!
//! Each job has a *position* on a ring, and each compactor owns an equal arc of that ring. The
//! position is the middle of the job's hash range, rotated by an offset for its tenant and day. The
//! jobs of a large day are therefore divided evenly, and small days go to all compactors in turn.
//!
//! Ownership only avoids wasted work. If compactors disagree and run the same job, the catalog
//! accepts one result. If an owner is live but does not run its job, other compactors take the job
//! over.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use varve_model::{DAY_MS, TenantId, WINDOW_MS};

use crate::plan::Job;

/// Number of consecutive runs in which a compactor skips a job before it takes the job over. This
/// applies to the compactor that follows the owner, and the others wait twice as long. Runs are
/// counted instead of time, so that a busy compactor takes over no jobs.
pub(crate) const TAKEOVER_RUNS: u64 = 24;
/// 2⁶⁴ divided by the golden ratio. Consecutive multiples are spread evenly over the ring.
const GOLDEN_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// The place of a compactor among the live compactors, which all sort each other in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Membership {
    /// The number of live compactors that come before this one.
    pub index: usize,
    /// The number of live compactors, including this one.
    pub count: usize,
}

/// A function that returns the current place of this compactor.
pub type MembershipFn = Arc<dyn Fn() -> Membership + Send + Sync>;

impl Membership {
    /// The membership of the only compactor.
    pub const ALONE: Self = Self { index: 0, count: 1 };

    /// Returns how many places this compactor comes after the job's owner. The owner gets 0.
    pub(crate) fn distance(self, tenant: &TenantId, job: &Job) -> usize {
        let count = self.count.max(1);
        let owner = (u128::from(position(tenant, job)) * count as u128) >> u64::BITS;
        (self.index + count - owner as usize) % count
    }
}

/// Decides which jobs the periodic runs of this compactor execute.
pub(crate) struct Ownership {
    membership: MembershipFn,
    pending: Mutex<PendingJobs>,
}

/// The positions at which jobs of other compactors were pending in recent runs.
#[derive(Default)]
struct PendingJobs {
    /// The number of consecutive earlier runs that found a job at each position.
    earlier: HashMap<u64, u64>,
    /// The same numbers, including the current run.
    current: HashMap<u64, u64>,
}

impl Ownership {
    pub(crate) fn new(membership: MembershipFn) -> Self {
        Self { membership, pending: Mutex::default() }
    }

    pub(crate) fn membership(&self) -> Membership {
        (self.membership)()
    }

    /// Starts a periodic run, and forgets the jobs that the previous run did not find.
    pub(crate) fn start_run(&self) {
        let mut pending = self.pending.lock();
        pending.earlier = std::mem::take(&mut pending.current);
    }

    /// Returns whether this compactor owns the job or takes it over.
    pub(crate) fn claims(&self, tenant: &TenantId, job: &Job) -> bool {
        let distance = self.membership().distance(tenant, job);
        if distance == 0 {
            return true;
        }
        let (position, mut pending) = (position(tenant, job), self.pending.lock());
        let runs = pending.earlier.get(&position).copied().unwrap_or(0);
        pending.current.insert(position, runs + 1);
        runs >= TAKEOVER_RUNS * distance.min(2) as u64
    }
}

fn position(tenant: &TenantId, job: &Job) -> u64 {
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(GOLDEN_STEP);
    let of_tenant = tenant.as_str().bytes().fold(0, mix);
    let of_day = ((job.day() / DAY_MS) as u64).wrapping_mul(GOLDEN_STEP);
    // The jobs that split a day's wide blocks have the same hash range, and differ in their window.
    let window = if job.parts > 1 { (job.day() - job.range.end) / WINDOW_MS } else { 0 };
    let of_window = window as u64 * (u64::MAX / (DAY_MS / WINDOW_MS) as u64);
    let middle = job.hashes.start().midpoint(*job.hashes.end());
    [of_tenant, of_day, of_window].into_iter().fold(middle, u64::wrapping_add)
}
