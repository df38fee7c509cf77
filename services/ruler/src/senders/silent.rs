//! Senders of which nothing comes any more, or nothing recent: alerts, and clusters whose rules
//! wait meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use varve_model::date::Civil;
use varve_model::{Labels, TenantId};
use varve_wire::v1;

use super::{Identity, Watch};
use crate::alerts::Found;

/// The names of the alerts.
pub(super) const SILENT: &str = "SenderSilent";
pub(super) const BEHIND: &str = "SenderBehind";

/// A server, or the best of an HA pair, of which one may be away. Times are in milliseconds.
#[derive(Default)]
struct Server {
    is_heard: bool,
    seen: i64,
    newest: i64,
}

impl Watch {
    /// Alerts for the servers that are silent or behind, by tenant.
    pub(super) fn silent(&self, now: i64) -> BTreeMap<String, BTreeMap<Labels, Found>> {
        let mut found: BTreeMap<String, BTreeMap<Labels, Found>> = BTreeMap::new();
        let mut servers: BTreeMap<(&str, &str, &str), Server> = BTreeMap::new();
        for (identity, came) in &self.senders {
            let Identity { tenant, cluster, prometheus, .. } = identity;
            // One without a name may be anybody's trial.
            if !cluster.is_empty() || !prometheus.is_empty() {
                let pair = servers.entry((tenant, cluster, prometheus)).or_default();
                pair.is_heard |= !self.is_silent(came, now);
                pair.seen = pair.seen.max(came.seen_ms);
                pair.newest = pair.newest.max(came.newest_ms);
            }
        }
        for ((tenant, cluster, prometheus), Server { is_heard, seen, newest }) in servers {
            let (name, severity, what, since) = match is_heard {
                false => (SILENT, "critical", "Nothing has come", seen),
                true if seen - newest <= self.silent_after => continue,
                true => (BEHIND, "warning", "Samples are missing", newest),
            };
            let pairs = [
                ("alertname", name),
                ("severity", severity),
                ("cluster", cluster),
                ("prometheus", prometheus),
            ];
            let Ok(labels) = Labels::from_pairs(pairs) else { continue };
            let seconds = (now - since) / 1_000;
            let names = [("Prometheus", prometheus), ("cluster", cluster)];
            let names = names.into_iter().filter(|(_, name)| !name.is_empty());
            let names: Vec<String> = names.map(|(of, name)| format!("{of} {name:?}")).collect();
            let text = format!(
                "{what} of {} since {}Z. Alerts about it keep their state.",
                names.join(" of "),
                Civil::from_unix(since.div_euclid(1_000))
            );
            let annotations = BTreeMap::from([("summary".to_owned(), text)]);
            let of = found.entry(tenant.to_owned()).or_default();
            of.insert(labels, Found { annotations, value: seconds.to_string() });
        }
        found
    }
}

/// Clusters of which no server has brought a sample since some time: their rules wait.
pub(super) fn waiting(senders: &[v1::Sender], since: i64) -> BTreeSet<(TenantId, String)> {
    let mut newest: BTreeMap<(&str, &str), i64> = BTreeMap::new();
    for sender in senders.iter().filter(|sender| !sender.cluster.is_empty()) {
        let of = newest.entry((&sender.tenant, &sender.cluster)).or_insert(i64::MIN);
        *of = sender.newest_ms.max(*of);
    }
    let behind = newest.into_iter().filter(|(_, newest)| *newest < since);
    let named = |((tenant, cluster), _): ((&str, &str), i64)| {
        Some((TenantId::new(tenant).ok()?, cluster.to_owned()))
    };
    behind.filter_map(named).collect()
}
