//! The sender registries of all tenants, and the expiry of idle senders.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use varve_model::TenantId;
use varve_runtime::Clock;
use varve_wire::v1::{ClusterProblem, SendersResponse};

use crate::Distributor;
use crate::senders::{SenderTotal, Senders};

/// Time without writes after which a sender may be removed from its registry.
const MAX_IDLE_MS: i64 = 3_600_000;
/// Minimum interval between removals. A removal invalidates the tenant's cached references.
const EXPIRY_INTERVAL_MS: i64 = 10 * 60_000;
/// Time for which a tenant is reported after a sender could not be registered.
const OVERFLOW_RETENTION_MS: i64 = 5 * 60_000;
/// Maximum number of reported tenants.
const MAX_PROBLEMS: usize = 50;
/// Time without a poll after which this distributor counts as having been unreachable.
const MAX_POLL_GAP: Duration = Duration::from_secs(15);

/// The senders of all tenants.
#[derive(Default)]
pub(crate) struct SenderDirectory {
    tenants: RwLock<Tenants>,
    total: Arc<SenderTotal>,
    /// The time of the last poll, and the start of the uninterrupted polls before it.
    polled: Mutex<Option<(Instant, i64)>>,
}

#[derive(Default)]
struct Tenants {
    by_id: HashMap<TenantId, Arc<Senders>>,
    /// The last epoch that was assigned to a registry.
    epoch: u32,
    expired_ms: i64,
}

impl SenderDirectory {
    /// Creates the directory for the writes of Varve itself. Its epochs differ from the default ones.
    pub(crate) fn internal() -> Self {
        Self {
            tenants: RwLock::new(Tenants { epoch: 1 << 31, ..Tenants::default() }),
            ..Self::default()
        }
    }

    /// Returns the current registry of a tenant.
    pub(crate) fn of(&self, tenant: &TenantId) -> Arc<Senders> {
        if let Some(senders) = self.tenants.read().by_id.get(tenant) {
            return Arc::clone(senders);
        }
        let Tenants { by_id, epoch, .. } = &mut *self.tenants.write();
        *epoch = epoch.wrapping_add(1);
        let create = || Arc::new(Senders::new(*epoch, Arc::clone(&self.total)));
        Arc::clone(by_id.entry(tenant.clone()).or_insert_with(create))
    }

    /// Removes the registry of a tenant.
    pub(crate) fn remove(&self, tenant: &TenantId) {
        let Tenants { by_id, .. } = &mut *self.tenants.write();
        if by_id.remove(tenant).is_some() {
            self.recount(by_id);
        }
    }

    /// Updates the total after senders were removed.
    fn recount(&self, by_id: &HashMap<TenantId, Arc<Senders>>) {
        let count = by_id.values().map(|senders| senders.all().len()).sum();
        self.total.count.store(count, Ordering::Relaxed);
    }

    /// Returns the statistics of every registered sender. Handles the `Senders` RPC.
    pub(crate) fn report(&self, with_progress: bool, clock: &dyn Clock) -> SendersResponse {
        let (now, now_ms) = (clock.monotonic(), clock.now_ms());
        let all: Vec<_> = self.tenants.read().by_id.values().cloned().collect();
        let senders = all.iter().flat_map(|of| of.snapshot(with_progress, now_ms)).collect();
        self.expire(now_ms);
        let mut polled = self.polled.lock();
        let recent = polled.filter(|(at, _)| now.saturating_duration_since(*at) <= MAX_POLL_GAP);
        let polled_since_ms = recent.map_or(now_ms, |(_, since_ms)| since_ms);
        *polled = Some((now, polled_since_ms));
        SendersResponse { senders, polled_since_ms, ..SendersResponse::default() }
    }

    /// Removes the idle senders of each tenant whose registry is full or mostly idle.
    fn expire(&self, now_ms: i64) {
        let Tenants { by_id, epoch, expired_ms } = &mut *self.tenants.write();
        if now_ms - *expired_ms < EXPIRY_INTERVAL_MS {
            return;
        }
        let (previous_ms, idle_ms) = (std::mem::replace(expired_ms, now_ms), now_ms - MAX_IDLE_MS);
        by_id.retain(|_, senders| {
            let (active, all) = senders.count_active(idle_ms);
            // A request in flight may have registered a sender that has no statistics yet.
            let is_unused = Arc::strong_count(senders) == 1;
            let is_full = senders.has_overflowed_since(previous_ms);
            if active < all && (is_full || (is_unused && active < all / 2)) {
                *epoch = epoch.wrapping_add(1);
                *senders = Arc::new(senders.without_idle(idle_ms, *epoch));
            }
            active > 0 || !is_unused
        });
        self.recount(by_id);
    }
}

impl Distributor {
    /// Returns a problem for each tenant that has had unregistered senders in the last five minutes.
    pub fn sender_problems(&self) -> Vec<ClusterProblem> {
        let (tenants, since_ms) =
            (self.senders.tenants.read(), self.clock.now_ms() - OVERFLOW_RETENTION_MS);
        let full = tenants.by_id.iter().filter(|(_, of)| of.has_overflowed_since(since_ms));
        let problem = |(tenant, _): (&TenantId, _)| ClusterProblem {
            summary: format!(
                "tenant {tenant} has more than {} senders (max_senders), more senders than its share \
                 of the memory limit allows, or a sender whose cluster, prometheus and replica labels \
                 exceed 1024 bytes",
                self.limits.borrow().tenant(tenant).max_senders
            ),
            impact: "these senders are not monitored, and their writes need more CPU time"
                .to_owned(),
            remedy:
                "check the Senders page for an exporter that sets a cluster or prometheus label, \
                     or raise the limit"
                    .to_owned(),
            group: "tenants have too many senders".to_owned(),
            ..ClusterProblem::default()
        };
        full.take(MAX_PROBLEMS).map(problem).collect()
    }
}

#[cfg(test)]
mod tests {
    use varve_runtime::ManualClock;
    use varve_service::SenderCapacity;

    use super::*;
    use crate::refusal::Refusals;
    use crate::senders::{Identity, RequestSenderStats};

    const LIMIT: u16 = 3;

    /// Records a write, and returns the epoch and ID of its sender.
    fn write(
        all: &SenderDirectory,
        (tenant, cluster): (&str, &str),
        clock: &ManualClock,
    ) -> Option<(u32, u16)> {
        let tenant = TenantId::new(tenant).unwrap();
        let identity = Identity::extract(&tenant, &mut vec![("cluster", cluster)], &[]);
        let (senders, mut stats) = (all.of(&tenant), RequestSenderStats::default());
        let number = senders.register(&identity, LIMIT, clock.now_ms())?;
        stats.add(number, 1, clock.now_ms());
        senders.record(&stats, &Refusals::default(), "", clock.now_ms());
        Some((senders.epoch, number))
    }

    #[test]
    fn limit_applies_per_tenant_and_idle_senders_make_space() {
        let (all, clock) = (SenderDirectory::default(), ManualClock::new(1_800_000_000_000));
        let [.., third, fourth] =
            ["a", "b", "c", "d"].map(|cluster| write(&all, ("noisy", cluster), &clock));
        assert_eq!((third.map(|(_, number)| number), fourth), (Some(2), None));
        assert!(write(&all, ("quiet", "d"), &clock).is_some());
        assert_eq!(write(&all, ("quiet", &"long".repeat(300)), &clock), None);

        clock.advance(Duration::from_secs(3601));
        write(&all, ("noisy", "c"), &clock);
        assert_eq!(all.report(false, &clock).senders.len(), 4);
        assert_eq!(all.report(false, &clock).senders.len(), 1);
        let (epoch, number) = write(&all, ("noisy", "d"), &clock).unwrap();
        assert_eq!(number, 1);
        assert_ne!(Some(epoch), third.map(|(epoch, _)| epoch), "cached IDs must become invalid");
    }

    #[test]
    fn tenants_share_the_capacity_and_a_removed_tenant_frees_its_share() {
        let total = Arc::new(SenderTotal { capacity: SenderCapacity(4), ..SenderTotal::default() });
        let all = SenderDirectory { total, ..SenderDirectory::default() };
        let clock = ManualClock::new(1_800_000_000_000);
        let register = |tenant: &str| {
            ["a", "b", "c"].map(|cluster| write(&all, (tenant, cluster), &clock).is_some())
        };
        assert_eq!([register("first"), register("second")], [[true; 3], [true, true, false]]);
        all.remove(&TenantId::new("first").unwrap());
        assert_eq!(register("second"), [true; 3]);
    }

    #[test]
    fn pause_between_polls_is_reported() {
        let (all, clock) = (SenderDirectory::default(), ManualClock::new(0));
        for (seconds, expected_ms) in [(1, 1_000), (10, 1_000), (20, 31_000), (5, 31_000)] {
            clock.advance(Duration::from_secs(seconds));
            assert_eq!(all.report(false, &clock).polled_since_ms, expected_ms);
        }
    }
}
