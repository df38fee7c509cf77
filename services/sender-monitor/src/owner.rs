//! The built-in alerts, which only one ruler (the owner) evaluates and sends.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, stream};
use varve_alerting::AlertSink;
use varve_alerting::alerts::{self, Alerts, Conditions, Durations};
use varve_model::{Error, Labels, TenantId};
use varve_ruler_state::{MAX_ALERT_STATE_AGE_MS, StateStore};

use crate::builtin::{self, BuiltinAlert};
use crate::monitor::CHECK_CONCURRENCY;
use crate::saved::OwnerFields;
use crate::server_checks::ServerState;
use crate::table::SenderId;
use crate::{SenderMonitor, collision, growth, liveness, mismatch};

/// Number of check intervals between two checks of series growth.
const CHECKS_PER_GROWTH_CHECK: i64 = 4;

/// The state of the owner.
pub(crate) struct Owner {
    /// The term of the majority view in which the state was loaded.
    pub(crate) term: Option<u64>,
    pub(crate) alerts: BTreeMap<String, Alerts>,
    /// The result of the last check that needs queries, by tenant and alert name.
    pub(crate) checks: BTreeMap<(String, &'static str), Conditions>,
    growth_checked_ms: i64,
    /// See [`OwnerFields::restarted_ms`].
    pub(crate) restarted_ms: Option<i64>,
    /// The state of the checks that read samples, by [`SenderId::without_replica`].
    pub(crate) servers: BTreeMap<SenderId, ServerState>,
}

impl Owner {
    /// Continues with the alerts that the previous owner has saved, unless they are outdated.
    pub(crate) fn load(store: &StateStore, term: Option<u64>, now: i64) -> Self {
        let mut saved = OwnerFields::load(store);
        let is_outdated = (1..=now - MAX_ALERT_STATE_AGE_MS).contains(&saved.saved_ms);
        if is_outdated {
            (saved.alerts, saved.restarted_ms) = (BTreeMap::new(), Some(now));
        }
        let restarted_ms = saved.restarted_ms;
        let servers =
            std::mem::take(&mut saved.gaps).into_iter().map(|(id, gaps)| (id, gaps.into()));
        let (servers, alerts) = (servers.collect(), saved.into_alerts());
        let mut checks = BTreeMap::new();
        for (tenant, all) in &alerts {
            for name in [collision::ALERT, growth::ALERT, mismatch::ALERT] {
                checks.insert((tenant.clone(), name), alerts::active_conditions(all, name));
            }
        }
        Self { term, alerts, checks, growth_checked_ms: i64::MIN, restarted_ms, servers }
    }

    /// Returns the tenant and labels of each active alert.
    fn active_alerts(&self) -> Vec<(String, Labels)> {
        let all =
            self.alerts.iter().flat_map(|(tenant, all)| all.values().map(move |a| (tenant, a)));
        let active = all.filter(|(_, alert)| alert.is_active());
        active.map(|(tenant, alert)| (tenant.clone(), alert.labels.clone())).collect()
    }
}

impl SenderMonitor {
    /// Checks each tenant for label collisions and, if it is time, for series growth.
    pub(crate) async fn query_tenants(&self, now: i64) {
        let threshold = self.options.series_growth_threshold;
        let since_ms = now - CHECKS_PER_GROWTH_CHECK * self.check_interval_ms();
        let check_growth = self.owner.lock().as_mut().is_some_and(|owner| {
            let is_due = threshold > 0 && owner.growth_checked_ms <= since_ms;
            owner.growth_checked_ms = if is_due { now } else { owner.growth_checked_ms };
            is_due
        });
        let querier = &*self.local_querier();
        let check = |tenant: TenantId| async move {
            let collisions = collision::find(querier, &tenant, now).await;
            self.set_result(&tenant, collision::ALERT, collisions);
            if check_growth {
                let spikes = growth::find(querier, &tenant, now, threshold).await;
                self.set_result(&tenant, growth::ALERT, spikes);
            }
        };
        let mut tenants = self.table.lock().tenants();
        tenants.retain(|tenant| self.is_monitored(tenant.as_str()));
        stream::iter(tenants).for_each_concurrent(CHECK_CONCURRENCY, check).await;
    }

    /// Records the result of a check. Only tracked senders count, so `max_senders` bounds the alerts.
    fn set_result(&self, tenant: &TenantId, name: &'static str, found: Result<Conditions, Error>) {
        let found = found.inspect_err(|error| {
            tracing::debug!(%tenant, %error, "failed to check the series of senders");
        });
        let Ok(mut found) = found else { return };
        let table = self.table.lock();
        let servers: BTreeSet<_> =
            table.senders_of(tenant.as_str()).map(|(id, _)| id.server()).collect();
        found.retain(|at, _| servers.contains(&(at.get("cluster"), at.get("prometheus"))));
        let Some(owner) = &mut *self.owner.lock() else { return };
        let known = owner.checks.entry((tenant.to_string(), name)).or_default();
        for (labels, condition) in found.iter().filter(|_| name == collision::ALERT) {
            if !known.contains_key(labels) {
                condition.annotations.values().for_each(|text| tracing::warn!(%tenant, "{text}"));
            }
        }
        *known = found;
    }

    /// Evaluates and sends the alerts. Returns whether the set of active alerts has changed.
    pub(crate) fn send_alerts(&self, now: i64) -> bool {
        let table = self.table.lock();
        let Some(owner) = &mut *self.owner.lock() else { return false };
        let before = owner.active_alerts();
        let down_after_ms = self.options.down_after.as_ms();
        let mut by_tenant = liveness::find(&table, now, down_after_ms);
        // A sender that was down in an outdated state may have returned long ago.
        let is_known = owner.restarted_ms.is_none_or(|ms| (now - ms).abs() >= down_after_ms);
        by_tenant.retain(|tenant, _| is_known && self.is_monitored(tenant));
        owner.checks.retain(|(tenant, _), _| {
            table.senders_of(tenant).next().is_some() && self.is_monitored(tenant)
        });
        for ((tenant, _), conditions) in &owner.checks {
            by_tenant.entry(tenant.clone()).or_default().extend(conditions.clone());
        }
        drop(table);
        // Include tenants without conditions, so that their alerts resolve.
        for tenant in owner.alerts.keys() {
            by_tenant.entry(tenant.clone()).or_default();
        }
        for (tenant, conditions) in by_tenant {
            let tenant_alerts = owner.alerts.entry(tenant).or_default();
            alerts::update(tenant_alerts, &conditions, now, Durations::default());
        }
        // A purged tenant has lost its own Alertmanagers.
        let is_purged = |tenant: TenantId| self.deps.tenants.deleted.is_purged(&tenant);
        owner.alerts.retain(|tenant, alerts| {
            !alerts.is_empty() && !TenantId::new(tenant).is_ok_and(is_purged)
        });

        if self.deps.store.has_several_tenants(owner.alerts.keys().map(String::as_str)) {
            self.deps.notifier.label_tenants();
        }
        let sink: &dyn AlertSink = &*self.deps.notifier;
        let timing = (self.check_interval_ms(), self.options.resend_delay.as_ms());
        for (tenant, alerts) in &mut owner.alerts {
            for BuiltinAlert { name, .. } in builtin::ALERTS {
                let named =
                    alerts.values_mut().filter(|alert| alert.labels.get("alertname") == name);
                let expr = builtin::display_expr(name, &self.options);
                sink.send_due(tenant, named, now, timing, &expr);
            }
        }
        owner.active_alerts() != before
    }
}
