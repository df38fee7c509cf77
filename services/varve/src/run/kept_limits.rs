//! Keeps the retention and the Alertmanagers of a tenant whose deletion is scheduled.
//!
//! Operators remove the tenant's entry from the limits during the grace period. The defaults would then
//! delete samples that a cancellation must restore, and would send the tenant's alerts to another team.
//! After a cancellation, these limits apply until the tenant has an entry again.

use std::sync::Arc;

use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::watch;
use varve_distributor::{Limits, LimitsPatch, Overrides};
use varve_model::TenantId;
use varve_service::DeletionState;
use varve_tenants::{KeptLimits, RecordedLimits};

/// Size of the encoded limits above which the longest retention replaces the retention rules, in bytes.
const MAX_ENCODED_BYTES: usize = 60 << 10;

/// The configured limits, with the recorded entries of the tenants that have a deletion.
pub(super) struct LimitsInEffect {
    configured: watch::Receiver<Arc<Overrides>>,
    /// The lock is held while the limits are published.
    recorded: Mutex<RecordedLimits>,
    published: watch::Sender<Arc<Overrides>>,
}

impl LimitsInEffect {
    /// Spawns a task that publishes each version of the `configured` limits.
    pub(super) fn follow(mut configured: watch::Receiver<Arc<Overrides>>) -> Arc<Self> {
        let published = watch::Sender::new(Arc::clone(&configured.borrow_and_update()));
        let limits = Arc::new(Self {
            configured: configured.clone(),
            recorded: Mutex::default(),
            published,
        });
        let weak = Arc::downgrade(&limits);
        varve_runtime::spawn(async move {
            while configured.changed().await.is_ok()
                && let Some(limits) = weak.upgrade()
            {
                limits.publish(&limits.recorded.lock());
            }
        });
        limits
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Overrides>> {
        self.published.subscribe()
    }

    fn publish(&self, recorded: &RecordedLimits) {
        let mut overrides = Arc::clone(&self.configured.borrow());
        for (tenant, (state, json)) in recorded {
            let mut patch = LimitsPatch::deserialize(json).unwrap_or_else(|error| {
                tracing::error!(%tenant, %error, "failed to read the limits of a deleted tenant, keeping all of its samples");
                retention_of(&Limits::default())
            });
            // A purged tenant sends no alerts.
            patch.alertmanagers.take_if(|_| state.is_some_and(|at| at != DeletionState::Scheduled));
            Arc::make_mut(&mut overrides).insert_missing(tenant, &patch);
        }
        self.published.send_replace(overrides);
    }
}

impl KeptLimits for LimitsInEffect {
    fn configured(&self, tenant: &TenantId) -> Option<Value> {
        let overrides = Arc::clone(&self.configured.borrow());
        let (defaults, tenants) = overrides.all();
        let own = tenants.get(tenant)?;
        let alertmanagers =
            Some(own.alertmanagers.clone()).filter(|at| *at != defaults.alertmanagers);
        let mut patch = LimitsPatch { alertmanagers, ..retention_of(own) };
        if serde_json::to_vec(&patch).ok()?.len() > MAX_ENCODED_BYTES {
            (patch.retention, patch.retention_rules) =
                (Some(own.longest_retention()), Some(Vec::new()));
        }
        serde_json::to_value(patch).ok()
    }

    fn apply(&self, new: RecordedLimits) {
        let mut recorded = self.recorded.lock();
        if *recorded != new {
            *recorded = new;
            self.publish(&recorded);
        }
    }
}

/// Returns the settings among `limits` that remove samples.
fn retention_of(limits: &Limits) -> LimitsPatch {
    LimitsPatch {
        retention: Some(limits.retention),
        raw_retention: Some(limits.raw_retention),
        rollup_5m_retention: Some(limits.rollup_5m_retention),
        rollup_1h_retention: Some(limits.rollup_1h_retention),
        retention_rules: Some(limits.retention_rules.clone()),
        ..LimitsPatch::default()
    }
}
