//! The methods of [`Partition`] that count and deactivate the series under the series limits. See
//! [`crate::activity`].

use std::sync::Arc;
use std::sync::atomic::Ordering;

use varve_model::{HashRange, Labels, Matcher, TenantId, TimeRange};

use crate::activity::EndedSeries;
use crate::activity::page::{INACTIVE, PERIOD_MS, age_at};
use crate::activity::{self, group_counts};
use crate::partition::{Inner, blocking};
use crate::{Partition, Result};

impl Partition {
    /// Derives from the newest timestamp of each active series when it becomes inactive. Call this
    /// after applying entries that were written long ago, which otherwise count as current writes.
    pub fn estimate_activity(&self) {
        let now_ms = self.inner.clock.now_ms();
        self.inner.shared.state.write().tenants.values_mut().for_each(|t| t.estimate_ages(now_ms));
    }

    /// Returns the number of a tenant's series that count toward its series limit in `range`.
    pub fn series_count(&self, tenant: &TenantId, range: HashRange) -> u64 {
        self.inner.shared.state.read().tenants.get(tenant).map_or(0, |t| t.active.series_in(range))
    }

    /// Returns a number that changes whenever this replica applies samples of `tenant`.
    pub fn write_progress(&self, tenant: &TenantId) -> usize {
        self.inner.shared.state.read().tenants.get(tenant).map_or(0, |t| t.written.count())
    }

    /// Sets the labels of each entry of a tenant's `series_groups`. Later seals of this replica store
    /// these groups of the released series, so that a restart counts them even without their labels.
    pub fn set_groupings<'a>(
        &self,
        tenant: &str,
        groupings: impl Iterator<Item = &'a Vec<String>> + Clone,
    ) {
        let state = &self.inner.shared.state;
        let is_known =
            state.read().groupings.get(tenant).is_some_and(|known| groupings.clone().eq(known));
        if !is_known {
            state.write().groupings.insert(tenant.to_owned(), groupings.cloned().collect());
        }
    }

    /// Returns the `limit` groups by the labels `by` that have the most active series in `range`, in
    /// no particular order. Each item is a name such as `{cluster="eu-1"}` and the number of series.
    /// Only the first call for `by` and `range` visits the series.
    pub fn largest_groups(
        &self,
        tenant: &TenantId,
        by: &[String],
        range: HashRange,
        limit: usize,
    ) -> Vec<(String, u64)> {
        group_counts::count(&self.inner.shared.state, tenant, by, range);
        let state = self.inner.shared.state.read();
        let largest = state.tenants.get(tenant).and_then(|tenant| {
            Some(tenant.active.grouping(by, range)?.largest(limit, tenant.index.dictionary()))
        });
        largest.unwrap_or_default()
    }

    /// Stops counting the series that have not been written for 15 to 20 minutes toward the series
    /// limits. Call this frequently on every replica. It has work to do once in five minutes.
    ///
    /// # Errors
    /// Fails only if the runtime is shutting down.
    pub async fn deactivate_idle_series(&self) -> Result<()> {
        let inner = Arc::clone(&self.inner);
        let aged_at_ms = inner.aged_at_ms.load(Ordering::Acquire);
        if aged_at_ms.div_euclid(PERIOD_MS) == inner.clock.now_ms().div_euclid(PERIOD_MS) {
            return Ok(());
        }
        blocking(inner.shared.partition, move || inner.age_series()).await
    }

    /// Stops counting deleted series toward the series limits of this replica, until they are written
    /// again. These are the series that match any selector and whose newest sample is in `range`, or
    /// all series of the tenant if there is no selector. The other active series of all tenants keep
    /// their memory if they are released in the next five minutes.
    ///
    /// # Errors
    /// Fails only if the runtime is shutting down.
    pub async fn deactivate_deleted_series(
        &self,
        tenant: &TenantId,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<()> {
        let (tenant, selectors) = (tenant.clone(), selectors.to_vec());
        let shared = Arc::clone(&self.inner.shared);
        blocking(shared.partition, move || {
            shared.state.write().tenants.values_mut().for_each(|t| t.active.start_deletion());
            if selectors.is_empty() {
                activity::advance(&shared.state, &tenant, INACTIVE);
            }
            for matchers in &selectors {
                activity::deactivate(
                    &shared.state,
                    &tenant,
                    EndedSeries { matchers, range, filter: None },
                );
            }
            shared.recount_memory();
        })
        .await
    }

    /// Stops counting series toward the series limits of this replica, until they are written again.
    /// These are the series for which `is_dropped` holds, and whose newest sample is in `range`.
    ///
    /// # Errors
    /// Fails only if the runtime is shutting down.
    pub async fn deactivate_dropped_series(
        &self,
        tenant: &TenantId,
        range: TimeRange,
        is_dropped: impl Fn(&Labels) -> bool + Send + 'static,
    ) -> Result<()> {
        let (tenant, shared) = (tenant.clone(), Arc::clone(&self.inner.shared));
        blocking(shared.partition, move || {
            let ended = EndedSeries { matchers: &[], range, filter: Some(&is_dropped) };
            activity::deactivate(&shared.state, &tenant, ended);
            shared.recount_memory();
        })
        .await
    }
}

impl Inner {
    /// Ages the series at once if the clock has jumped ahead, as after a pause of the machine. Call
    /// this before applying samples, whose series would otherwise age by the length of the jump.
    ///
    /// Runs on the calling thread, because appends must not wait for a free blocking thread.
    pub(crate) fn follow_clock_jump(&self) {
        if age_at(self.clock.now_ms(), self.aged_at_ms.load(Ordering::Acquire)) > 1 {
            self.age_series();
        }
    }

    /// Adds the periods since the previous call to the ages of all series.
    fn age_series(&self) {
        let (_aging, now_ms, shared) = (self.aging.lock(), self.clock.now_ms(), &self.shared);
        let periods = age_at(now_ms, self.aged_at_ms.load(Ordering::Acquire));
        if periods > 0 {
            let tenants: Vec<TenantId> = shared.state.read().tenants.keys().cloned().collect();
            tenants.iter().for_each(|tenant| activity::advance(&shared.state, tenant, periods));
            self.admission.rule_reserves.remove_inactive(&shared.state.read());
            self.admission.ha_dedup.prune_released(&shared.state);
            shared.recount_memory();
        }
        self.aged_at_ms.store(now_ms, Ordering::Release);
    }
}
