//! The methods of [`Partition`] that schedule, create and finish cuts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use varve_model::TenantId;
use varve_wal::EntryKind;

use crate::partition::{Inner, millis};
use crate::state::ApplyResult;
use crate::state::entry::{CutEntry, ShippedEntry};
use crate::{
    Cut, CutKey, CutRead, HeadConfig, HeadError, Partition, ReleasedCuts, Result, ShippedCut,
};

impl Partition {
    /// Returns the windows that are due to be cut at `now_ms`, oldest first.
    pub fn due(&self, now_ms: i64) -> Vec<CutKey> {
        let after = regular_cut_delay(&self.inner.config);
        let state = self.inner.shared.state.read();
        let max_time = state.max_time().unwrap_or(i64::MIN);
        let uncut = state.windows.by_end.iter().filter(|(_, w)| w.uncut > 0);
        let due = uncut.filter(|(end, window)| match window.cuts.last() {
            None => end.saturating_add(after) <= max_time.max(now_ms),
            Some(last) => self.inner.may_cut_again((**end, last.at_ms), now_ms),
        });
        due.map(|(end, _)| CutKey { window_end: *end }).collect()
    }

    /// Returns the windows that have samples that are not in any cut yet, oldest first.
    pub fn uncut(&self) -> Vec<CutKey> {
        let state = self.inner.shared.state.read();
        let uncut = state.windows.by_end.iter().filter(|(_, w)| w.uncut > 0);
        uncut.map(|(end, _)| CutKey { window_end: *end }).collect()
    }

    /// Creates a cut from the samples of a window that are not in a cut yet. Returns `None` if
    /// there are no such samples, or if the window was cut too recently and `force` is not set.
    pub async fn cut(&self, window_end: i64, force: bool) -> Result<Option<Cut>> {
        let inner = &self.inner;
        let _one = inner.cutting.lock().await;
        let now = inner.clock.now_ms();
        let number = {
            let state = inner.shared.state.read();
            let window = state.windows.by_end.get(&window_end);
            let Some(window) = window.filter(|w| w.uncut > 0) else { return Ok(None) };
            let too_soon =
                window.cuts.last().filter(|c| !inner.may_cut_again((window_end, c.at_ms), now));
            if too_soon.is_some() && !force {
                return Ok(None);
            }
            // Derive the cut number from the clock, so that a head that lost its disk does not
            // reuse a number. The clock counts milliseconds, so even many cuts in quick succession
            // cannot push the numbers far ahead of it.
            let clock = u64::try_from(now).unwrap_or(0);
            clock.max(state.windows.last_number.saturating_add(1))
        };
        let entry = CutEntry { window_end, number, at_ms: now };
        match inner.propose(EntryKind::Cut, entry.encode()).await? {
            ApplyResult::Cut(cut) => Ok(cut),
            _ => Err(inner.shared.stopped()),
        }
    }

    /// Returns the tenants that have samples or exemplars in a cut, sorted.
    pub fn cut_tenants(&self, cut: &Cut) -> Vec<TenantId> {
        cut.tenants(&self.inner.shared.state)
    }

    /// Returns a tenant's series in a cut, in the order in which blocks store them. The same cut
    /// always yields the same contents.
    ///
    /// # Errors
    /// `NoCut` if the cut does not exist or has been released.
    pub fn cut_series(&self, cut: &Cut, tenant: &TenantId) -> Result<CutRead> {
        CutRead::new(Arc::clone(&self.inner.shared), *cut, tenant.clone())
    }

    /// Returns the cuts that have not been shipped, oldest window first. After a restart they must
    /// be shipped again, with the same number and contents.
    pub fn unfinished_cuts(&self) -> Vec<Cut> {
        self.inner.shared.state.read().windows.unfinished()
    }

    /// Durably records that the blocks of a cut are committed to the catalog. `versions` maps each
    /// tenant to the catalog version that added its block. The samples stay readable until they are
    /// released. A later call replaces the versions, for example with [`crate::NOT_IN_CATALOG`].
    ///
    /// # Errors
    /// `NoCut` if the cut does not exist. `NotShipped` if `versions` lacks a tenant that has
    /// samples in the cut.
    pub async fn shipped(&self, cut: &Cut, versions: BTreeMap<TenantId, u64>) -> Result<()> {
        let Cut { window_end, number, .. } = *cut;
        {
            let state = self.inner.shared.state.read();
            let cut_state = state.windows.find(window_end, number);
            let cut_state = cut_state.ok_or(HeadError::NoCut { window_end, number })?;
            if cut_state.released
                || cut_state.shipped.as_ref().is_some_and(|s| s.versions == versions)
            {
                return Ok(());
            }
        }
        if let Some(tenant) = self.cut_tenants(cut).into_iter().find(|t| !versions.contains_key(t))
        {
            return Err(HeadError::NotShipped { window_end, number, tenant });
        }
        let at_ms = self.inner.clock.now_ms();
        let entry = ShippedEntry { window_end, number, at_ms, versions };
        self.inner.propose(EntryKind::Shipped, entry.encode()).await?;
        Ok(())
    }

    /// Returns the unreleased cuts that were shipped at least `age` ago, oldest window first.
    pub fn shipped_cuts(&self, age: Duration) -> Vec<ShippedCut> {
        let latest_ms = self.inner.clock.now_ms().saturating_sub(millis(age));
        let mut cuts = self.inner.shared.state.read().windows.shipped();
        cuts.retain(|shipped| shipped.shipped_ms <= latest_ms);
        cuts
    }

    /// Returns the released cuts of each tenant that has any.
    pub fn released_cuts(&self) -> BTreeMap<TenantId, ReleasedCuts> {
        let state = self.inner.shared.state.read();
        let released = state.tenants.iter().filter(|(_, tenant)| tenant.released_at > 0);
        released
            .map(|(id, tenant)| {
                let recent = tenant.released_cuts.clone();
                (id.clone(), ReleasedCuts { version: tenant.released_at, recent })
            })
            .collect()
    }
}

impl Inner {
    /// Returns whether a window may be cut again. An early cut does not postpone the regular one.
    fn may_cut_again(&self, (window_end, last_ms): (i64, i64), now_ms: i64) -> bool {
        let regular_ms = window_end.saturating_add(regular_cut_delay(&self.config));
        let late_ms = last_ms.saturating_add(millis(self.config.late_cut_interval));
        now_ms >= if last_ms < regular_ms { late_ms.min(regular_ms) } else { late_ms }
    }
}

/// Returns the time from the end of a window to its regular cut, in milliseconds.
fn regular_cut_delay(config: &HeadConfig) -> i64 {
    millis(config.cut_delay) + cut_offset(config)
}

/// Returns how long this partition's cuts are delayed within `cut_spread`, in milliseconds. The
/// offset is a Fibonacci hash of the partition number, so it never changes.
pub(crate) fn cut_offset(config: &HeadConfig) -> i64 {
    let hash = u64::from(config.partition).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33;
    i64::try_from(hash).unwrap_or(0) % millis(config.cut_spread).max(1)
}
