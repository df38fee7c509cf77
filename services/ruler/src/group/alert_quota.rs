//! Limits the active alerts of each tenant (`max_alerts`) and the memory of all alerts
//! (`ruler.max_alert_memory`).
//!
//! The limits apply only to growth. Existing alerts continue, also after a takeover that exceeds a
//! limit. A rule gets either all of its new alerts or none, so a rule whose result explodes leaves
//! the free capacity to the other rules. A reserve protects small rules from rules that grow slowly.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use varve_alerting::alerts::{Alert, Alerts, Condition, Conditions};
use varve_model::{Error, Labels, TenantId};
use varve_runtime::memory::{Lease, MemoryPool};

use super::{GroupState, Shared};
use crate::rules::Rule;

/// Maximum number of alerts of a rule that may use the reserve.
const SMALL_RULE_ALERTS: usize = 10;
/// The reserve is this fraction of a limit.
const RESERVE_DIVISOR: u64 = 8;
/// Number of copies of an alert's text: in the group, in its snapshot, and in the state store.
const TEXT_COPIES: usize = 3;
/// Memory of an alert apart from its text, in bytes.
const ALERT_OVERHEAD: usize = 1024;

/// The number of active alerts, and the memory of these and of the retained resolved alerts.
#[derive(Clone, Copy, Default)]
pub(super) struct Usage {
    active: usize,
    bytes: u64,
}

/// Returns the memory of an alert of `rule`. Its `ALERTS` series can repeat the rule's labels.
fn size(rule: Option<&Rule>, labels: &Labels, annotations: &BTreeMap<String, String>) -> u64 {
    let length = |name: &str, value: &str| name.len() + value.len();
    let repeated = rule.iter().flat_map(|rule| &rule.labels).map(|(n, v)| length(n, v));
    let annotations = annotations.iter().map(|(name, text)| length(name, text));
    let text = labels.memory() + annotations.sum::<usize>();
    (ALERT_OVERHEAD + TEXT_COPIES * text + repeated.sum::<usize>()) as u64
}

impl Usage {
    /// Measures the alerts of a rule. `rule` is `None` if the rule was removed.
    pub(super) fn of_rule(rule: Option<&Rule>, alerts: &Alerts) -> Self {
        Self {
            active: alerts.values().filter(|alert| alert.is_active()).count(),
            bytes: alerts.values().map(|alert| size(rule, &alert.labels, &alert.annotations)).sum(),
        }
    }

    /// Measures the live alerts of a group, or the copies that repeated evaluations use.
    fn of_group(state: &GroupState, is_live: bool) -> Self {
        let current = state.group.rules.iter().zip(&state.rules).map(|(rule, state)| {
            let copy = state.repeat.as_ref().filter(|_| !is_live).map(|repeat| &repeat.state);
            Self::of_rule(Some(rule), &copy.unwrap_or(state).alerts)
        });
        let removed = state.removed.iter().map(|rule| Self::of_rule(None, &rule.alerts));
        current.chain(removed).fold(Self::default(), |sum, part| sum.replace(Self::default(), part))
    }

    fn replace(self, old: Self, new: Self) -> Self {
        Self {
            active: (self.active + new.active).saturating_sub(old.active),
            bytes: (self.bytes + new.bytes).saturating_sub(old.bytes),
        }
    }
}

/// The alerts of all groups of this ruler.
pub(crate) struct AlertQuota {
    memory: MemoryPool,
    /// The number of active alerts of each tenant that has any.
    active: Mutex<HashMap<TenantId, usize>>,
}

impl AlertQuota {
    pub(crate) fn new(memory: MemoryPool) -> Arc<Self> {
        Arc::new(Self { memory, active: Mutex::default() })
    }

    /// Returns the number of active alerts and the memory of all alerts in bytes.
    pub(crate) fn total(&self) -> (usize, u64) {
        (self.active.lock().values().sum(), self.memory.used())
    }
}

/// A part of a tenant's quota, which is released on drop.
struct Share {
    quota: Arc<AlertQuota>,
    tenant: TenantId,
    active: usize,
    memory: Lease,
}

impl Share {
    fn new(quota: &Arc<AlertQuota>, tenant: &TenantId) -> Self {
        let memory = quota.memory.tenant(tenant.as_str()).lease();
        Self { quota: Arc::clone(quota), tenant: tenant.clone(), active: 0, memory }
    }

    /// Sets the number of active alerts. Fails with the tenant's resulting total, and changes nothing,
    /// if that total would exceed `limit`.
    fn set_active(&mut self, active: usize, limit: usize) -> Result<(), usize> {
        if active != self.active {
            let mut all = self.quota.active.lock();
            match all.get(&self.tenant).copied().unwrap_or(0) + active - self.active {
                total if total > limit => return Err(total),
                0 => all.remove(&self.tenant),
                total => all.insert(self.tenant.clone(), total),
            };
            self.active = active;
        }
        Ok(())
    }

    /// Sets the size of the share, even if it exceeds a limit.
    fn set(&mut self, usage: Usage) {
        let _ = self.set_active(usage.active, usize::MAX);
        self.memory.set(usage.bytes);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(Usage::default());
    }
}

/// The share of one group. Repeated evaluations have their own version of the alerts, which replaces
/// the live version afterward. The larger version counts.
pub(super) struct GroupShare {
    share: Share,
    live: Usage,
    repeated: Usage,
}

impl GroupShare {
    pub(super) fn new(quota: &Arc<AlertQuota>, state: &GroupState) -> Self {
        let (live, repeated) = Default::default();
        let mut group = Self { share: Share::new(quota, &state.group.key.tenant), live, repeated };
        group.measure(state);
        group
    }

    /// Measures all alerts of the group.
    pub(super) fn measure(&mut self, state: &GroupState) {
        let is_repeating = state.rules.iter().any(|rule| rule.repeat.is_some());
        self.repeated = if is_repeating { Usage::of_group(state, false) } else { Usage::default() };
        self.update(true, |_| Usage::of_group(state, true));
    }

    /// Records that the alerts of one rule have changed.
    pub(super) fn replace(&mut self, old: Usage, new: Usage, is_live: bool) {
        self.update(is_live, |usage| usage.replace(old, new));
    }

    fn update(&mut self, is_live: bool, change: impl FnOnce(Usage) -> Usage) {
        let usage = if is_live { &mut self.live } else { &mut self.repeated };
        *usage = change(*usage);
        let Self { live, repeated, .. } = *self;
        let (active, bytes) = (live.active.max(repeated.active), live.bytes.max(repeated.bytes));
        self.share.set(Usage { active, bytes });
    }
}

/// The capacity that one evaluation of a rule has reserved. Drop it after the group's share has been
/// updated.
pub(super) struct Growth<'a> {
    rule: &'a Rule,
    share: Share,
    /// The limit `max_alerts`, or 0.
    max_alerts: usize,
    /// Number of accepted conditions.
    accepted: usize,
    /// The reason why the rule may not grow.
    refusal: Option<String>,
}

impl<'a> Growth<'a> {
    pub(super) fn new(shared: &Shared, tenant: &TenantId, rule: &'a Rule) -> Self {
        let share = Share::new(&shared.alert_quota, tenant);
        let max_alerts = (shared.limits)(tenant).max_alerts as usize;
        Self { rule, share, max_alerts, accepted: 0, refusal: None }
    }

    /// Reserves memory for a condition, and returns whether to keep the condition. The condition of
    /// an active alert is always kept, with the previous annotations if the new ones do not fit.
    pub(super) fn accept(&mut self, alerts: &Alerts, labels: &Labels, new: &mut Condition) -> bool {
        let current = alerts.get(labels);
        let held = current.map_or(0, |alert| size(Some(self.rule), labels, &alert.annotations));
        let needed = size(Some(self.rule), labels, &new.annotations).saturating_sub(held);
        let is_small = alerts.len().max(self.accepted + 1) <= SMALL_RULE_ALERTS;
        let fits = needed == 0 || (self.refusal.is_none() && self.reserve(needed, is_small));
        let active = current.filter(|alert| alert.is_active());
        if let Some(alert) = active.filter(|_| !fits) {
            new.annotations.clone_from(&alert.annotations);
        }
        let is_kept = fits || active.is_some();
        self.accepted += usize::from(is_kept);
        is_kept
    }

    fn reserve(&mut self, bytes: u64, is_small: bool) -> bool {
        let (memory, limit) = (&self.share.memory, self.share.quota.memory.limit());
        // The reserve is a part of the tenant's fair share, which shrinks as other tenants grow.
        let reserve = (memory.pool().used() + bytes) / (RESERVE_DIVISOR - 1);
        let reserve = if is_small { 0 } else { reserve };
        if memory.grow(bytes + reserve).is_err() {
            self.refusal = Some(format!(
                "the tenant's alerts would exceed its share of {limit} bytes \
                 (ruler.max_alert_memory)"
            ));
            return false;
        }
        memory.shrink(reserve);
        true
    }

    /// Checks the number of alerts that `conditions` would leave active. `keeps_firing` is whether
    /// firing alerts outlast their conditions.
    ///
    /// # Errors
    /// Fails if a limit is exceeded. The conditions of new alerts are then removed.
    pub(super) fn finish(
        &mut self,
        alerts: &Alerts,
        conditions: &mut Conditions,
        keeps_firing: bool,
    ) -> Result<(), Error> {
        let outlasts =
            |alert: &&Alert| alert.is_firing() && !conditions.contains_key(&alert.labels);
        let kept = if keeps_firing { alerts.values().filter(outlasts).count() } else { 0 };
        let before = alerts.values().filter(|alert| alert.is_active()).count();
        let (after, max_alerts) = (conditions.len() + kept, self.max_alerts);
        let limit = match max_alerts {
            0 => usize::MAX,
            _ if after <= SMALL_RULE_ALERTS => max_alerts,
            _ => max_alerts - max_alerts / RESERVE_DIVISOR as usize,
        };
        if self.refusal.is_none()
            && let Err(total) = self.share.set_active(after.saturating_sub(before), limit)
        {
            self.refusal = Some(format!(
                "the tenant would have {total} active alerts, but its limit is {max_alerts} \
                 (max_alerts), of which this rule may fill {limit}"
            ));
        }
        let Some(cause) = self.refusal.take() else { return Ok(()) };
        conditions.retain(|labels, _| alerts.get(labels).is_some_and(Alert::is_active));
        Err(Error::execution(format!(
            "failed to create new alerts: {cause}; the rule's existing alerts continue"
        )))
    }
}
