//! Tracks which series are active. Only active series count toward the series limits.
//!
//! A write makes a series active if it has the series' newest sample, however old. The series becomes
//! inactive at a stale marker, at its deletion, soon after relabeling has begun to drop it, or at most
//! 20 minutes after its last write.
//!
//! Every replica tracks activity with its own clock, so a new leader has current counts. Only the
//! checks before a proposal read them. They never affect how an entry is applied (invariant W-2).

pub(crate) mod counts;
mod ended;
pub(crate) mod group_counts;
pub(crate) mod page;
pub(crate) mod released_groups;
pub(crate) mod written_range;

use parking_lot::RwLock;
use varve_model::{HashRange, Labels, Matcher, TenantId, TimeRange};
use varve_runtime::Interrupt;

use crate::activity::page::{INACTIVE, age_at};
use crate::read::tenant_reader::TenantReader;
use crate::series::Series;
use crate::series::map::PAGES_PER_LOCK;
use crate::state::State;
use crate::state::sweep::step;
use crate::state::tenant::Tenant;

/// Number of series that are deactivated per lock acquisition.
const SERIES_PER_LOCK: usize = 64 * PAGES_PER_LOCK;

/// The state of a series with respect to the series limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// The series counts toward the limits.
    Active,
    /// The series does not count, but the head has it or has released it recently.
    Inactive,
    /// The series is new.
    Unknown,
}

impl Tenant {
    pub(crate) fn activity(&self, labels: &Labels) -> Activity {
        let in_head = self.find(labels).map(|reference| self.series.is_active(reference));
        match in_head.or_else(|| self.active.is_released_active(labels)) {
            Some(true) => Activity::Active,
            Some(false) => Activity::Inactive,
            None => Activity::Unknown,
        }
    }

    /// Sets the age of a series, and updates the counts.
    pub(crate) fn set_age(&mut self, reference: u64, age: usize) {
        if let Some((series, activity)) = self.series.get_with_activity(reference)
            && activity.set_age(reference, age)
        {
            self.active.update(series, self.index.dictionary(), age < INACTIVE);
        }
    }

    /// Derives the age of each active series from its newest timestamp. The times of the writes
    /// before a restart are unknown.
    pub(crate) fn estimate_ages(&mut self, now_ms: i64) {
        let Self { series, index, active, .. } = self;
        let on_inactive = |idle: &Series| active.update(idle, index.dictionary(), false);
        series.set_ages(|series| age_at(now_ms, series.newest), on_inactive);
    }
}

/// Adds `periods` to the ages of all series of a tenant. Holds the lock for a few series at a time.
pub(crate) fn advance(state: &RwLock<State>, id: &TenantId, periods: usize) {
    let pages = state.read().tenants.get(id).map(|tenant| tenant.series.pages());
    for pages in pages.unwrap_or_default().chunks(PAGES_PER_LOCK) {
        step(state, |state| {
            let Some(Tenant { series, index, active, .. }) = state.tenants.get_mut(id) else {
                return;
            };
            series.advance(pages, periods, |idle| active.update(idle, index.dictionary(), false));
        });
    }
    advance_released(state, id, periods);
}

/// Adds `periods` to the ages of a tenant's released series, and removes the expired series.
pub(crate) fn advance_released(state: &RwLock<State>, id: &TenantId, periods: usize) {
    let expired = step(state, |state| {
        state.tenants.get_mut(id).map(|t| t.active.advance(periods, t.max_time))
    });
    for hashes in expired.unwrap_or_default().chunks(SERIES_PER_LOCK) {
        step(state, |state| {
            if let Some(tenant) = state.tenants.get_mut(id) {
                tenant.active.remove_expired(hashes, tenant.max_time);
            }
        });
    }
}

/// The series to deactivate.
#[derive(Clone, Copy)]
pub(crate) struct EndedSeries<'a> {
    pub(crate) matchers: &'a [Matcher],
    /// The range that contains the newest sample.
    pub(crate) range: TimeRange,
    /// A further condition on the labels.
    pub(crate) filter: Option<&'a dyn Fn(&Labels) -> bool>,
}

impl EndedSeries<'_> {
    /// Returns whether a series that satisfies the matchers has ended.
    pub(crate) fn includes(&self, newest: i64, labels: impl FnOnce() -> Labels) -> bool {
        self.range.contains(newest) && self.filter.is_none_or(|filter| filter(&labels()))
    }
}

/// Deactivates the `ended` series, including released series.
pub(crate) fn deactivate(state: &RwLock<State>, id: &TenantId, ended: EndedSeries<'_>) {
    // A deletion completes even if its request ends, so nothing triggers this interrupt.
    let interrupt = Interrupt::default();
    let references =
        TenantReader::new(state, id, &interrupt).select(ended.matchers, HashRange::ALL);
    for references in references.unwrap_or_default().chunks(SERIES_PER_LOCK) {
        step(state, |state| {
            let Some(tenant) = state.tenants.get_mut(id) else { return };
            for reference in references {
                let series =
                    tenant.series.get(*reference).filter(|_| tenant.series.is_active(*reference));
                if series.is_some_and(|s| ended.includes(s.newest, || tenant.labels(*reference))) {
                    tenant.set_age(*reference, INACTIVE);
                }
            }
        });
    }
    // The released series come last, because a concurrent sweep can add to them.
    let released = state.read().tenants.get(id).map(|tenant| tenant.active.released(true));
    for hashes in released.unwrap_or_default().chunks(SERIES_PER_LOCK) {
        let copy = |tenant: &Tenant| -> Vec<(u64, Labels)> {
            let labels =
                |hash: &u64| Some((*hash, tenant.active.labels_of_released(*hash)?.to_labels()));
            hashes.iter().filter_map(labels).collect()
        };
        let mut series = state.read().tenants.get(id).map(copy).unwrap_or_default();
        // The matchers may be slow, so they run without the lock.
        series.retain(|(_, labels)| ended.matchers.iter().all(|m| m.matches(labels.get(m.name()))));
        step(state, |state| {
            let Some(tenant) = state.tenants.get_mut(id) else { return };
            for (hash, _) in &series {
                tenant.active.deactivate_released(*hash, ended);
            }
        });
    }
}
