//! Passes the Alertmanagers in the per-tenant limits to the notifier.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;
use varve_alerting::{Notifier, check_files};
use varve_distributor::Overrides;

/// Applies the current limits to `notifier`, and spawns a task that applies each reloaded version.
pub(super) fn follow_limits(notifier: Arc<Notifier>, mut limits: watch::Receiver<Arc<Overrides>>) {
    let apply = move |limits: &mut watch::Receiver<Arc<Overrides>>| {
        let overrides = Arc::clone(&limits.borrow_and_update());
        let (default, tenants) = overrides.all();
        let tenants = tenants.iter().map(|(id, own)| (id.as_str(), own.alertmanagers.as_slice()));
        notifier.set_tenant_alertmanagers(&default.alertmanagers, tenants);
    };
    apply(&mut limits);
    varve_runtime::spawn(async move {
        while limits.changed().await.is_ok() {
            apply(&mut limits);
        }
    });
}

/// Reads the certificates and secrets of the Alertmanagers in the limits, and returns the errors.
pub(super) fn file_errors(overrides: &Overrides) -> Vec<String> {
    let (default, tenants) = overrides.all();
    let mut errors = check_files("limits: alertmanagers of the defaults", &default.alertmanagers);
    for (tenant, own) in tenants.iter().collect::<BTreeMap<_, _>>() {
        if own.alertmanagers != default.alertmanagers {
            let setting = format!("limits: alertmanagers of tenant {tenant}");
            errors.extend(check_files(&setting, &own.alertmanagers));
        }
    }
    errors
}
