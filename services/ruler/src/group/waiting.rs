//! Delays an evaluation until its input has arrived: the samples of senders, and the output of other
//! groups.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use varve_model::TenantId;
use varve_service::TenantProgress;

use super::{GroupRunner, Shared};
use crate::checkpoint::ON_TIME_MS;
use crate::for_each::CLUSTER_LABEL;
use crate::rules::Group;

/// Maximum interval between checks of whether the samples have arrived.
const SENDER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time after a slot in which a waiting group requests extra polls of the distributors.
const EAGER_POLLING_MS: i64 = 5_000;
/// Interval between checks of whether other groups have advanced.
const GROUP_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The kind of input that a group waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The samples of the group's `for_each` cluster.
    Cluster,
    /// The samples of the senders that were active before an outage of Varve.
    Outage,
    /// The output of another group.
    Group,
}

/// An evaluation that is due, but whose input is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wait {
    pub(crate) cause: Cause,
    /// The missing input, described for an operator.
    pub(crate) input: String,
    /// The time at which the evaluation was due, in milliseconds since the epoch.
    pub(crate) since_ms: i64,
}

/// The latest time for which the senders have delivered the input of a group.
pub(super) struct Horizon {
    pub(super) time_ms: i64,
    /// The missing input, or `None` if the horizon is the current time.
    limit: Option<(Cause, String)>,
}

impl Horizon {
    /// Returns the horizon of `group` in one of its source tenants. The time can be in the future.
    fn of_source(group: &Group, source: &TenantId, progress: &TenantProgress) -> Self {
        let delivered = match group.key.each.as_ref().filter(|each| each.label == CLUSTER_LABEL) {
            Some(each) => (progress.clusters.get(&each.value))
                .map(|ms| (*ms, Cause::Cluster, format!("samples from cluster {:?}", each.value))),
            None => (progress.recovering.as_ref())
                .map(|(sender, ms)| (*ms, Cause::Outage, format!("the backlog of {sender}"))),
        };
        let delivered = delivered.map(|(missing_ms, cause, input)| {
            let is_own = *source == group.key.tenant;
            let input = if is_own { input } else { format!("{input} in tenant {source}") };
            let time_ms = missing_ms.saturating_add(group.offset - 1);
            Self { time_ms, limit: Some((cause, input)) }
        });
        // The progress is outdated if this process was frozen.
        delivered.filter(|horizon| horizon.time_ms < progress.valid_until_ms).unwrap_or_else(|| {
            let limit = Some((Cause::Outage, "the status of the senders".to_owned()));
            Self { time_ms: progress.valid_until_ms, limit }
        })
    }
}

impl Shared {
    /// Returns the earliest horizon among the source tenants of `group`. A group that may not read
    /// them does not wait, because the wait would reveal their senders and delay the error.
    pub(super) fn horizon(&self, group: &Group) -> Horizon {
        let present = Horizon { time_ms: self.clock.now_ms(), limit: None };
        if !self.storage.access.allows(group) {
            return present;
        }
        let all = self.progress.borrow().clone().unwrap_or_default();
        let horizons = (group.sources.iter())
            .filter_map(|source| Some(Horizon::of_source(group, source, all.get(source)?)));
        let earliest = horizons.min_by_key(|horizon| horizon.time_ms);
        earliest.filter(|horizon| horizon.time_ms < present.time_ms).unwrap_or(present)
    }

    /// Returns whether the slot `next_ms` of a group is overdue because its cluster is behind.
    fn waits_for_cluster(&self, group: &Group, next_ms: i64) -> bool {
        let (now, Horizon { time_ms, limit }) = (self.clock.now_ms(), self.horizon(group));
        let oldest = now - self.catch_up_window.max(self.max_wait);
        next_ms < now - ON_TIME_MS
            && matches!(limit, Some((Cause::Cluster, _)) if time_ms < next_ms.max(oldest))
    }

    /// Returns whether the tenant's groups wait for a sender after an outage of Varve.
    pub(crate) fn is_recovering(&self, tenant: &TenantId) -> bool {
        let all = self.progress.borrow().clone().unwrap_or_default();
        all.get(tenant).is_some_and(|progress| progress.recovering.is_some())
    }
}

impl GroupRunner {
    /// Returns the input that the group's next evaluation waits for.
    pub(crate) fn wait(&self) -> Option<Wait> {
        self.wait.lock().clone()
    }

    /// Waits until `slot` is due and its samples have arrived. Returns the horizon at that time.
    pub(super) async fn wait_for_senders(&self, slot: i64) -> i64 {
        let mut progress = self.shared.progress.clone();
        loop {
            let now = self.shared.clock.now_ms();
            if now < slot {
                *self.wait.lock() = None;
                sleep(Duration::from_millis((slot - now).unsigned_abs())).await;
                continue;
            }
            progress.mark_unchanged();
            let Horizon { time_ms, limit } = self.shared.horizon(&self.group());
            // Evaluating the start of a long backlog would only send outdated notifications.
            let oldest = now - self.shared.catch_up_window.max(self.shared.max_wait);
            let limit = limit.filter(|_| time_ms < slot.max(oldest));
            let Some((cause, input)) = limit else {
                *self.wait.lock() = None;
                return time_ms.max(slot);
            };
            *self.wait.lock() = Some(Wait { cause, input, since_ms: slot });
            if now - slot < EAGER_POLLING_MS {
                self.shared.progress_wanted.notify_one();
            }
            if let Ok(Err(_closed)) = timeout(SENDER_CHECK_INTERVAL, progress.changed()).await {
                sleep(SENDER_CHECK_INTERVAL).await;
            }
        }
    }

    /// Waits until the groups whose output this group reads have passed `slot`. Returns `false` if
    /// `may_wait` ends the wait.
    ///
    /// The position of another ruler's group arrives seconds late. To keep a short interval, the
    /// wait for a group that is on time therefore ends after half an interval, unless `slot` was
    /// missed.
    ///
    /// Groups that read each other cannot deadlock, because the earliest slot never waits.
    pub(super) async fn wait_for_groups(&self, slot: i64, may_wait: impl Fn() -> bool) -> bool {
        loop {
            let late = self.input_groups().iter().find(|input| self.is_late(input, slot)).cloned();
            let is_waiting = late.is_some() && may_wait();
            // Short waits are normal, and are not reported.
            let is_reported = is_waiting && self.shared.clock.now_ms() > slot + ON_TIME_MS;
            *self.wait.lock() = late.as_ref().filter(|_| is_reported).map(|input| Wait {
                cause: Cause::Group,
                input: self.describe(input),
                since_ms: slot,
            });
            if !is_waiting {
                return late.is_none();
            }
            sleep(GROUP_CHECK_INTERVAL).await;
        }
    }

    /// Describes an input group. Permission to read a tenant's series does not extend to its rules.
    fn describe(&self, input: &Group) -> String {
        match input.key.tenant == self.group().key.tenant {
            true => format!("rule group {:?} of {}", input.key.name, input.key.api_file()),
            false => format!("a rule group in tenant {}", input.key.tenant),
        }
    }

    /// Records that the slots since `missed` were not evaluated in time.
    pub(super) fn record_interruption(&self, missed: i64) {
        let (now, mut until) = (self.shared.clock.now_ms(), self.interrupted_until_ms.lock());
        // Waiting for the position of another ruler misses further slots, which must not wait too.
        if missed < now - ON_TIME_MS || missed > *until + ON_TIME_MS {
            *until = now;
        }
    }

    fn is_late(&self, input: &Group, slot: i64) -> bool {
        let now = self.shared.clock.now_ms();
        let was_missed = slot <= *self.interrupted_until_ms.lock();
        let has_time = now < slot + self.group().interval / 2;
        let required = self.required_position(input, slot);
        let required =
            if was_missed || has_time { required } else { required.min(now - ON_TIME_MS) };
        let next_ms = self.shared.checkpoints.live(&input.key.id(), now, |at| at.next_ms);
        next_ms.is_some_and(|next_ms| {
            next_ms < required && !self.waits_for_other_cluster(input, next_ms)
        })
    }

    /// Returns the time before which this group needs all slots of `input` to evaluate `slot`. A group
    /// with a greater query offset than its input does not read the latest slots.
    pub(super) fn required_position(&self, input: &Group, slot: i64) -> i64 {
        slot - (self.group().offset - input.offset).max(0)
    }

    /// Returns whether the slot `next_ms` of `input` is overdue because another cluster is behind. Such
    /// an input must not delay this group.
    ///
    /// The progress of a cluster is an estimate that can move backward. This group can therefore have
    /// started a slot for which its own cluster now appears to be behind.
    pub(super) fn waits_for_other_cluster(&self, input: &Group, next_ms: i64) -> bool {
        input.key.each != self.group().key.each && self.shared.waits_for_cluster(input, next_ms)
    }

    /// Returns the other groups whose output this group reads, or none if its queries are not allowed.
    pub(super) fn input_groups(&self) -> Arc<[Arc<Group>]> {
        if !self.shared.storage.access.allows(&self.group()) {
            return Arc::default();
        }
        let all = self.shared.groups();
        let mut cached = self.input_groups.lock();
        if !std::ptr::eq(cached.0.as_ptr(), Arc::as_ptr(&all)) {
            let own = all.get(&self.group().key);
            let reads = |other: &&Arc<Group>| {
                own.is_some_and(|own| own.reads_from(other) && other.key != own.key)
            };
            *cached = (Arc::downgrade(&all), all.values().filter(reads).cloned().collect());
        }
        Arc::clone(&cached.1)
    }
}
