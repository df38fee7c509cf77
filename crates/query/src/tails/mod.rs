//! Finds the series whose rollups may omit samples at the start of a range
//! (docs/design/rollups.md).
//!
//! A range such as `[2h30s]` starts with the last seconds of a rollup window, which are its *tail*.
//! A tail with several kept samples is *dense*, and the series needs raw samples for that window.

mod check;

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_block::EncodedRollup;
use varve_model::{DAY_MS, Error, TimeRange, TimeRanges, WINDOW_MS};
use varve_promql::source::{MemoryBudget, Reservation};

use self::check::{Periods, TailCheck};
use crate::late::RawRead;
use crate::resolution_plan::ResolutionPlan;

/// Number of rollups that are checked before yielding to the runtime.
const ROLLUPS_PER_YIELD: usize = 256;
/// Maximum factor by which one read for several days may exceed the separate reads for these days.
const MAX_READ_AMPLIFICATION: u64 = 2;
/// Memory for one series hash in a growing list, in bytes.
const HASH_BYTES: usize = 16;

/// The dense tails of the series that match a selector.
pub(crate) struct DenseTails {
    /// The hashes of the affected series and the affected periods, by the start of the day.
    days: BTreeMap<i64, (Vec<u64>, Periods)>,
    /// Number of checked days, summed over all series.
    checked_days: u64,
    reserved: Reservation,
}

impl DenseTails {
    /// Checks the tails of `plan` in each rollup.
    ///
    /// # Errors
    /// Fails if a rollup is corrupt or the budget is exceeded.
    pub(crate) async fn find(
        parts: &[Vec<EncodedRollup>],
        plan: &ResolutionPlan,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<Self, Error> {
        let reserved = Reservation::new(budget, 0)?;
        let mut dense = Self { days: BTreeMap::new(), checked_days: 0, reserved };
        if plan.tails.is_empty() {
            return Ok(dense);
        }
        let mut check = TailCheck::new(&plan.tails);
        for part in parts {
            for rollups in part.chunks(ROLLUPS_PER_YIELD) {
                rollups.iter().try_for_each(|rollup| dense.add(rollup, &mut check))?;
                tokio::task::yield_now().await;
            }
        }
        Ok(dense)
    }

    fn add<'a>(
        &mut self,
        rollup: &'a EncodedRollup,
        check: &mut TailCheck<'a>,
    ) -> Result<(), Error> {
        self.checked_days += check.day_count(&rollup.chunks);
        let days = check.dense_days(&rollup.chunks)?;
        if days.is_empty() {
            return Ok(());
        }
        self.reserved.grow(HASH_BYTES * days.len())?;
        let hash = rollup.labels.hash64();
        for (day, periods) in days {
            let (hashes, all_periods) = self.days.entry(day).or_default();
            hashes.push(hash);
            *all_periods |= periods;
        }
        Ok(())
    }

    /// Returns the share of the days of all series that need raw samples, from 0 to 1.
    pub(crate) fn share(&self) -> f64 {
        let dense: usize = self.days.values().map(|(hashes, _)| hashes.len()).sum();
        (dense as f64 / self.checked_days.max(1) as f64).min(1.0)
    }

    /// Returns the reads of the needed raw samples, and the reservation for their hashes.
    ///
    /// A read returns all of its series at all of its times. Days therefore share a read only if
    /// mostly the same series are affected.
    pub(crate) fn into_reads(self, plan: &ResolutionPlan) -> (Vec<RawRead>, Reservation) {
        let (mut reads, mut needed) = (Vec::<RawRead>::new(), 0);
        for (day, (hashes, periods)) in self.days {
            let numbers = (0..DAY_MS / WINDOW_MS).filter(|n| periods & (1 << n) != 0);
            let times: TimeRanges =
                numbers.map(|n| TimeRange::window(day + (n + 1) * WINDOW_MS)).collect();
            let read = RawRead::new(hashes, plan.replaced_rows(&times));
            needed += read.rows();
            match reads.last_mut().map(|last| (last.union(&read), last)) {
                Some((both, last)) if both.rows() <= MAX_READ_AMPLIFICATION * needed => {
                    *last = both;
                }
                _ => {
                    needed = read.rows();
                    reads.push(read);
                }
            }
        }
        (reads, self.reserved)
    }
}
