//! Detects senders that have stopped sending (`SenderDown`) or send only old samples
//! (`SenderBehind`).

use std::collections::{BTreeMap, BTreeSet};

use varve_model::TenantId;
use varve_model::date::CivilTime;
use varve_wire::v1;

use crate::builtin;
use crate::tracker::ConditionsByTenant;

pub(crate) const DOWN_ALERT: &str = "SenderDown";
pub(crate) const BEHIND_ALERT: &str = "SenderBehind";

/// The clusters without recent samples, as pairs of tenant and `cluster` label value.
pub type StaleClusters = BTreeSet<(TenantId, String)>;

/// The combined status of the replicas of one Prometheus server. The server is healthy if at least
/// one replica is.
#[derive(Default)]
struct ServerStatus {
    is_up: bool,
    seen_ms: i64,
    newest_ms: i64,
}

/// Returns the alerts for servers that are down, or behind by more than `down_after_ms`.
pub(crate) fn find(senders: &[v1::Sender], now: i64, down_after_ms: i64) -> ConditionsByTenant {
    let mut servers: BTreeMap<(&str, &str, &str), ServerStatus> = BTreeMap::new();
    for sender in senders {
        let v1::Sender { tenant, cluster, prometheus, .. } = sender;
        // A sender without external labels may be a one-off test, so it never alerts.
        if !cluster.is_empty() || !prometheus.is_empty() {
            let server = servers.entry((tenant, cluster, prometheus)).or_default();
            server.is_up |= !sender.down;
            server.seen_ms = server.seen_ms.max(sender.seen_ms);
            server.newest_ms = server.newest_ms.max(sender.newest_ms);
        }
    }
    let mut conditions = ConditionsByTenant::new();
    for ((tenant, cluster, prometheus), ServerStatus { is_up, seen_ms, newest_ms }) in servers {
        let (kind, problem, since_ms) = match is_up {
            false => ((DOWN_ALERT, "critical"), "No samples have been received", seen_ms),
            true if seen_ms - newest_ms <= down_after_ms => continue,
            true => ((BEHIND_ALERT, "warning"), "Samples are missing", newest_ms),
        };
        let names = [("Prometheus", prometheus), ("cluster", cluster)];
        let names = names.into_iter().filter(|(_, name)| !name.is_empty());
        let names: Vec<String> = names.map(|(noun, name)| format!("{noun} {name:?}")).collect();
        let summary = format!(
            "{problem} from {} since {}Z. Alerts on its data keep their current state.",
            names.join(" in "),
            CivilTime::from_unix(since_ms.div_euclid(1_000))
        );
        let seconds = (now - since_ms) / 1_000;
        let alert = builtin::alert(kind, (cluster, prometheus), summary, seconds.to_string());
        conditions.entry(tenant.to_owned()).or_default().extend(alert);
    }
    conditions
}

/// Returns the clusters whose newest sample, over all their senders, is older than `since_ms`.
pub(crate) fn stale_clusters(senders: &[v1::Sender], since_ms: i64) -> StaleClusters {
    let mut newest: BTreeMap<(&str, &str), i64> = BTreeMap::new();
    for sender in senders.iter().filter(|sender| !sender.cluster.is_empty()) {
        let newest_ms = newest.entry((&sender.tenant, &sender.cluster)).or_insert(i64::MIN);
        *newest_ms = sender.newest_ms.max(*newest_ms);
    }
    let stale = newest.into_iter().filter(|(_, newest_ms)| *newest_ms < since_ms);
    let key = |((tenant, cluster), _): ((&str, &str), i64)| {
        Some((TenantId::new(tenant).ok()?, cluster.to_owned()))
    };
    stale.filter_map(key).collect()
}
