//! Detects senders that have stopped sending (`SenderDown`) or that delay rules (`SenderBehind`).

use std::collections::BTreeMap;

use varve_model::date::CivilTime;

use crate::builtin::{self, ConditionsByTenant};
use crate::table::{Sender, SenderId, SenderTable};

pub(crate) const DOWN_ALERT: &str = "SenderDown";
pub(crate) const BEHIND_ALERT: &str = "SenderBehind";

/// Returns at most one alert for the replicas and shards that share their `cluster` and `prometheus`
/// labels. A sender is behind if it has kept writing while it delayed rules for `down_after_ms`.
pub(crate) fn find(table: &SenderTable, now: i64, down_after_ms: i64) -> ConditionsByTenant {
    let mut servers: BTreeMap<_, Vec<(&SenderId, &Sender)>> = BTreeMap::new();
    for (id, sender) in table.senders().filter(|(id, _)| id.is_identified()) {
        servers.entry((&id.tenant, id.server())).or_default().push((id, sender));
    }
    let mut conditions = ConditionsByTenant::new();
    for ((tenant, server), senders) in servers {
        let is_any_up = senders.iter().any(|(_, sender)| !table.is_down(sender));
        let lost = senders.iter().filter(|(id, sender)| {
            table.is_down(sender)
                && !(sender.delivery.is_replaced && is_any_up)
                && !sender.is_short_lived_job(id)
        });
        let behind = senders.iter().find(|(_, sender)| {
            sender.delivery.behind_since_ms.is_some_and(|ms| sender.seen_ms - ms >= down_after_ms)
        });
        let (kind, problem, since_ms) = match (lost.max_by_key(|(_, at)| at.seen_ms), behind) {
            (Some((id, sender)), _) => {
                let name = if is_any_up { id.describe() } else { id.describe_server() };
                let problem = format!("No samples have been received from {name}");
                ((DOWN_ALERT, "critical"), problem, sender.seen_ms)
            }
            (None, Some((id, sender))) => {
                let problem = format!("Samples are missing from {}", id.describe_server());
                ((BEHIND_ALERT, "warning"), problem, sender.delivery.missing_ms)
            }
            (None, None) => continue,
        };
        let since = CivilTime::from_unix(since_ms.div_euclid(1_000));
        let summary =
            format!("{problem} since {since}Z. Alerts on its series are late or missing.");
        let seconds = now.saturating_sub(since_ms) / 1_000;
        let alert = builtin::alert(kind, server, summary, seconds.to_string());
        conditions.entry(tenant.clone()).or_default().extend(alert);
    }
    conditions
}
