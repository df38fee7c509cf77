//! Identifies the tenant of each group, rule and alert in a response for several tenants.

use varve_model::TenantId;
use varve_service::TENANT_LABEL;
use varve_wire::v1;

/// The text between the tenant and the file name of a group. A tenant ID cannot contain it.
const SEPARATOR: &str = ": ";

/// Adds `tenant` to the file name of a group, and to the labels of its rules and alerts.
///
/// Clients such as Grafana identify a group by its file and name. As in a query, an existing value of
/// the tenant label moves to `original___tenant_id__`.
pub(super) fn add_tenant(group: &mut v1::RuleGroup, tenant: &TenantId) {
    group.file = [tenant.as_str(), SEPARATOR, &group.file].concat();
    for rule in &mut group.rules {
        let of_alerts = rule.alerts.iter_mut().map(|alert| &mut alert.labels);
        for labels in of_alerts.chain([&mut rule.labels]) {
            let original = labels.insert(TENANT_LABEL.to_owned(), tenant.to_string());
            let original = original.filter(|value| !value.is_empty());
            labels.extend(original.map(|value| (format!("original_{TENANT_LABEL}"), value)));
        }
    }
}

/// Splits text that starts with a file name from [`add_tenant`] into the tenant and the rest.
pub(super) fn split_tenant(text: &str) -> Option<(&str, &str)> {
    text.split_once(SEPARATOR)
}
