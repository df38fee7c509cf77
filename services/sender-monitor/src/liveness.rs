//! Detects senders that have stopped sending (`SenderDown`) or send only old samples
//! (`SenderBehind`).

use std::collections::BTreeMap;

use varve_model::TenantId;
use varve_model::date::CivilTime;
use varve_service::InactiveClusters;
use varve_wire::v1;

use crate::builtin;
use crate::tracker::ConditionsByTenant;

pub(crate) const DOWN_ALERT: &str = "SenderDown";
pub(crate) const BEHIND_ALERT: &str = "SenderBehind";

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
        let summary = format!(
            "{problem} from {} since {}Z. Alerts on its data keep their current state.",
            describe(cluster, prometheus),
            CivilTime::from_unix(since_ms.div_euclid(1_000))
        );
        let seconds = (now - since_ms) / 1_000;
        let alert = builtin::alert(kind, (cluster, prometheus), summary, seconds.to_string());
        conditions.entry(tenant.to_owned()).or_default().extend(alert);
    }
    conditions
}

/// Returns the name of a server for an operator, such as `Prometheus "k8s" in cluster "eu"`.
pub(crate) fn describe(cluster: &str, prometheus: &str) -> String {
    match (cluster, prometheus) {
        ("", "") => "a sender without external labels".to_owned(),
        (_, "") => format!("cluster {cluster:?}"),
        ("", _) => format!("Prometheus {prometheus:?}"),
        _ => format!("Prometheus {prometheus:?} in cluster {cluster:?}"),
    }
}

/// Returns the clusters that have stopped sending. A cluster is stale if its newest sample, over all
/// its senders, is older than `since_ms`.
pub(crate) fn inactive_clusters(status: &v1::SendersResponse, since_ms: i64) -> InactiveClusters {
    let newest = latest_by_cluster(&status.senders, |sender| sender.newest_ms);
    let mut forgotten = latest_by_cluster(&status.forgotten, |sender| sender.seen_ms);
    forgotten.retain(|cluster, _| !newest.contains_key(cluster));
    let stale = newest.into_iter().filter(|(_, newest_ms)| *newest_ms < since_ms);
    InactiveClusters { stale: stale.map(|(cluster, _)| cluster).collect(), forgotten }
}

fn latest_by_cluster(
    senders: &[v1::Sender],
    time: impl Fn(&v1::Sender) -> i64,
) -> BTreeMap<(TenantId, String), i64> {
    let mut latest = BTreeMap::new();
    for sender in senders.iter().filter(|sender| !sender.cluster.is_empty()) {
        let Ok(tenant) = TenantId::new(&sender.tenant) else { continue };
        let latest_ms = latest.entry((tenant, sender.cluster.clone())).or_insert(i64::MIN);
        *latest_ms = time(sender).max(*latest_ms);
    }
    latest
}
