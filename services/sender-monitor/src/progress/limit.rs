//! Limits the senders whose progress a ruler follows for each tenant (`max_senders`) and in total.
//!
//! A ruler follows new senders until it reaches the limit. It then follows the owner's list, which
//! has the same limit and decides which senders are replaced.

use std::collections::{BTreeMap, BTreeSet};

use varve_service::SenderCapacity;
use varve_wire::v1;

use super::Timing;
use super::replica::Replica;
use super::servers::{Servers, key};

impl Servers {
    /// Returns the labels and the last write time of each sender of a tenant.
    fn senders_of(&self, tenant: &str) -> impl Iterator<Item = ([&str; 3], i64)> {
        self.tenants.get(tenant).into_iter().flatten().flat_map(|(cluster, servers)| {
            servers.iter().flat_map(move |(prometheus, server)| {
                let replicas = server.replicas.iter();
                replicas
                    .map(move |(name, replica)| ([&**cluster, prometheus, name], replica.seen_ms))
            })
        })
    }

    /// Returns the number of senders of all tenants.
    fn count(&self) -> usize {
        self.tenants.keys().map(|tenant| self.senders_of(tenant).count()).sum()
    }

    fn follows(&self, sender: &v1::Sender) -> bool {
        let server =
            || self.tenants.get(&sender.tenant)?.get(&sender.cluster)?.get(&sender.prometheus);
        server().is_some_and(|server| server.replicas.contains_key(&sender.replica))
    }

    /// Removes the new senders that exceed their tenant's limit from `reports`.
    pub(super) fn limit_reports(
        &self,
        reports: &mut [Vec<v1::Sender>],
        capacity: SenderCapacity,
        limit_of: impl Fn(&str) -> usize,
    ) {
        let (mut counts, mut admitted, mut all) = (BTreeMap::new(), BTreeSet::new(), self.count());
        for report in reports {
            report.retain(|sender| {
                if self.follows(sender) || admitted.contains(&key(sender)) {
                    return true;
                }
                let (own, limit) =
                    counts.entry(sender.tenant.clone()).or_insert_with_key(|tenant| {
                        (self.senders_of(tenant).count(), limit_of(tenant))
                    });
                if *own >= capacity.limit(*own, all).min(*limit) {
                    return false;
                }
                *own += 1;
                all += 1;
                admitted.insert(key(sender))
            });
        }
    }

    /// In each tenant that has reached its limit, follows the active senders that the owner has
    /// `listed` instead of the unlisted senders that have been silent longest.
    pub(super) fn prefer_listed(
        &mut self,
        listed: &[v1::Sender],
        timing: Timing,
        capacity: SenderCapacity,
        limit_of: impl Fn(&str) -> usize,
    ) {
        let all = self.count();
        for listed in listed.chunk_by(|a, b| a.tenant == b.tenant) {
            let (tenant, own) = (&listed[0].tenant, self.senders_of(&listed[0].tenant).count());
            let limit = limit_of(tenant).min(capacity.limit(own, all));
            if own < limit {
                continue;
            }
            for sender in listed.iter().filter(|sender| !sender.down) {
                let entry = self.server(key(sender)).replicas.entry(sender.replica.clone());
                entry.or_insert_with(|| Replica::from_status(sender, timing));
            }
            let listed: BTreeSet<[&str; 3]> =
                listed.iter().map(|s| [&*s.cluster, &s.prometheus, &s.replica]).collect();
            let mut senders: Vec<_> = self.senders_of(tenant).collect();
            let excess = senders.len().saturating_sub(limit);
            senders.retain(|(labels, _)| !listed.contains(labels));
            senders.sort_by_key(|(_, seen_ms)| *seen_ms);
            let removed =
                senders.into_iter().take(excess).map(|(labels, _)| labels.map(str::to_owned));
            for [cluster, prometheus, replica] in removed.collect::<Vec<_>>() {
                // The next poll removes a server without replicas.
                self.server([tenant.clone(), cluster, prometheus, String::new()])
                    .replicas
                    .remove(&replica);
            }
        }
    }
}
